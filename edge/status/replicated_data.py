"""The state of replicated volumes, as shown by alerts, metrics, the dashboard and `doctor`."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.model.replication import CopyStatus, DataStatus
from edge.names import NodeName, Slot, deployment_of, site_slot, workload_of
from edge.placement import colocation, replicated, slot_kinds, volumes
from edge.placement.replicated import Holder, Recovery
from edge.util.text_utils import join_truncated
from edge.util.units import format_duration


class DeviceData(Struct, frozen=True, kw_only=True):
    """What a device last reported about its data."""

    name: str
    site: str
    is_reporting: bool
    report_age: float
    """Seconds since the hub received the report."""
    data: Sequence[DataStatus] = ()
    is_sick: bool = False
    kept_slots: Sequence[str] = ()
    """The replicas that still work on a sick device."""

    def can_serve(self, status: DataStatus) -> bool:
        """Return whether this device can run the replicas whose data ``status`` describes.

        It must be online. If it is sick, one of those replicas must still be working on it.
        """
        is_kept = any(slot in self.kept_slots for slot in status.slots)
        return self.is_reporting and (is_kept or not self.is_sick)


class ReplicatedUnit(Struct, frozen=True, kw_only=True):
    """The original of some volumes that are replicated as one unit, and its copies."""

    slot: str
    """The replica whose workload sets `replicate`."""
    device: DeviceData
    copies: tuple[CopyStatus, ...] = ()
    is_behind: bool = True
    problem: str = ""
    has_local_copy: bool = False
    """Whether it has never had a standby, and keeps its restore points on its own disk."""

    @property
    def is_syncing_first_copy(self) -> bool:
        """Return whether a standby receives its first copy, and no error was reported."""
        return not self.problem and any(copy.age is None for copy in self.copies)

    @property
    def summary(self) -> str:
        """Return a sentence about a unit that is behind."""
        states = (
            f"the copy on {copy.node} is "
            + ("incomplete" if copy.age is None else f"{format_duration(copy.age)} old")
            for copy in self.copies
        )
        # A device that has booted without Podman does not know of its copies.
        no_copies = "that device is sick" if self.device.is_sick else "no other device has a copy"
        state = join_truncated(states) or no_copies
        cause = f"; {self.problem}" if self.problem else ""
        return f"replication of {self.slot} on {self.device.name} is behind: {state}{cause}"

    @property
    def advice(self) -> str:
        """Return the next step for a unit that is behind."""
        if self.copies or self.problem or self.device.is_sick:
            return f"edgectl ps {deployment_of(self.slot)}"
        return f"add a device at site {self.device.site}, or run edgectl node approve NAME"


def replicating_workload(deployment: Deployment, workload: Workload) -> Workload | None:
    """Return the workload whose `replicate` key covers the volumes of ``workload``, if any."""
    group = colocation.colocated_workloads(deployment, workload)
    services = volumes.services_sharing_volume(deployment.workloads, workload)
    return next((each for each in (*group, *services) if each.replication), None)


def uses_replication(deployments: Iterable[Deployment]) -> bool:
    """Return whether any workload of these deployments sets `replicate`."""
    return any(each.replication for deployment in deployments for each in deployment.workloads)


def find_replicated_units(
    deployments: Mapping[str, Deployment],
    devices: Sequence[DeviceData],
    places: Mapping[Slot, NodeName],
    previous: Mapping[str, Deployment],
) -> Iterator[ReplicatedUnit]:
    """Yield the state of each set of replicated volumes (unit), as its primary reports it.

    ``places`` maps each replica to its assigned device. A report from any other device is ignored,
    because it dates from before a failover.

    ``previous`` has the old revision of each unfinished rollout. A unit that only this revision
    replicates is included as long as its replica is assigned.

    Copies on sick devices are not counted. A unit that has never had a standby is left out if it
    has a backup.
    """
    sick = {each.name for each in devices if each.is_sick}
    for device in devices:
        for status in (each for each in device.data if each.role == "primary"):
            if status.has_local_copy and has_backup(deployments, status.slots[0]):
                continue
            owners = [e for e in status.slots if _sets_replicate(deployments, e)]
            owners += [e for e in status.slots if e in places and _sets_replicate(previous, e)]
            slot = next(iter(owners), None)
            if slot is not None and places.get(Slot(slot), device.name) == device.name:
                unit = ReplicatedUnit(
                    slot=_slot_before_stop(deployments, slot, device.site),
                    device=device,
                    copies=_current_copies(status, device),
                    is_behind=status.is_behind or status.has_local_copy or not status.copies,
                    problem=status.problem,
                    has_local_copy=status.has_local_copy,
                )
                yield _without_sick_copies(unit, sick, deployments)


def _without_sick_copies(
    unit: ReplicatedUnit, sick: Container[str], deployments: Mapping[str, Deployment]
) -> ReplicatedUnit:
    lost = [each.node for each in unit.copies if each.node in sick]
    if not lost:
        return unit
    copies = tuple(each for each in unit.copies if each.node not in sick)
    if len(copies) >= required_copies(deployments, unit.slot):
        return replace(unit, copies=copies)
    names = join_truncated(lost)
    problem = f"the standbys on {names} are sick" if lost[1:] else f"the standby on {names} is sick"
    return replace(unit, copies=copies, is_behind=True, problem=problem)


def required_copies(deployments: Mapping[str, Deployment], slot: str) -> int:
    """Return how many standbys a replica's data should have."""
    deployment = deployments.get(deployment_of(slot))
    workload = deployment.workloads_by_name.get(workload_of(slot)) if deployment else None
    owner = replicating_workload(deployment, workload) if deployment and workload else None
    return owner.replicate.copies if owner and owner.replicate else 0


