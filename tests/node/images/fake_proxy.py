"""A fake registry proxy for the tests of image pulls."""

from msgspec.structs import replace

from node.containers.actions import Pull
from node.images.registry_proxy.messages import (
    ProxyReply,
    PullError,
    ServeImageRequest,
    ServeLayerRequest,
)
from tests.support.replicas import image

PULL = Pull(image=image(), platform=image().platforms[0], reason="needed")


class FakeProxy:
    """A registry proxy that returns a preset reply."""

    def __init__(self, answer: ProxyReply, later: PullError | None = None) -> None:
        self.answer, self.later = answer, later
        self.open: set[str] = set()
        self.partial = ""
        self.is_lingering = False

    async def start(self, ident: str) -> None:
        self.open.add(ident)

    async def serve(self, request: ServeImageRequest) -> ProxyReply:
        self.open.add(request.id)
        self.partial = request.partial
        return self.answer

    async def serve_layer(self, _request: ServeLayerRequest) -> ProxyReply:
        platform = PULL.platform
        return replace(self.answer, image_id=platform.image_id, manifest=platform.manifest)

    def pull_error(self, _ident: str) -> PullError | None:
        return self.later

    def progress(self, _ident: str) -> str:
        return "5 of 50 MiB"

    async def close(self, ident: str, *, expects_more: bool = False) -> None:
        self.is_lingering |= expects_more
        self.open.discard(ident)
