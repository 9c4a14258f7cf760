"""Everything a node may do to its containers, as a closed union that prints itself.

An action says what, to which container, and why; its words are the plan a person reads
and the event that is logged. None carries a secret's value.
Containers are addressed by ID where one is known: Podman takes a name it does not know
for the beginning of an ID.
"""

from msgspec import Struct

from edge.model import Image, PlatformImage
from edge.names import Slot, replica_of
from node.containers.replica import Container, Replica


class Pull(Struct, frozen=True, kw_only=True):
    """Fetch an image, then check that it is the signed one."""

    image: Image
    platform: PlatformImage
    reason: str

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return f"pull {self.image.reference}:{self.image.tag or '-'}: {self.reason}"


class Create(Struct, frozen=True, kw_only=True):
    """Create the container of a replica; it does not run yet."""

    replica: Replica
    container: str
    """The name it will have."""
    reason: str
    replaces: tuple[Container, ...] = ()
    """The slot's containers that are stopped or removed before it starts: it may take
    over their image volumes."""

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return _line("create", self.replica.slot, self.container, self.reason)


class Provide(Struct, frozen=True, kw_only=True):
    """Put the current values of a replica's secrets where its container reads them."""

    replica: Replica
    container: str
    reason: str

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return _line("provide secrets", self.replica.slot, self.container, self.reason)


class Reload(Struct, frozen=True, kw_only=True):
    """Write the files of a manifest into a container that is there, and tell it."""

    replica: Replica
    container: str
    """Its ID."""
    name: str
    signal: str
    """"" for one that does not run."""
    reason: str = "its files changed"

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return _line("reload", self.replica.slot, self.container, self.reason)


class Start(Struct, frozen=True, kw_only=True):
    """Start a container."""

    slot: Slot
    container: str
    version: int
    reason: str

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return _line("start", self.slot, self.container, self.reason)


class Stop(Struct, frozen=True, kw_only=True):
    """Stop a container by its stop signal, or at once by SIGKILL."""

    slot: Slot
    container: str
    reason: str
    is_immediate: bool = False

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        verb = "kill" if self.is_immediate else "stop"
        return _line(verb, self.slot, self.container, self.reason)


class Remove(Struct, frozen=True, kw_only=True):
    """Remove a container with its writable layer; named and image volumes stay."""

    slot: Slot
    container: str
    reason: str

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return _line("remove", self.slot, self.container, self.reason)


class Wipe(Struct, frozen=True, kw_only=True):
    """Remove the secrets that were opened for a container."""

    container: str
    """The container's name."""
    reason: str

    def describe(self) -> str:
        """Return the action as a line of a plan."""
        return f"wipe the secrets of {self.container}: {self.reason}"


ContainerAction = Pull | Create | Reload | Start | Stop | Remove
"""What the runtime does; the rest is the vault's."""
Action = ContainerAction | Provide | Wipe


def _line(verb: str, slot: Slot, container: str, reason: str) -> str:
    # A name says more than an ID; of an ID, what `podman ps` shows.
    shown = container if container.startswith("tutti-") else container[:12]
    return f"{verb} {replica_of(slot)} ({shown}): {reason}"
