"""API types for devices, replicas and join tokens.

`edgectl` prints the leading fields of a device or replica unchanged, and uses the
others for its own decisions.
"""

from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from edge.api import doc
from edge.api.conditions import ConditionRow, HasConditionsFlag, condition_rows
from edge.api.upgrades import UpgradeStatusRow
from edge.model import Condition, DeviceProblem, Facts, Port, VolumeStatus, conditions, sickness
from edge.model.encryption import EncryptionStatus
from edge.model.handovers import Handover
from edge.model.replication import CopyStatus, DataStatus, EpochStatus, TailStatus, TakeoverStatus
from edge.names import Counter

NODE_STATES = (
    "revoked",
    "pending",
    "closed",
    "relayed",
    "dead",
    "cut from hub",
    "offline",
    "leaving",
    "partitioned",
    "drained",
    "cordoned",
    "not ready",
    "ready",
)
"""The states that a device can be in; docs/internals/protocol.md defines each."""
NO_UPLINK_STATES = frozenset({"relayed", "cut from hub"})
"""The states of a device that is alive, but not connected to the hub."""
DOWN_STATES = frozenset({"closed", "dead", "offline"})
UNREACHED_STATES = DOWN_STATES | NO_UPLINK_STATES | {"revoked", "leaving"}
"""The states in which a device's last report is out of date."""
Timestamp = Annotated[float, doc("seconds since the epoch, 0 for never")]


class PortRow(Port, frozen=True, forbid_unknown_fields=False):
    """A published port: ``host`` on the device, ``container`` in the container."""


class FactsRow(Facts, frozen=True, forbid_unknown_fields=False):
    """A device's self-reported hardware and system facts."""

    ports: Annotated[tuple[PortRow, ...], Meta(max_length=1024)] = ()


class DeviceProblemRow(DeviceProblem, frozen=True, forbid_unknown_fields=False):
    """Something that a device cannot do, or does only through a fallback."""


class EncryptionRow(EncryptionStatus, frozen=True, forbid_unknown_fields=False):
    """What an encrypted device reports about its lock and its unlockers."""


class VolumeStatusRow(VolumeStatus, frozen=True, forbid_unknown_fields=False):
    """A volume on a device; ``slot`` is the ID of the replica that used it last."""


class CopyStatusRow(CopyStatus, frozen=True, forbid_unknown_fields=False):
    """A standby's copy; ``age`` is in seconds, and null until the first sync is complete."""


class EpochStatusRow(EpochStatus, frozen=True, forbid_unknown_fields=False):
    """One period (epoch) of a replicated volume's history, used to detect a restored disk."""


class TailStatusRow(TailStatus, frozen=True, forbid_unknown_fields=False):
    """A diverged volume with the last ``lag`` seconds of writes before a takeover."""


class TakeoverStatusRow(TakeoverStatus, frozen=True, forbid_unknown_fields=False):
    """A takeover from the former primary ``device``, which may have lost ``lag`` s of writes."""


class HandoverRow(Handover, frozen=True, forbid_unknown_fields=False):
    """A device's record of a planned move of replicas and their data to another device.

    The state `accepted` means that the target device has taken the data over.
    """


class DataStatusRow(DataStatus, frozen=True, forbid_unknown_fields=False):
    """The state on a device of some volumes that are replicated or moved as one unit."""

    slots: Annotated[tuple[str, ...], doc("the replicas that use the volumes")]
    copies: Annotated[tuple[CopyStatusRow, ...], Meta(max_length=8)] = ()
    lineage: tuple[EpochStatusRow, ...] = ()
    takeover: TakeoverStatusRow | None = None


class LostVolume(Struct, frozen=True, kw_only=True):
    """A volume whose data was only on a revoked device, or that lacks the last writes."""

    deployment: str
    volume: str
    slot: Annotated[str, doc("the replica that used the volume")]
    node: Annotated[str, doc("the name of the revoked device")]
    from_image: Annotated[bool, doc("whether the volume was for an image's VOLUME path")] = False
    is_promotion: Annotated[
        bool, doc("whether `node` was instead promoted with an outdated copy of a leader's data")
    ] = False
    takeover: Annotated[
        TakeoverStatusRow | None, doc("set if that promotion was a standby's automatic takeover")
    ] = None


class LostVolumes(Struct, frozen=True, kw_only=True):
    """The lost volumes that the hub has stopped tracking, at an operator's request.

    The operator has either restored them or accepted their loss.
    """

    volumes: tuple[LostVolume, ...] = ()


