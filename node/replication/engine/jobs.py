"""The messages between the daemon and the replication process.

The daemon sends a `JobRequest` with a socket for the replies and, for a sync, the connection to the
neighbour. The process replies with a `PauseNotice` around each pause, and ends with a `JobResult`.
"""

from msgspec import Struct

from edge.model.replication_fields import PointReason
from node.replication.model.lineage import Position
from node.replication.model.models import Snapshot, SyncMode, Unit, VolumeSpec
from node.replication.model.problem_codes import ProblemCode

STORE_FOLDER = ".tutti-replication"
"""Holds the copies. It is among Podman's volumes, so that a rename turns a copy into a volume."""
DATA_FOLDER = "data"
BACKUPS_FOLDER = "backups"
STAGED_FOLDER = "staged"
"""Holds exports that are to become volumes. Unlike backups, they outlive the process."""
MARKERS_FOLDER = "markers"
POINTS_FOLDER = "points"
REGROUPS_FOLDER = "regroups"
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
    is_for_point: bool = False
    """Whether an update waits to make this sync a restore point, so quick hashes are confirmed."""
    marker: str = ""
    """The sync marker that gets ``position`` before the neighbour may commit, or ""."""
    position: Position = Position()
    exclude: tuple[str, ...] = ()
    """The patterns of the paths to leave out. Each begins with a volume's name."""
    is_exact: bool = False
    """As in `SyncOffer`."""


class ReceiveJob(Struct, frozen=True, kw_only=True, tag=True):
    """Receive a sync into this device's copy. ``snapshot`` describes the data being sent."""

    key: bytes
    snapshot: Snapshot
    copy_age: float | None = None
    """Seconds since the present copy was last known to be current."""
    needs_point: bool = False
    """Whether to fail with `NO_POINT` rather than lose the `guarding_point`."""
    freezes_points: bool = False
    """Whether to give the restore points their own base now, so that a promotion is quick."""
    takes_points: bool = True
    sources: dict[str, str] = {}
    """For a local copy: `SendJob.volumes`, so that a first sync that cannot fit never begins."""
    exclude: tuple[str, ...] = ()
    """For a local copy: `SendJob.exclude`."""
    is_exact: bool = False
    """As in `SyncOffer`."""


class CheckJob(Struct, frozen=True, kw_only=True, tag=True):
    """Read the sync marker ``previous``, and create ``marker`` unless it exists."""

    volumes: dict[str, str]
    previous: str
    marker: str
    is_boot: bool
    """Whether to report the volumes that have lost all their files."""


class CompareJob(Struct, frozen=True, tag=True):
    """Check whether stopped volumes are unchanged since the sync at ``position``."""

    volumes: dict[str, str]
    marker: str
    position: Position


class RegroupJob(Struct, frozen=True, tag=True):
    """Move the copy in folder ``source`` to the request's folder, as a copy of ``unit``.

    Repeat it if it was interrupted. It fails rather than overwrite a complete copy.
    """

    source: str
    unit: Unit
    rest: Unit | None
    """The unit whose copy keeps the other volumes in ``source``; None to move them all."""


class PointsJob(Struct, frozen=True, tag=True):
    """List the store's restore points, after dropping those that expired or lack space."""


class PrepareJob(Struct, frozen=True, tag=True):
    """Duplicate a standby's copy in the background, as a spare base for its restore points.

    Restore points are stored as differences from the copy, which a takeover turns into live
    volumes. Without the spare base, the takeover would first have to duplicate the copy. This job
    runs beside the copy's other jobs, and does nothing if an earlier `PrepareJob` still runs.
    """


class DropSparesJob(Struct, frozen=True, tag=True):
    """Free disk space by deleting the spare bases from `PrepareJob`. No restore point is lost."""


class CloneSizeJob(Struct, frozen=True, tag=True):
    """Return the extra disk space that promoting a copy needs in order to keep its restore points.

    The points are stored as differences from the copy, so they need a duplicate of it once it is in
    use.
    """


class ExportJob(Struct, frozen=True, tag=True):
    """Write volumes of a restore point, or of the copy in folder ``copy``, to the job's folder."""

    deployment: str
    volumes: tuple[str, ...]
    point: str = ""
    copy: str = ""
    slots: tuple[str, ...] = ()
    """The replicas whose anonymous volumes are written too."""
    steps: tuple[str, ...] = ()
    """The names that lead to the only file or folder to write."""
    is_listing: bool = False
    """Whether to write only that folder's own entries, and no contents."""


