"""The input and output of one decision about a unit (`node.replication.rules.machine`)."""

from collections.abc import Mapping

from msgspec import Struct

from edge.model import Condition, Failover, Workload
from edge.model.backup_status import RestorePermit
from edge.model.conditions import Promotion
from edge.model.replication import MoveState, Replicate
from node.device.sickness import HEALTHY, Verdict
from node.failover.claims import Side
from node.lease.copy_notes import CopyList
from node.replication.model.models import Snapshot, Unit
from node.replication.model.notices import DataHold, Notice, NoticeDetails
from node.replication.model.orders import Order
from node.replication.model.records import Cause, UnitRecord


class PeerData(Struct, frozen=True, kw_only=True):
    """A neighbour's last notice about the unit."""

    device: str
    notice: Notice
    is_present: bool
    """Whether the neighbour can be reached, and has not resigned (`Verdict.gives_up`)."""
    is_hung: bool = False
    """Whether the neighbour is sick, and can neither finish a sync nor close its connection."""
    can_still_sync: bool = False
    """Whether the neighbour has resigned only for its tunnels, which syncs do not use."""
    details: NoticeDetails = NoticeDetails()
    tolerated_for: float = 0.0
    """The seconds for which the neighbour was already lost, but not yet declared dead or sick."""
    side: Side = Side.UNKNOWN
    """The neighbour's side of a network split, from its claim to the replicas if it has one."""
    is_successor: bool = False
    """Whether an original on the neighbour is from a takeover while this device was sick."""
    has_lost: bool = False
    """Whether failover has kept the replicas here since the neighbour was last out of contact."""


class RevisionInfo(Struct, frozen=True, kw_only=True):
    """The facts that decide whether a revision needs a restore point."""

    number: int = 0
    spec: int = 0
    """A hash of the revision's workloads, ignoring their replica counts and preferred devices."""
    jobs_from: int = 0
    """The last revision that makes one of its run-once jobs run again; 0 without such a job."""
    has_failed: bool = False
    """Whether the revision failed or was aborted, so that the data may already have its writes."""


class LocalReplicas(Struct, frozen=True, kw_only=True):
    """The state of a unit's replicas on this device."""

    is_assigned: bool = False
    """Whether any of the unit's services is assigned here; for a unit of jobs, any job."""
    is_fully_assigned: bool = False
    term: int = 0
    has_moved: bool = False
    """Whether a replica that uses the data is past its first term, so data may exist elsewhere."""
    is_running: bool = False
    """Whether a container uses the data."""
    has_container: bool = False
    """Whether such a container exists in any state, or is being started or removed."""
    has_stop_order: bool = False
    """Whether an operator has stopped them with `edgectl stop`."""
    is_stopped: bool = False
    """Whether no container runs, and the reconciler has confirmed that it will start none."""
    is_healthy: bool = False
    is_updating: bool = False
    """Whether the container of a service is being replaced or started."""
    has_running_job: bool = False
    """Whether a job runs, or its container is being started or removed."""
    problem: str = ""
    """Why a service keeps failing, or ""."""
    is_prepared: bool = False
    """Whether the images and secrets are here."""
    has_volumes: bool | None = None
    """Whether Podman has any of the unit's volumes; None until they have been listed."""
    missing_volumes: tuple[str, ...] = ()
    """The named volumes that Podman does not have."""
    removed_volumes: tuple[str, ...] = ()
    """The volumes of earlier revisions that Podman no longer has."""
    stop_time: float = 0.0
    """The most seconds that the containers may take to stop."""
    start_time: float = 0.0
    """The longest ``start_period`` of the replicas' health checks."""
    revision: int = 0
    """The highest revision of the deployment's replicas here, including those of other units."""
    writer: int = 0
    """The highest revision of the replicas here that use the data."""
    has_healthy_revision: bool = False
    """Whether all of the deployment's replicas here are healthy at `revision`."""
    has_failed_revision: bool = False
    finished_jobs: Mapping[str, int] = {}
    """Replica ID → the revision in which that run-once job has filled the volumes."""


