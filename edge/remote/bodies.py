"""The JSON request and response bodies of remote calls to devices (exec, logs, cp…).

A device rejects a request with an unknown field, since ignoring it would change what
the call does.
"""

import posixpath
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from edge.errors import ConfigError, WireError
from edge.model import PortNumber, Value
from edge.model.replication_fields import MAX_UNIT_REPLICAS, MAX_UNIT_VOLUMES, PointReason
from edge.names import (
    Counter,
    Digest,
    Name,
    Seconds,
    ServiceName,
    Short,
    SlotName,
    Text,
)
from edge.util import decoding

TERMINAL_SIZE_MAX = 10_000
TerminalDimension = Annotated[int, Meta(ge=1, le=TERMINAL_SIZE_MAX)]
"""A terminal's width or height in characters."""
FilePath = Annotated[str, Meta(pattern=r"\A/[^\0]*\Z", max_length=4096)]
"""An absolute path inside a container or volume."""
UNIT_PATTERN = r"\A[A-Za-z0-9_*][A-Za-z0-9_*.:@\\-]{0,254}\Z"
"""Matches the name of a systemd unit, or a glob of names."""
REBOOT_DEADLINE = 600.0
"""Seconds for which replicas with data, and edgectl, wait for a device that reboots."""
SSH_PORT = 22


class ReplicaRequest(Value, frozen=True):
    """Base class of requests that target one replica's container."""

    slot: SlotName


class TerminalSize(Value, frozen=True):
    """A terminal's size in characters."""

    columns: TerminalDimension = 80
    rows: TerminalDimension = 24


class ExecRequest(ReplicaRequest, frozen=True):
    """Run a command in a container, with a terminal if a size is given."""

    command: Annotated[tuple[Text, ...], Meta(min_length=1, max_length=1024)]
    terminal: TerminalSize | None = None
    kind: Short = ""
    """The terminal type, for ``TERM``."""
    has_input: bool = False


class RestartRequest(ReplicaRequest, frozen=True):
    """Stop a container gracefully and start it again. The response is warnings, one per chunk."""

    recreate: bool = False
    """Whether a new container replaces it. Needs a device of release 0.4."""


class RunJobRequest(ReplicaRequest, frozen=True):
    """Start a job now, and stream its output and exit code."""

    has_message: bool = False
    """Whether the operator first sends an input message for the job."""
    again: Text = ""
    """The name of an earlier job run whose input message should be replayed."""


class CopyFromContainerRequest(ReplicaRequest, frozen=True):
    """Send a file or folder of a container, as a tar archive."""

    path: FilePath


class CopyToContainerRequest(ReplicaRequest, frozen=True):
    """Extract a tar archive into a container.

    The device first sends a `CopyDestinationInfo`. The archive has a single top-level name.
    """

    path: FilePath


class VolumeRequest(Value, frozen=True):
    """Base class of requests that target one volume."""

    deployment: Name
    volume: Name

    @property
    def reference(self) -> str:
        """Return the volume's name as commands take it."""
        return f"{self.deployment}/{self.volume}"

    @property
    def title(self) -> str:
        """Return the volume's name for messages."""
        return f"volume {self.reference}"


class CheckRepositoryRequest(VolumeRequest, frozen=True):
    """A request to test the backup repository that a volume is saved to."""

    secrets: Annotated[dict[Text, Counter], Meta(max_length=256)] = msgspec.field(
        default_factory=dict
    )
    """The versions of the secrets that were just sent, which may arrive after it."""


class CopyVolumeRequest(VolumeRequest, frozen=True):
    """Copy into or out of a volume; ``path`` is relative to its root."""

    path: FilePath


class RemoveFilesRequest(VolumeRequest, frozen=True):
    """Delete files and folders from a volume; the response is `MatchedFiles`."""

    pattern: Text
    """A path below the volume's root, with a shell's wildcards."""
    is_dry_run: bool = False


class MatchedFiles(msgspec.Struct, frozen=True, kw_only=True):
    """The files and folders that a pattern matched."""

    first: tuple[str, ...]
    count: Counter


class RestoreVolumeRequest(VolumeRequest, frozen=True):
    """Extract a tar archive into a volume, keeping owners, modes and links."""

    merge: bool = False
    """Whether the volume may already contain files."""
    has_top_folder: bool = True
    """Whether the archive has an entry for `.`, with the top folder's owner and mode."""
    as_new_version: bool = False
    """Whether to fill a new diverged volume instead; the response is then its name."""


class ImportFolderRequest(RestoreVolumeRequest, frozen=True, kw_only=True):
    """Fill a volume from a folder of the device, instead of from an archive."""

    folder: FilePath


class VolumeVersion(Value, frozen=True):
    """One version of a unit's volumes on a device."""

    kind: Literal["copy", "point", "volumes", "backup"]
    id: Short = ""
    """A restore point's or backup's ID, or a copy's `ListedVolume.group`."""
    volumes: Annotated[dict[Name, Name], Meta(max_length=MAX_UNIT_VOLUMES)] = msgspec.field(
        default_factory=dict
    )
    """For ``volumes``: each volume's name → the volume that has its data, which may be itself."""


