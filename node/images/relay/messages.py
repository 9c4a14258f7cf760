"""What the daemon and its relay tell each other: a line of JSON each."""

import msgspec

from edge.errors import EdgeError, RequestError, TemporaryError, Unreachable
from edge.registry.access import ANYBODY, Access

UNAUTHORISED = 401


class Fetch(msgspec.Struct, frozen=True, kw_only=True, tag="fetch"):
    """Offer an image to Podman."""

    id: str
    """The path of the image at the relay, with a random part: who knows it may read."""
    registry: str
    """As images name it."""
    repository: str
    manifest: str
    access: Access = ANYBODY
    store: str = ""
    """Podman's folder: it has the layers that need not come, and its disk fills."""
    reserve: int = 0
    """Bytes that stay free on that disk."""
    partial: str = ""
    """The folder where slow layers are kept as they come, "" for none."""
    is_confined: bool = False
    """Whether only scoped operators without ``--host`` deployed the image."""


class Close(msgspec.Struct, frozen=True, kw_only=True, tag="close"):
    """Offer an image no longer."""

    id: str


class Offer(msgspec.Struct, frozen=True, kw_only=True, tag="offer"):
    """An image that Podman may read now."""

    id: str
    source: str
    """The name that Podman may read it by, without a digest."""
    needed: int
    """Bytes of disk that it takes until it is here, unpacked."""
    image_id: str = ""
    """What its manifest names."""


class Trouble(msgspec.Struct, frozen=True, kw_only=True, tag="trouble"):
    """Why an image does not come now."""

    id: str
    problem: str
    retry_after: float = 0.0
    """Seconds, where the registry asked for them."""
    is_locked_out: bool = False
    """Whether we did not get in: Podman may know an account, an authority or a way that
    nobody told us."""


class Reached(msgspec.Struct, frozen=True, kw_only=True, tag="step"):
    """How far a slow pull is."""

    id: str
    words: str


Told = Fetch | Close
Answered = Offer | Trouble
Heard = Answered | Reached


def write(message: Told | Heard) -> bytes:
    """Return a message as a line."""
    return msgspec.json.encode(message) + b"\n"


def told(line: bytes) -> Told:
    """Return what the daemon says."""
    message: Told = msgspec.json.decode(line, type=Told)
    return message


def heard(line: bytes) -> Heard:
    """Return what the relay says."""
    message: Heard = msgspec.json.decode(line, type=Heard)
    return message


def trouble(ident: str, error: EdgeError, advice: str = "") -> Trouble:
    """Return what the daemon should know of an error."""
    problem, retry_after, is_locked_out = f"{error}{advice}", 0.0, True
    match error:
        case RequestError():
            is_locked_out = error.status == UNAUTHORISED
        case Unreachable():
            pass
        case TemporaryError():
            retry_after, is_locked_out = error.retry_after, False
    return Trouble(
        id=ident,
        problem=problem,
        retry_after=retry_after,
        is_locked_out=is_locked_out,
    )