class MoveRequest(Struct, frozen=True, kw_only=True):
    """A signed request to move the unit away, or the shutdown of this device."""

    number: int
    """The version of the drain's document, or the revision with the move; 0 for a shutdown."""
    target: str = ""
    """The device that the operator chose, or "" for any."""
    is_due: bool = True
    """False once the replicas have changed device since `edgectl move`."""
    blocker: str = ""
    """Why the unit cannot move at all, or ""."""


class RestoreProgress(Struct, frozen=True):
    """How far the automatic restore of a backup has come."""

    text: str = ""
    is_blocked: bool = False
    may_be_lost: bool = False
    """Whether the cause of the block suggests that the backups are lost."""
    starts_empty: bool = False
    staged: Snapshot | None = None
    """The backup, once it is complete and durable in the staging folder."""


class BackupInput(Struct, frozen=True, kw_only=True):
    """The state of a unit's backups on this device."""

    slot: str = ""
    workload: Workload | None = None
    """The replica and the workload with the `backup` table; with ``leader``, its lease."""
    due_at: float = float("inf")
    is_requested: bool = False
    """Whether an operator waits for a backup, which is then made of unhealthy replicas too."""
    is_uploading: bool = False
    """Whether restic may be reading the local copy, even if it has been cancelled."""
    permit: RestorePermit | None = None
    """Set if the hub knows of no device with the data."""
    is_takeover: bool = False
    """Whether the replica came by a failover that the hub has not adopted."""
    restore: RestoreProgress = RestoreProgress()

    @property
    def is_enabled(self) -> bool:
        return self.workload is not None

    @property
    def exclude(self) -> tuple[str, ...]:
        return self.workload.excluded_from_backup if self.workload else ()


class LeaderInput(Struct, frozen=True, kw_only=True):
    """The state of the leader election, as input for the volumes of a ``leader`` workload."""

    lease: str
    holder: str = ""
    """The reachable device that leads, which may be this one; "" if there is none."""
    term: int = 0
    """The term of the lease while this device leads, and otherwise 0."""
    history: int = 0
    """The history in the newest known list of current copies."""
    is_listed: bool = False
    """Whether the copy on this device is on the holder's list."""
    is_blocked: bool = False
    """As in `LeaderState`."""
    is_abandoned: bool = False
    """As in `LeaderState`."""
    notices: tuple[Notice, ...] = ()
    """The reachable neighbours' notices (`node.replication.rules.leaders.build_notice`)."""

    @property
    def announced(self) -> Notice:
        """Return the gossip of the neighbour whose replica is the leader, or an empty notice."""
        return next((each for each in self.notices if each.role == "primary"), Notice("none"))