class NodeRow(Struct, frozen=True, kw_only=True, gc=False):
    """A device's status as the hub's API returns it.

    `edgectl get nodes -o json` prints the first eight fields.
    """

    name: str
    id: str
    site: str
    labels: Annotated[dict[str, str], doc("labels set by operators, and detected `fact.*` labels")]
    state: Annotated[str, Meta(extra_json_schema={"enum": NODE_STATES})]
    address: str = ""
    revisions: Annotated[dict[str, Counter], doc("deployment → newest revision on the device")] = {}
    last_seen: Timestamp = 0.0
    facts: FactsRow | None = None
    scheduling: Annotated[str, doc("active, cordoned or drained")] = "active"
    approved: bool = True
    reporting: Annotated[bool, doc("whether the device is connected to the hub")] = True
    sealed: Annotated[tuple[str, ...], doc("names of the secrets the device can read")] = ()
    voucher: Annotated[str, doc("the join token the device enrolled with")] = ""
    member: Annotated[str, doc("digest of the device's enrolment record")] = ""
    node_version: Annotated[Counter, doc("version of the device's signed settings, or 0")] = 0
    approved_scopes: Annotated[
        tuple[str, ...] | None,
        doc("the scopes whose secrets the device may get; an empty name stands for all"),
    ] = None
    held: Annotated[dict[str, Counter], doc("signed document → its version on the device")] = {}
    alarm: Annotated[str, doc("a problem with the device's identity, such as a cloned key")] = ""
    reason: Annotated[str, doc("why the device is in this state")] = ""
    joined_at: Annotated[Timestamp, doc("join time, from the device's oldest certificate")] = 0.0
    schema: Annotated[Counter, doc("the schema version the device supports, 0 if unknown")] = 0
    version: Annotated[str, doc("the device's edge-node version, empty if not reported")] = ""
    device_marks: Annotated[
        str, doc("short hashes of the device's other /dev file names, to keep the report small")
    ] = ""
    unlimited: Annotated[tuple[str, ...], doc("resources the device's kernel cannot limit")] = ()
    trouble: Annotated[str, doc("why the device cannot run containers; empty if it can")] = ""
    firewall: Annotated[str, doc("the firewall that blocks the device's containers, if any")] = ""
    volumes: Annotated[
        tuple[VolumeStatusRow, ...] | None,
        doc("the device's volumes, null if it does not report them"),
    ] = None
    former_slots: Annotated[
        tuple[str, ...] | None, doc("replicas that last ran on the device and are now unassigned")
    ] = None
    features: Annotated[tuple[str, ...], doc("optional features that the device supports")] = ()
    upgrade: Annotated[UpgradeStatusRow | None, doc("null if the device has no updater")] = None
    data: Annotated[
        tuple[DataStatusRow, ...] | None,
        doc("replicated and moving volumes; null if the device is too old to move any"),
    ] = None
    tails: Annotated[tuple[TailStatusRow, ...], doc("the newest tails that takeovers left")] = ()
    handovers: Annotated[
        tuple[HandoverRow, ...] | None, doc("recent moves of data; null if they are not recorded")
    ] = None
    lost_volumes: Annotated[
        tuple[LostVolume, ...], doc("the lost data of replicas that are now on this device")
    ] = ()
    cdi_devices: Annotated[tuple[str, ...], doc("usable CDI names: `nvidia.com/gpu=all`")] = ()
    cdi_problems: Annotated[tuple[str, ...], doc("why some CDI spec files are unusable")] = ()
    problems: Annotated[tuple[DeviceProblemRow, ...], doc("fallbacks and faults")] = ()
    has_resigned: Annotated[
        bool, doc("whether the device is sick, and the hub schedules as if it were offline")
    ] = False
    kept_slots: Annotated[
        tuple[str, ...], doc("the replicas that still work on a device whose Podman has failed")
    ] = ()
    reconnecting: Annotated[
        bool, doc("whether it may be offline only because the hub or broker just restarted")
    ] = False
    is_shut_down: Annotated[bool, doc("whether it is offline after an orderly shutdown")] = False
    returned_at: Annotated[Timestamp, doc("when the hub last saw it come back online")] = 0.0
    opens_at: Annotated[Timestamp, doc("in the state `closed`: when its site opens")] = 0.0
    encryption: Annotated[EncryptionRow | None, doc("null if the device reports none")] = None
    unlock_address: Annotated[str, doc("the source of its newest unlock request to the hub")] = ""
    unlock_key: Annotated[str, doc("the one-time public key in that request")] = ""

    @property
    def sickness(self) -> DeviceProblem | None:
        """Return the local fault that keeps a reachable device from working, or None."""
        return None if self.state in UNREACHED_STATES else sickness.find_problem(self.problems)

    @property
    def is_locked(self) -> bool:
        """Return whether an encrypted device has stayed locked for longer than a boot takes."""
        fault = self.sickness
        return fault is not None and sickness.cause_of(fault) == sickness.Cause.LOCKED

    @property
    def can_store_documents(self) -> bool:
        """Return whether the device can still write signed documents and lease votes to its disk.

        A sick device can, unless its fault prevents such writes.
        """
        return sickness.can_save(sickness.cause_of(self.sickness) if self.sickness else "")

    @property
    def is_online(self) -> bool:
        """Return whether the device is reporting, and its neighbours do not see it as dead.

        They notice a power cut long before the broker does.
        """
        return self.reporting and self.state not in {"closed", "dead", "revoked"}


class Nodes(Struct, frozen=True, kw_only=True):
    """A page of devices, by name."""

    nodes: tuple[NodeRow, ...] = ()
    next: Annotated[str, doc("cursor to pass as `after` for the next page, or empty")] = ""


