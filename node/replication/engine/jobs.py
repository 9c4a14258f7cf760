"""The messages between the daemon and the replication process.

The daemon sends a `JobRequest` with a socket for the replies and, for a sync, the connection to the
neighbour. The process replies with a `PauseNotice` around each pause, and ends with a `JobResult`.
"""

from msgspec import Struct

from node.replication.models import Snapshot, SyncMode

STORE_FOLDER = ".tutti-replication"
"""Holds the copies. It is among Podman's volumes, so that a rename turns a copy into a volume."""
DATA_FOLDER, BACKUPS_FOLDER = "data", "backups"
MESSAGE_MAX_BYTES = 192 * 1024


class Writer(Struct, frozen=True, array_like=True):
    """A running container that may write to the volumes."""

    container: str
    pid: int


class SendJob(Struct, frozen=True, kw_only=True, tag=True):
    """Bring a neighbour's copy up to date."""

    peer: str
    key: bytes
    volumes: dict[str, str]
    """Volume name → its folder."""
    mode: SyncMode
    writers: tuple[Writer, ...] = ()
    verify: bool = False
    """Whether to compare with the copy on disk, and not with the index of the last sync."""


class ReceiveJob(Struct, frozen=True, kw_only=True, tag=True):
    """Update the local copy; it is ``snapshot`` if the sender commits."""

    key: bytes
    snapshot: Snapshot


class BackupJob(Struct, frozen=True, kw_only=True, tag=True):
    """Copy a crash-consistent state of volumes into the request's own folder."""

    volumes: dict[str, str]
    writers: tuple[Writer, ...]


class InspectJob(Struct, frozen=True, tag=True):
    """Finish an interrupted sync, and return the copy's snapshot."""


class RenameJob(Struct, frozen=True, tag=True):
    """Move a folder over a missing or empty one. If the source is missing, that is done already."""

    source: str
    target: str


class MarkJob(Struct, frozen=True, tag=True):
    """Record what the copy's folder contains, or with None that it is no complete copy."""

    snapshot: Snapshot | None


class DeleteJob(Struct, frozen=True, tag=True):
    """Delete the copy, and forget what the neighbours' copies contain."""


Job = SendJob | ReceiveJob | BackupJob | InspectJob | RenameJob | MarkJob | DeleteJob


class JobRequest(Struct, frozen=True, kw_only=True):
    """A job for the copy in folder ``name`` of the ``store``."""

    store: str
    name: str
    job: Job


class PauseNotice(Struct, frozen=True, tag=True):
    """The writers are about to be paused, or have been resumed."""

    is_paused: bool


class JobResult(Struct, frozen=True, kw_only=True, tag=True):
    """The end of a job."""

    problem: str = ""
    """Why the job failed, or ""."""
    is_remote: bool = False
    """Whether the problem is the neighbour's or the network's."""
    snapshot: Snapshot | None = None
    """The local copy's contents after the job, even a failed one."""
    taken_at: float | None = None
    """When the synced state was current, in seconds since boot; None if nothing was committed."""
    paused: float = 0.0
    """Seconds for which the writers were paused."""
    changed_bytes: int = 0
    omitted: dict[str, str] = {}
    """What was not copied, such as "device files" → the path of one example."""