class UnitInput(Struct, frozen=True, kw_only=True):
    """Everything that one decision depends on; times are in seconds since boot."""

    me: str
    now: float
    unit: Unit
    record: UnitRecord | None
    settings: Replicate | None
    """None if the unit is not replicated, or its deployment is gone."""
    exists: bool = True
    """Whether the newest revision still has the unit's workloads."""
    mounted: frozenset[str] = frozenset()
    """The named volumes that those workloads mount."""
    failover: Failover = "none"
    owner: str = ""
    """The device that the replicas belong to, or "" if that is unknown."""
    data_users: tuple[str, ...] = ()
    """The unit's replicas, except those that have no volumes and are only co-located."""
    owner_term: int = 0
    other_owners: frozenset[str] = frozenset()
    """The owner, and any later owners that the hub, a voter or a neighbour names; never `me`."""
    is_part: bool = False
    """Whether this is only part of a unit, whose other volumes still have a separate history."""
    is_switching: bool = False
    """Whether the site has yet to confirm a layout switch of the unit's deployment."""
    is_detached: bool = False
    """Whether the replicas use another record, so that this record only keeps its data."""
    local_original: UnitRecord | None = None
    """For a retired copy: this device's verified original of its volumes."""
    newest: RevisionInfo = RevisionInfo()
    local: LocalReplicas = LocalReplicas()
    peers: tuple[PeerData, ...] = ()
    """One entry for each neighbour that has a notice about the unit."""
    copies: tuple[PeerData, ...] = ()
    """The reachable neighbours' copies, including retired ones."""
    has_renamed_copy: bool = False
    """Whether a neighbour has a copy of the volumes under the unit's name in another revision."""
    request: MoveRequest | None = None
    receivers: tuple[str, ...] = ()
    """The neighbours that may get the data, in order of preference."""
    refusals: Mapping[str, str] = {}
    """Device ID → why it may not get the data."""
    own_refusal: str = ""
    verdict: Verdict = HEALTHY
    """Whether this device is sick."""
    is_podman_failing: bool = False
    """Whether Podman has owed a listing for some time, even if the device is not sick yet."""
    is_store_failing: bool = False
    """Whether the disk with the volumes has errors. What is read from it may then be incomplete."""
    reachable: frozenset[str] = frozenset()
    in_contact: frozenset[str] = frozenset()
    """The neighbours that have been reachable long enough for their notices to be current."""
    heard: frozenset[str] = frozenset()
    """The neighbours that have been reachable so long that a missing notice is conclusive."""
    silent: frozenset[str] = frozenset()
    """The neighbours that have not answered for some seconds, and have announced no restart."""
    absent_on_purpose: frozenset[str] = frozenset()
    """The neighbours that have announced a reboot, and are within its deadline."""
    shut_down: frozenset[str] = frozenset()
    """The neighbours that have announced a shutdown."""
    awaited: frozenset[str] = frozenset()
    """The neighbours that may still be booting (`node.failover.boot_wait`)."""
    leaving_data: frozenset[str] = frozenset()
    """The devices that are drained with ``--leave-data``."""
    names: Mapping[str, str] = {}
    uptime: float = 0.0
    """Seconds since the daemon started."""
    failure_timeout: float = 0.0
    """The longest failure timeout of the neighbours not seen since the daemon started."""
    has_met_peers: bool = True
    """Whether the neighbours' gossip has had time to arrive since the daemon started."""
    has_awaited_site: bool = True
    """Whether neighbours that boot a little later, and the hub, have had time to answer too."""
    is_boot: bool = False
    """Whether the original was unused when the daemon started, and is still unchecked."""
    is_busy: bool = False
    """Whether an order is in progress."""
    is_isolated: bool = False
    """Whether this device reaches less than half of its site, or is unplugged."""
    side: Side = Side.MAJORITY
    """How well the device is connected now."""
    follows_clients: bool = False
    """Whether the side of a network split that clients could reach keeps its original."""
    lacks_lease: bool = False
    """Whether the replicas are ``strict``, and neither this device nor a neighbour may run them."""
    recorded_copies: CopyList | None = None
    """The voters' list of the copies that were current when the replicas last ran.

    None unless this device holds the lease and the voters have such a list.
    """
    has_hub: bool = False
    hub_notices: tuple[str, ...] = ()
    """The hub's notices of primaries that ran on without this device."""
    boot_id: int = 0
    seen_since_boot: frozenset[str] = frozenset()
    """This field and `boot_id` are from `node.replication.rules.outlived.BootMemory`."""
    new_epoch: int = 0
    """A random number, for an epoch that may begin in this step."""
    next_tail: int = 1
    """The number of a tail that this step may set aside."""
    local_interval: float | None = None
    """For a unit without standbys: the seconds between syncs to its local copy."""
    backup: BackupInput = BackupInput()
    leader: LeaderInput | None = None

    @property
    def is_leading(self) -> bool:
        return self.leader is not None and self.leader.term > 0

    @property
    def is_following(self) -> bool:
        """Return whether the workload has ``leader``, and this device does not lead."""
        return self.leader is not None and not self.is_leading

    @property
    def keeps_points(self) -> bool:
        """Return whether the primary takes restore points itself, because the unit has no standbys.

        It takes them from a second copy of the data on its own disk.
        """
        return self.local_interval is not None

    def name(self, device: str) -> str:
        return self.names.get(device, device)

    @property
    def has_link(self) -> bool:
        """Return whether this device may be on the LAN: it is not known to be unplugged."""
        return self.side is not Side.UNPLUGGED

    @property
    def stored_volumes(self) -> tuple[str, ...]:
        """Return the unit's named volumes that this device's stored record already covers.

        Volumes that an update has added since are left out. If there is no record, or it covers
        none of them, all volumes are returned.
        """
        held = self.unit.limited_to(self.record.unit.all_volumes) if self.record else self.unit
        return held.volumes or self.unit.volumes

    @property
    def volume_name(self) -> str:
        """Return the name that `edgectl volumes promote` takes for this unit on this device."""
        names = self.stored_volumes
        present = (each for each in names if each not in self.local.missing_volumes)
        volume = next(present, names[0] if names else "VOLUME")
        return f"{self.unit.deployment}/{volume}@{self.name(self.me)}"

    def promotion(self, node: str = "", option: str = "") -> Promotion:
        """Return the promotion of the data on a named neighbour, or on this device."""
        volume, _, own = self.volume_name.partition("@")
        return Promotion(volume, node or own, option)

    def cause(self, reason: str) -> Cause:
        """Return a new cause for setting volumes aside."""
        return Cause(f"{self.new_epoch:016x}", reason)

    @property
    def copy_epochs(self) -> frozenset[int]:
        """Return the epochs of the neighbours' copies, including those that are away."""
        return frozenset(e.notice.position.epoch for e in self.peers if e.notice.role == "copy")

    @property
    def waiting_device(self) -> str:
        """Return a reachable neighbour whose replicas wait for the data, or ""."""
        return next((e.device for e in self.peers if e.is_present and e.notice.is_waiting), "")

    @property
    def primary(self) -> PeerData | None:
        """Return the reachable neighbour with the newest original."""
        primaries = (e for e in self.peers if e.is_present and e.notice.role == "primary")
        return max(primaries, key=lambda each: each.notice.rank, default=None)

    @property
    def highest_generation(self) -> int:
        """Return the highest generation that any neighbour has announced."""
        return max((each.notice.generation for each in self.peers), default=0)

    def notice_of(self, device: str) -> Notice | None:
        """Return the notice of a neighbour that is present."""
        return next((e.notice for e in self.peers if e.device == device and e.is_present), None)