class NeighbourRow(Struct, frozen=True, kw_only=True):
    """One device's view of another device at its site."""

    node: Annotated[str, doc("the reporting device")]
    peer: Annotated[str, doc("the observed device")]
    site: str
    state: Annotated[str, doc("unknown, alive, suspect, dead or leaving")]
    path: Annotated[str, doc("the relay used if there is no direct route: `peer` or `broker`")] = ""
    has_hub: Annotated[bool, doc("whether the neighbouring device is connected to the hub")] = False
    reason: str = ""
    at: Timestamp = 0.0


class Neighbours(Struct, frozen=True, kw_only=True):
    """Mesh connectivity between devices, as last reported."""

    neighbours: tuple[NeighbourRow, ...] = ()


class JobRow(Struct, frozen=True, kw_only=True, gc=False):
    """A job's next run and last finished run; fields are 0 or empty if there is no such run."""

    next_at: Timestamp = 0.0
    run: str = ""
    outcome: Annotated[str, doc("`done`, `failed` or `interrupted`")] = ""
    ended_at: Timestamp = 0.0
    took: Annotated[float, doc("duration of the last attempt in seconds")] = 0.0
    done_at: Timestamp = 0.0
    turn: Annotated[
        str, doc("a dependent job's state in the newest run: `waiting` or `passed over` (skipped)")
    ] = ""
    failures: Annotated[Counter, doc("consecutive failed runs, up to 20; 0 if not reported")] = 0


class ReplicaRow(Struct, frozen=True, kw_only=True, gc=False):
    """A replica's status as the hub's API returns it.

    `edgectl ps -o json` prints the first ten fields, and for a job also its run status.
    """

    deployment: str
    workload: str
    replica: str
    revision: Annotated[Counter, doc("the deployment's revision")]
    node: Annotated[str, doc("empty while unscheduled")]
    site: str
    state: Annotated[
        str,
        doc(
            "as reported by the device; `waiting` before the first report, "
            "`unknown` once the device has stopped reporting, or is sick"
        ),
    ]
    healthy: bool
    address: str = ""
    since: Timestamp = 0.0
    slot: str = ""
    term: Annotated[Counter, doc("a counter that increases when the replica changes device")] = 0
    restarts: Counter = 0
    reason: Annotated[str, doc("explains the replica's state, and why it does not fail over")] = ""
    device: Annotated[str, doc("id of the device")] = ""
    wanted: Annotated[Counter, doc("assigned revision, 0: none")] = 0
    scale: Annotated[str, doc("with autoscaling: the replica count and load")] = ""
    job: JobRow | None = None
    data_left_on: Annotated[str, doc("a device on which this replica left its data behind")] = ""
    data_note: Annotated[
        str, doc("why a copy of its data is behind, or the data has not moved")
    ] = ""
    rotation: Annotated[
        str,
        doc(
            "for a service with secrets or a site's values: `current`, or during a change "
            "`waiting`, `baking` or `failed`"
        ),
    ] = ""
    old_running: Annotated[bool, doc("during an update: the previous container still runs")] = False
    running_revision: Annotated[
        Counter, doc("the revision of the container that was last reported to run, 0: none")
    ] = 0
    ended: Annotated[
        Counter, doc("a job's last successful run on any device: its scheduled time or revision")
    ] = 0
    conditions: Annotated[tuple[ConditionRow, ...], doc("the facts in `reason`, for programs")] = ()

    @property
    def full_workload_name(self) -> str:
        return f"{self.deployment}/{self.workload}"

    @property
    def is_working(self) -> bool:
        """Return whether the replica is healthy, and nothing keeps it from doing its work."""
        return self.healthy and not conditions.find(self, conditions.NOT_READY)

    @property
    def is_marked_unhealthy(self) -> bool:
        """Return whether a service fails its health check, and its container is left running."""
        return self.state == "running" and not self.healthy and self.job is None

    def with_note(self, text: str, *conditions: Condition) -> ReplicaRow:
        """Return the row with a text added to its reason, and the conditions that it describes."""
        reason = "; ".join(filter(None, (self.reason, text)))
        return replace(self, reason=reason, conditions=self.conditions + condition_rows(conditions))


class Replicas(Struct, frozen=True, kw_only=True):
    """The assignment and reported status of replicas, sorted by replica ID."""

    replicas: tuple[ReplicaRow, ...] = ()
    has_conditions: HasConditionsFlag = False


class VoucherRow(Struct, frozen=True, kw_only=True):
    """A join token."""

    id: str
    site: str
    labels: dict[str, str] = {}
    uses: Annotated[Counter, doc("how many devices may join with the token")]
    used: Annotated[Counter, doc("how many devices have joined")]
    opens_at: Timestamp
    closes_at: Timestamp
    approve: Annotated[bool, doc("whether joining devices need an operator's approval")] = False
    revoked: bool = False


class Vouchers(Struct, frozen=True, kw_only=True):
    """Every join token the hub has, by id."""

    vouchers: tuple[VoucherRow, ...] = ()