def _slot_before_stop(deployments: Mapping[str, Deployment], slot: str, site: str) -> str:
    """Return a replica's usual ID. A stop clears `every`, so all sites then report ``NAME.1``."""
    deployment = deployments.get(deployment_of(slot))
    workload = deployment.workloads_by_name.get(workload_of(slot)) if deployment else None
    if workload is None or slot_kinds.is_active(workload):
        return slot
    saved = control_labels.read_settings(workload, control_labels.STOPPED_LABEL)
    if saved is None or saved.every != slot_kinds.ONE_REPLICA_PER_SITE:
        return slot
    return site_slot(deployment_of(slot), workload.name, site)


def find_expected_units(
    deployments: Mapping[str, Deployment],
    devices: Sequence[DeviceData],
    replicas: Iterable[ReplicaRow],
    previous: Mapping[str, Deployment],
) -> Iterator[ReplicatedUnit]:
    """Yield the reported units, and running replicas that their device does not copy."""
    assigned = sorted((e for e in replicas if e.wanted and e.node), key=lambda row: row.term)
    newest = {Slot(row.slot): row for row in assigned}  # a handover has two rows
    places = {slot: NodeName(row.node) for slot, row in newest.items()}
    yield from find_replicated_units(deployments, devices, places, previous)
    by_name = {device.name: device for device in devices}
    for slot, row in sorted(newest.items()):
        old = previous.get(row.deployment)
        revisions = previous if old and old.version == row.revision else deployments
        if row.state != "running" or not _sets_replicate(revisions, slot):
            continue
        device = by_name.get(row.node)
        if device is None or row.revision != revisions[row.deployment].version:
            continue
        if not any(slot in each.slots and each.role == "primary" for each in device.data):
            problem = f"{device.name} does not report that it replicates the volumes"
            yield ReplicatedUnit(slot=slot, device=device, problem=problem)


def list_reports(devices: Iterable[DeviceData]) -> list[Holder]:
    """Return every data status of these devices."""
    return [
        Holder(node=NodeName(each.name), site=each.site, is_online=each.can_serve(e), status=e)
        for each in devices
        for e in each.data
    ]


def recovery_advice(
    deployment: Deployment, slot: str, reports: Sequence[Holder]
) -> Recovery | None:
    """Return how to start a replica whose replicated or moved data has no online original."""
    workload = deployment.workloads_by_name.get(workload_of(slot))
    if workload and workload.leader:
        return None  # other devices have its data; `edge.health.leaders` has the advice if not
    if names := replicated.replicated_volumes(deployment, slot):
        is_backed_up = replicated.has_backup(deployment, slot)
        return replicated.find_recovery(reports, slot, names, is_backed_up=is_backed_up)
    # Without replication, each replica has its own volume of that name.
    moved = [each for each in reports if slot in each.status.slots]
    mounted = volumes.named_volumes(workload) if workload else frozenset()
    recovery = replicated.find_recovery(moved, slot, mounted)
    return recovery if recovery and recovery.command and any(e.is_original for e in moved) else None


def has_backup(deployments: Mapping[str, Deployment], slot: str) -> bool:
    """Return whether a `backup` table covers a replica's volumes."""
    deployment = deployments.get(deployment_of(slot))
    return deployment is not None and replicated.has_backup(deployment, slot)


def _sets_replicate(deployments: Mapping[str, Deployment], slot: str) -> bool:
    """Return whether a replica's workload is the one that sets ``replicate`` for its volumes."""
    deployment = deployments.get(deployment_of(slot))
    if deployment is None or not replicated.has_standbys(deployment, slot):
        return False
    workload = deployment.workloads_by_name.get(workload_of(slot))
    return workload is not None and replicating_workload(deployment, workload) is workload


def _current_copies(status: DataStatus, device: DeviceData) -> tuple[CopyStatus, ...]:
    """Return the copies with their ages as of now.

    An online device that is not behind keeps syncing between its reports, which may be hours apart.
    """
    elapsed = 0.0 if device.is_reporting and not status.is_behind else max(0.0, device.report_age)
    return tuple(
        CopyStatus(node=copy.node, age=None if copy.age is None else copy.age + elapsed)
        for copy in status.copies
    )