class BackupJob(Struct, frozen=True, kw_only=True, tag=True):
    """Copy a crash-consistent state of volumes into the request's own folder."""

    volumes: dict[str, str]
    writers: tuple[Writer, ...]


class InspectJob(Struct, frozen=True, tag=True):
    """Finish an interrupted sync, and return the copy's snapshot."""


class SealJob(Struct, frozen=True, tag=True):
    """Check that a backup was restored completely, flush it to disk, and return its `Snapshot`."""


class RenameJob(Struct, frozen=True, tag=True):
    """Rename a folder over a missing or empty one. A missing source counts as already renamed.

    A folder that leaves the store gets its hard links back.
    """

    source: str
    target: str


class MarkJob(Struct, frozen=True, tag=True):
    """Record what the copy's folder contains, or with None that it is no complete copy."""

    snapshot: Snapshot | None


class DeleteJob(Struct, frozen=True, tag=True):
    """Delete the copy, and forget what the neighbours' copies contain."""

    with_points: bool = False
    """Whether to delete the restore points of its volumes too."""


class RemoveFilesJob(Struct, frozen=True, kw_only=True, tag=True):
    """Delete what matches a pattern in a volume's folder."""

    folder: str
    pattern: str
    is_dry_run: bool


class RestoreXattrsJob(Struct, frozen=True, kw_only=True, tag=True):
    """Give a restored volume the extended attributes of the folder that its files came from."""

    staged: str
    volume: str
    has_top_folder: bool
    """Whether the volume's own folder gets them too."""


SpareJob = PrepareJob | DropSparesJob | CloneSizeJob
MaintenanceJob = InspectJob | SealJob | RenameJob | MarkJob | DeleteJob | RegroupJob
Job = (
    SendJob
    | ReceiveJob
    | BackupJob
    | CheckJob
    | CompareJob
    | PointsJob
    | SpareJob
    | ExportJob
    | RemoveFilesJob
    | RestoreXattrsJob
    | MaintenanceJob
)


class JobRequest(Struct, frozen=True, kw_only=True):
    """A job for the copy in folder ``name`` of the ``store``."""

    store: str
    name: str
    job: Job
    progress_interval: float = 0.0
    """Seconds between the checks for a `ProgressNotice`; 0 asks for none."""


class ProgressNotice(Struct, frozen=True, tag=True):
    """A heartbeat: the job has read or written files in the last `JobRequest.progress_interval`."""


class PauseNotice(Struct, frozen=True, tag=True):
    """The writers are about to be paused, or have been resumed."""

    is_paused: bool


class PointInfo(Struct, frozen=True, kw_only=True, array_like=True):
    """One volume of a restore point, with the fields of `edge.remote.bodies.ListedPoint`."""

    id: str
    deployment: str
    volume: str
    reason: PointReason
    series: int
    revision: int = 0
    taken_at: float = 0.0
    age: float = 0.0
    size: int = 0
    stored: int = 0
    dropped: str = ""


class JobResult(Struct, frozen=True, kw_only=True, tag=True):
    """The result of a job."""

    problem: str = ""
    """Why the job failed, or ""."""
    code: ProblemCode = ""
    is_remote: bool = False
    """Whether the problem is the neighbour's or the network's."""
    has_pause_failed: bool = False
    """Whether pausing the containers gave no snapshot, or was skipped as it would take too long."""
    snapshot: Snapshot | None = None
    """The contents of this device's copy after the job, even if the job failed."""
    taken_at: float | None = None
    """When the synced state was current, in seconds since boot; None if nothing was committed."""
    paused: float = 0.0
    """Seconds for which the writers were paused."""
    changed_bytes: int = 0
    omitted: dict[str, str] = {}
    """What was not copied, such as "device files" → the path of one example."""
    sent: Position | None = None
    """For `CheckJob`: the position in the previous marker; None if that cannot be read."""
    base: Position | None = None
    """For `CheckJob`: the position in the new marker; None if that cannot be written."""
    emptied: tuple[str, ...] = ()
    """For `CheckJob`: the volumes that had files in the previous marker, and have none."""
    is_unchanged: bool = False
    unsynced_for: float = 0.0
    """This field and ``is_unchanged`` are for `CompareJob`; see `markers.unsynced_seconds`."""
    needed_bytes: int = 0
    """For `CloneSizeJob`."""
    points: tuple[PointInfo, ...] = ()
    """For `PointsJob`; the oldest comes first."""
    volumes: tuple[VolumeSpec, ...] = ()
    """For `ExportJob`: the volumes that were written."""
    matches: tuple[str, ...] = ()
    match_count: int = 0
    """This field and ``matches`` are for `RemoveFilesJob`."""
