"""A fake container runtime that only records calls."""

from pathlib import Path

from edge.errors import RuntimeFailure
from node.containers.replica import RuntimeSnapshot
from node.containers.user_ids import UserIds


class FakeRuntime:
    """Implements the node's `Runtime`; results come from attributes, calls go to `asked`."""

    def __init__(self) -> None:
        """Answer with one user, the loopback, and success."""
        self.asked: list[tuple[object, ...]] = []
        self.sighting = RuntimeSnapshot()
        self.warnings: tuple[str, ...] = ()
        self.user = UserIds(1234, 2345)
        self.ip = "127.0.0.1"
        self.exit_code = 0
        self.images: set[str] = set()
        self.shared: set[str] = set()
        self.wrote = b""
        self.settings: dict[str, object] = {}
        self.size = 0
        self.pull_fails: list[Exception] = []

    async def list_containers_and_images(self, images):
        self.asked.append(("observe", images))
        return self.sighting

    async def perform(self, action):
        self.asked.append(("perform", action))
        return self.warnings

    async def process_owner(self, container):
        self.asked.append(("owner", container))
        return self.user

    async def mount_points(self, container):
        self.asked.append(("mount_points", container))
        return frozenset()

    async def address(self, container):
        self.asked.append(("address", container))
        return self.ip

    async def execute(self, container, command, *, within, env):
        self.env = env
        self.asked.append(("execute", container, command, within))
        if self.exit_code < 0:
            raise RuntimeFailure("cannot run the health command")
        return self.exit_code

    async def log(self, container, *, lines):
        self.asked.append(("log", container, lines))
        return self.wrote

    async def writable_layer_bytes(self, container):
        self.asked.append(("written", container))
        return self.size

    async def written_files(self, _container):
        return ()

    async def has_image(self, image_id):
        self.asked.append(("has_image", image_id))
        return image_id in self.images

    async def remove_image(self, image_id, repositories):
        self.asked.append(("discard", image_id, tuple(repositories)))
        if image_id in self.sighting.used:
            raise RuntimeFailure("cannot remove it: a container uses it")
        return image_id not in self.shared

    async def image_folder(self):
        self.asked.append(("store",))
        return Path("/")

    async def registry_config(self):
        return self.settings

    async def pull(self, image, platform, detour=None):
        self.asked.append(("pull", image.pinned, platform.manifest, detour))
        if self.pull_fails:
            raise self.pull_fails.pop(0)
        return platform.image_id