class RecordChange(Struct, frozen=True):
    """A new record, or None to delete it. It is saved, and then the unit is decided again."""

    record: UnitRecord | None
    event: str = ""
    lag: float | None = None
    """For a takeover: the most seconds of writes that the copy lacks."""
    cause: str = ""
    """How data that is given up was classified, for the event."""


class UnitDecision(Struct, frozen=True, kw_only=True):
    """What to do with a unit whose record stays as it is."""

    order: Order | None = None
    """The order to start, unless the unit has one in progress."""
    wait: str = ""
    """Why the replicas may not start, or ""."""
    recovery: Condition | None = None
    """The state of a restore, or the promotion that would end a wait that needs an operator."""
    stop: str = ""
    """Why the replicas must stop, or ""."""
    is_waiting: bool = False
    """Whether to ask the neighbours for the data."""
    is_checking: bool = False
    """Whether it is still unknown if the original here is current."""
    hold: DataHold = ""
    newer_on: str = ""
    allowed_revision: int | None = None
    """While an update waits for its restore point: the highest revision that may start."""
    hand_to: str = ""
    """The device that the hub should assign the replicas to."""
    move: MoveState = ""
    target: str = ""
    is_settled: bool = False
    is_timed: bool = True
    """Whether the decision may change within a second without any event."""
    wake_at: float | None = None
    """When the next sync is due."""
    upload: Snapshot | None = None
    """The local copy, for as long as it should be uploaded."""
    upload_taken_at: float = 0.0
    """When the data in ``upload`` was current."""
    backup_problem: str = ""
    """Why the backup that is due has failed before its upload."""
    is_restoring: bool = False
    """Whether a backup should be looked for, and staged."""
