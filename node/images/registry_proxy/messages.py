"""The messages between the daemon and its registry proxy, one JSON line each."""

import msgspec

from edge.errors import EdgeError, ProxyError, RequestError, TemporaryError, Unreachable
from edge.registry.access import ANONYMOUS_ACCESS, RegistryAccess
from edge.web.proxy_setting import ProxySetting
from node.images.source_config import SourceConfig

PROXY_LOGIN_RETRY_DELAY = 900.0
"""Seconds until a pull sends a rejected login again, which could lock the account."""
HTTP_UNAUTHORISED = 401


class ServeImageRequest(msgspec.Struct, frozen=True, kw_only=True, tag="fetch"):
    """Asks the proxy to serve an image to Podman."""

    id: str
    """The image's path at the proxy; its random part acts as an access token."""
    registry: str
    """The registry's host, as in image references."""
    repository: str
    manifest: str
    access: RegistryAccess = ANONYMOUS_ACCESS
    store: str = ""
    """Podman's storage folder, checked for existing layers and for free space."""
    reserve: int = 0
    """Bytes to keep free on the disk that holds Podman's storage."""
    partial: str = ""
    """The folder for partial downloads of slow layers; "" to keep none."""
    is_confined: bool = False
    """Whether no deployment with host access uses the image. If so, redirects are restricted."""
    image_id: str = ""
    """The signed image ID; "" to only look it up in the registry's manifest."""
    sources: tuple[SourceConfig, ...] = ()
    """The sources of packs that may have the whole image, in the order to try them."""
    has_registry: bool = True
    """Whether the registry is the last source."""
    is_built: bool = False
    """Whether ``manifest`` is the digest of the plain manifest, which fixes the layers' sizes."""
    required_repository: str = ""
    """The repository that each layer must come from. ``sources`` are known to satisfy that."""
    http_proxy: ProxySetting | None = None
    """The device's HTTP proxy, for the registry. Podman never learns of it."""


class ServeLayerRequest(msgspec.Struct, frozen=True, kw_only=True, tag="layer"):
    """Asks the proxy for the manifest that adds one missing layer of a served image."""

    id: str
    digest: str
    """The layer's diff ID; "" if none is missing."""
    neighbours: tuple[SourceConfig, ...] = ()
    """Neighbours that have this layer, to try before the image's sources."""


class StopServingRequest(msgspec.Struct, frozen=True, kw_only=True, tag="close"):
    """Asks the proxy to stop serving an image."""

    id: str


class ImageReady(msgspec.Struct, frozen=True, kw_only=True, tag="offer"):
    """Reports that Podman can now pull the image from the proxy."""

    id: str
    source: str
    """The image reference that Podman should pull from the proxy, without a digest."""
    needed: int
    """Bytes of disk needed to download and unpack the image."""
    image_id: str = ""
    """The image's ID. For a layer request, it may be that of an interim image."""
    missing: tuple[str, ...] = ()
    """The diff IDs of the layers to download, from the bottom up."""
    manifest: str = ""
    """For a layer request: the digest of the manifest to pull."""


class PullError(msgspec.Struct, frozen=True, kw_only=True, tag="trouble"):
    """Reports why an image cannot be pulled now."""

    id: str
    problem: str
    retry_after: float = 0.0
    """The delay in seconds that the registry requested, if any."""
    is_locked_out: bool = False
    """Whether a direct pull might work, because Podman may have its own login, CA or route."""
    can_retry: bool = False
    """Whether the layer should be requested again at once, to get it from the next source."""


class PullWarning(msgspec.Struct, frozen=True, kw_only=True, tag="warning"):
    """Reports wrong data that the pull works around."""

    image_id: str
    text: str
    damaged_images: tuple[str, ...] = ()
    """The IDs of the stored images with a corrupt layer; none if the sender was at fault."""


class PullProgress(msgspec.Struct, frozen=True, kw_only=True, tag="step"):
    """Reports the progress of a slow pull."""

    id: str
    words: str
    """The new progress message; "" to keep the last one."""
    has_new_data: bool = False


ProxyRequest = ServeImageRequest | ServeLayerRequest | StopServingRequest
ProxyReply = ImageReady | PullError
ProxyMessage = ProxyReply | PullProgress | PullWarning


def encode_message(message: ProxyRequest | ProxyMessage) -> bytes:
    """Encode a message between daemon and registry proxy as one line of JSON."""
    return msgspec.json.encode(message) + b"\n"


def decode_request(line: bytes) -> ProxyRequest:
    """Decode a JSON line that the daemon sent to the registry proxy."""
    message: ProxyRequest = msgspec.json.decode(line, type=ProxyRequest)
    return message


def decode_message(line: bytes) -> ProxyMessage:
    """Decode a JSON line that the registry proxy sent to the daemon."""
    message: ProxyMessage = msgspec.json.decode(line, type=ProxyMessage)
    return message


def exception_to_pull_error(request_id: str, error: EdgeError, advice: str = "") -> PullError:
    """Convert an exception to the message that reports it to the daemon."""
    text = f"{error}{advice}"
    delay = 0.0
    is_locked_out = True
    match error:
        case ProxyError(kind="proxy-login") | RequestError(status=407):
            delay = PROXY_LOGIN_RETRY_DELAY
            is_locked_out = False
        case RequestError():
            is_locked_out = error.status == HTTP_UNAUTHORISED
        case Unreachable():
            pass
        case TemporaryError():
            delay = error.retry_after
            is_locked_out = False
    return PullError(id=request_id, problem=text, retry_after=delay, is_locked_out=is_locked_out)