class BackUpVolumeRequest(VolumeRequest, frozen=True):
    """Send a crash-consistent tar archive of a volume."""

    source: VolumeVersion | None = None
    """The copy or restore point to read instead of the volume itself."""


class ReadVersionRequest(CopyVolumeRequest, frozen=True):
    """List or send a file or folder of one version of a volume."""

    source: VolumeVersion | None = None
    """The backup, restore point or copy; None if the version is a volume of its own."""

    @property
    def steps(self) -> tuple[str, ...]:
        """Return the names that lead from the volume's root to the path; ``..`` ends there."""
        return tuple(filter(None, posixpath.normpath(self.path).split("/")))

    def not_found(self) -> ConfigError:
        advice = "`edgectl volumes browse` lists its files and the other versions"
        return ConfigError(f"cannot find {self.path} in this version of {self.title}; {advice}")

    def not_copyable(self) -> ConfigError:
        problem = f"cannot copy {self.path}: it is a symlink or a special file"
        return ConfigError(f"{problem}; copy its folder, or the file that it points to")


class ListedFile(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of a folder. A listing has one on each line."""

    name: str
    kind: Short
    """``file``, ``folder``, ``link`` or ``other``."""
    size: Counter
    modified_at: float

    def encode(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"


PROMOTION_READY = b"\0"


class PromoteVolumeRequest(VolumeRequest, frozen=True):
    """Make this device's version of a replicated volume the original, however old it is."""

    allow_empty: bool = False
    """Whether the workload may start with empty volumes if the device has no data for it."""
    slots: Annotated[tuple[SlotName, ...], Meta(max_length=MAX_UNIT_REPLICAS)] = ()
    """The replicas that used the data, which a device does not know while they are stopped."""
    allow_damaged: bool = False
    """Whether the workload may start from a copy whose files were changed after the last sync."""
    source: VolumeVersion | None = None
    """The version that replaces the present one, even if that is in use."""
    awaits_confirmation: bool = False
    """Whether the device sends `PROMOTION_READY` once it has ``source``, and waits for its echo.

    So a client that has lost its connection before then knows that nothing was replaced.
    """


class ImageRequest(Value, frozen=True):
    """Send an image's index, or the pack of one of its layers."""

    image_id: Digest
    layer: Annotated[str, Meta(pattern=r"\A(sha256:[0-9a-f]{64})?\Z")] = ""


class ListVolumesRequest(Value, frozen=True):
    """List a device's volumes; the response is a `VolumeListing`."""

    has_sizes: bool = False
    """Whether to measure the volumes' sizes, which requires a scan of all their files."""


class ListedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume on a device."""

    deployment: Name
    volume: Name
    size: Counter | None = None
    """The volume's size in bytes, or None if it was not measured."""
    used_by: tuple[SlotName, ...] = ()
    """The replicas on this device that mount the volume, whether running or not."""
    is_copy: bool = False
    """Whether this is a standby's copy. The device may also have a volume of the same name."""
    age: Seconds | None = None
    """For a copy: the seconds since its snapshot; None if it is incomplete, or that is unknown."""
    is_incomplete: bool = False
    """Whether a copy's first sync has not finished, so that it cannot be promoted."""
    is_damaged: bool = False
    """Whether the last check found that a copy's files were changed after its last sync."""
    group: Short = ""
    """The same for the volumes of one copy, and for volumes that were set aside together."""
    version_of: Short = ""
    """For data that was set aside: the volume that replaced it, if the device recorded that."""
    reason: Text = ""
    """Why the data was set aside."""
    is_partial: bool = False
    """Whether the unit's other volumes stayed in use, as in the restore of one volume."""
    divergence: Short = ""
    """As in `VolumeStatus`."""
    set_aside_at: float = 0.0
    modified_at: float = 0.0
    """The newest modification time of its files; 0 if they were not measured."""


class ListedPoint(msgspec.Struct, frozen=True, kw_only=True):
    """One volume of a restore point."""

    id: Short
    deployment: Name
    volume: Name
    reason: PointReason
    series: int
    """Shared by the points before failed attempts in a row. The first is the last good state."""
    revision: Counter = 0
    """For an update: the revision that followed this state."""
    taken_at: float = 0.0
    """When the state was current, by the device's wall clock; 0 if that is unknown."""
    age: Seconds = 0.0
    """The least seconds since then: the time for which the device was off may be missing."""
    size: Counter = 0
    """The volume's size in that state, in bytes."""
    stored: Counter = 0
    """The bytes of disk space that the point takes."""
    dropped: Short = ""
    """Why the point was deleted early, or "" if it exists."""


class ListedBackup(msgspec.Struct, frozen=True, kw_only=True):
    """A complete backup (a restic snapshot) that a device has found in its repository."""

    id: Short
    """The snapshot's ID in restic."""
    deployment: Name
    volumes: tuple[Name, ...]
    counter: Counter = 0
    taken_at: float = 0.0
    """By the clock of the device that made it."""
    revision: Counter = 0
    size: Counter = 0
    """The size of all its volumes, in bytes."""
    is_other_history: bool = False
    """Whether it is from before the last empty start, restore or fork of the data."""


class VolumeListing(msgspec.Struct, frozen=True, kw_only=True):
    """The volumes of a device that the operator has permission to see."""

    volumes: tuple[ListedVolume, ...] = ()
    points: tuple[ListedPoint, ...] = ()
    """The oldest comes first."""
    backups: tuple[ListedBackup, ...] = ()
    """The snapshots that the device saw when it last opened each repository."""
    now: float = 0.0
    """The device's wall clock, to which the times above are relative; 0 from release 0.3.0."""


class DeviceLogsRequest(Value, frozen=True, kw_only=True):
    """Stream the logs of all containers of a device, and its own event log."""

    lines: Counter | None = None
    """The number of lines per source; None for all that are stored."""
    since: Seconds | None = None
    """The maximum age of lines in seconds, by the device's clock."""
    follow: bool = False
    """Whether to keep streaming new lines."""
    after: Annotated[dict[Short, Short], Meta(max_length=256)] = msgspec.field(default_factory=dict)
    """Log source → the cursor of the last line received, to resume an earlier stream."""


class ReplicaLogsRequest(DeviceLogsRequest, frozen=True, kw_only=True):
    """Stream the logs of one replica's containers."""

    slot: SlotName


class JournalRequest(Value, frozen=True, kw_only=True):
    """Stream the system's journal as text."""

    lines: Counter | None = None
    since: Seconds | None = None
    """The maximum age of lines in seconds, by the device's clock."""
    follow: bool = False
    unit: Annotated[str, Meta(pattern=UNIT_PATTERN)] | None = None
    kernel: bool = False
    failed_upgrade: bool = False
    """Whether to send the saved log of the last failed upgrade instead."""


NO_UPDATER_PROBLEM = (
    "it has no updater, which comes with the Debian package and the firmware images; reboot it"
    " from its own shell, or in a lab with `edgectl lab kill` and `edgectl lab boot`"
)


class RebootRequest(Value, frozen=True, kw_only=True):
    """Reboot the device; the response is one `RebootProgress` per line."""

    id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
    now: bool = False
    """Whether to skip the wait for jobs, busy workloads and neighbours."""
    has_started: bool = False
    """Whether the device has announced the reboot, so that this call cannot start another."""


class RebootProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a reboot."""

    state: Literal["waiting", "preparing", "rebooting", "recovering", "back"]
    reason: str = ""
    """What the reboot waits for, or why the device is sick although it is back."""
    replicas: tuple[str, ...] = ()
    """The replicas that are not healthy although the device is back."""


class DeviceDiagnosticsRequest(Value, frozen=True):
    """Send the device's diagnostics for a bug report, as one JSON object."""

    events: Counter = 0
    """How many of the device's newest events to include."""


class CopyDestinationInfo(Value, frozen=True):
    """Information about the destination path of an `edgectl cp`, sent by the device."""

    is_folder: bool = False
    """Whether the destination is a folder, in which case files are copied into it."""


class PortForwardRequest(ReplicaRequest, frozen=True):
    """A request to forward a TCP connection to a container's port."""

    port: PortNumber


class SshRequest(Value, frozen=True):
    """A request to forward a TCP connection to the SSH server on the device's loopback."""

    port: PortNumber = SSH_PORT


class PingServiceRequest(ReplicaRequest, frozen=True):
    """A request to test a container's connection to a service (`edgectl net ping`).

    The response is `ConnectionAttempts`.
    """

    service: ServiceName


class ConnectionAttempt(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of connecting to one replica of a service."""

    port: int
    address: str
    node: str = ""
    """The replica's device; "" if that is the calling device or is at another site."""
    seconds: float | None = None
    """The time to connect; None if the connection failed."""
    problem: str = ""


class ConnectionAttempts(msgspec.Struct, frozen=True, kw_only=True):
    """The results of connecting to each replica of a service."""

    tried: tuple[ConnectionAttempt, ...] = ()


def decode_request_body[RequestT: Value](body: str | bytes, shape: type[RequestT]) -> RequestT:
    """Decode a request body; raise `WireError` if it does not match ``shape``."""
    try:
        return msgspec.json.decode(body, type=shape)
    except decoding.DECODE_ERRORS as error:
        problem = f"cannot read the remote call's request: {error}"
        raise WireError(f"{problem}; this device's edge-node may be older than edgectl") from error


def target_replica_id(body: str) -> str:
    """Return the ID of the replica that a remote call's request body targets."""

    class _Any(msgspec.Struct):
        slot: SlotName

    return decoding.decode(body, _Any, "cannot identify the target container").slot
