"""What each call is about: the bodies of commands, as JSON, for both ends.

A field that a device does not know is refused: it would do something else than asked.
"""

from typing import Annotated, TypeVar

import msgspec
from msgspec import Meta

from edge.errors import WireError
from edge.model import Value
from edge.names import Counter, Name, Seconds, ServiceName, Short, SlotName, Text

SIDE_MAX = 10_000
Side = Annotated[int, Meta(ge=1, le=SIDE_MAX)]
"""Characters of a terminal, across or down."""
FilePath = Annotated[str, Meta(pattern=r"\A/[^\0]*\Z", max_length=4096)]
"""Of a container, from its root."""
Body = TypeVar("Body", bound=Value)


class OfReplica(Value, frozen=True):
    """Every call to a container says whose it is."""

    slot: SlotName


class Size(Value, frozen=True):
    """How large a terminal is."""

    columns: Side = 80
    rows: Side = 24


class Execute(OfReplica, frozen=True):
    """Run a command in a container, with a terminal if it has a size."""

    command: Annotated[tuple[Text, ...], Meta(min_length=1, max_length=1024)]
    terminal: Size | None = None
    kind: Short = ""
    """What the terminal calls itself, for ``TERM``."""
    has_input: bool = False


class Restart(OfReplica, frozen=True):
    """Stop a container as it wants to be stopped, and have it started again."""


class RunJob(OfReplica, frozen=True):
    """Start a job now; send what it writes, and its exit code at the end."""

    has_message: bool = False
    """Whether the operator sends a message for it first."""
    again: Text = ""
    """The run whose message it gets once more."""


class CopyOut(OfReplica, frozen=True):
    """Send a file or folder of a container, as a tar archive."""

    path: FilePath


class CopyIn(OfReplica, frozen=True):
    """Take a tar archive into a container.

    The device first sends a `Landing`; all that the archive holds is below one name.
    """

    path: FilePath


class OfVolume(Value, frozen=True):
    """Every call to a volume says whose it is."""

    deployment: Name
    volume: Name

    @property
    def title(self) -> str:
        """Return what people call it."""
        return f"volume {self.deployment}/{self.volume}"


class CopyVolume(OfVolume, frozen=True):
    """As `CopyOut` or `CopyIn`, with a path from the root of a volume."""

    path: FilePath


class ListVolumes(Value, frozen=True):
    """Answer with `KeptVolumes`."""

    has_sizes: bool = False
    """Counting looks at every file."""


class KeptVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume on a device."""

    deployment: Name
    volume: Name
    size: Counter | None = None
    """Bytes, None where they were not counted."""
    used_by: tuple[SlotName, ...] = ()
    """Replicas that have their place there and mount it, whether or not they run."""


class KeptVolumes(msgspec.Struct, frozen=True, kw_only=True):
    """Those of a device that the operator reaches."""

    volumes: tuple[KeptVolume, ...] = ()


class ReadLogs(Value, frozen=True, kw_only=True):
    """Send what all containers of a device wrote, and what it decided itself."""

    lines: Counter | None = None
    """So many of each, None for all that is kept."""
    since: Seconds | None = None
    """None older than so many seconds, by the device's clock."""
    follow: bool = False
    """Whether to go on with what will be written."""
    after: Annotated[dict[Short, Short], Meta(max_length=256)] = msgspec.field(
        default_factory=dict
    )
    """Source → the last mark that came of it: what an earlier call did not bring."""


class ReadLog(ReadLogs, frozen=True, kw_only=True):
    """Send what the containers of one replica wrote."""

    slot: SlotName


class Describe(Value, frozen=True):
    """Send what a bug report needs to know of the device, as one JSON object."""

    events: Counter = 0
    """So many of its newest."""


class Landing(Value, frozen=True):
    """What is at a path that something is copied to."""

    is_folder: bool = False
    """Then the copy comes into it, under its own name."""


class Forward(OfReplica, frozen=True):
    """Connect to a port of a container; the stream is that connection."""

    port: Annotated[int, Meta(ge=1, le=65535)]


class Reach(OfReplica, frozen=True):
    """Connect to a service as this container would; answer with `Attempts`."""

    service: ServiceName


class Attempt(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A connection to one replica of a service."""

    port: int
    address: str
    node: str = ""
    """The device that has it: "" for the one that tried, and for another site."""
    seconds: float | None = None
    """Until it stood, None where it never did."""
    problem: str = ""


class Attempts(msgspec.Struct, frozen=True, kw_only=True):
    """Every connection that was tried."""

    tried: tuple[Attempt, ...] = ()


def read(body: str | bytes, shape: type[Body]) -> Body:
    """Return a body; raise `WireError` for one of another shape."""
    try:
        return msgspec.json.decode(body, type=shape)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        problem = f"cannot do what was asked: {error}"
        raise WireError(f"{problem}; is this device's edge-node older?") from error


def slot_of(body: str) -> str:
    """Return whose container a body is about."""

    class _Any(msgspec.Struct):
        slot: SlotName

    try:
        return msgspec.json.decode(body, type=_Any).slot
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise WireError(f"cannot tell whose container is meant: {error}") from error
