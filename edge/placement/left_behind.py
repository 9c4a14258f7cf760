"""Finds volumes that stayed on one device while their replica moved to another."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.documents import Deployment
from edge.model import VolumeStatus
from edge.model.replication import DataStatus
from edge.names import NodeName, Slot, deployment_of, slot_order, workload_of
from edge.placement import volumes
from edge.placement.views import NodeView


class LeftBehindVolume(Struct, frozen=True, kw_only=True):
    """A volume that stayed on device ``node`` when its replica moved to device ``runs_on``."""

    volume: str
    node: NodeName
    slot: Slot
    runs_on: NodeName

    @property
    def name(self) -> str:
        """Return the volume's name as `edgectl volumes` commands accept it."""
        return f"{deployment_of(self.slot)}/{self.volume}@{self.node}"

    @property
    def summary(self) -> str:
        """Return a sentence about the left-behind volume, for alerts and `edgectl doctor`."""
        return (
            f"{self.slot} runs on {self.runs_on} without the data that it left in volume"
            f" {self.name}"
        )

    @property
    def command(self) -> str:
        """Return the command that moves the replica back to this volume."""
        return f"edgectl volumes reattach {self.name}"


def find_left_behind_volumes(
    deployments: Mapping[str, Deployment],
    nodes: Iterable[NodeView],
    places: Mapping[Slot, NodeName],
) -> tuple[LeftBehindVolume, ...]:
    """Return the volumes that stayed on a device after their replica moved to another.

    ``places`` maps each replica to its assigned device.
    """
    by_name = {node.name: node for node in nodes}
    nodes = by_name.values()
    stored = [(node, volume) for node in nodes for volume in node.volumes or ()]
    # Their data did not stay behind: another version is a restored backup, which awaits promotion.
    lost = {
        (slot, node.name)
        for node in nodes
        for data in (() if node.reporting else node.data or ())
        for slot in (data.slots if data.role == "primary" else ())
    }
    slots: dict[tuple[str, str], list[Slot]] = {}
    present: set[tuple[str, str, NodeName]] = set()
    for slot, holder in places.items() if stored else ():
        slots.setdefault((deployment_of(slot), workload_of(slot)), []).append(slot)
        present.add((deployment_of(slot), workload_of(slot), holder))
    left = []
    for node, volume in stored:
        deployment, slot = deployments.get(volume.deployment), Slot(volume.slot)
        if deployment is None:
            continue
        if not volume.from_image:
            name = deployment.name
            owning = volumes.workloads_owning_volume(deployment.workloads, volume.volume)
            owners = [workload.name for workload in owning]
            if any((name, owner, node.name) in present for owner in owners):
                continue
            if workload_of(slot) not in owners:
                replicas = [slots.get((name, owner), ()) for owner in owners]
                slot = _likely_user(volume, node, owners, replicas)
        runs_on = places.get(slot)
        target = by_name.get(runs_on) if runs_on else None
        units = (each for each in node.data or () if slot in each.slots)
        if any(_is_followed_by_data(node, each, target) for each in units):
            continue
        if (slot, runs_on) in lost:
            continue
        if runs_on and runs_on != node.name and deployment_of(slot) == deployment.name:
            left.append(
                LeftBehindVolume(volume=volume.volume, node=node.name, slot=slot, runs_on=runs_on)
            )
    return tuple(sorted(left, key=lambda each: each.name))


def unused_image_volumes(
    deployments: Mapping[str, Deployment], nodes: Iterable[NodeView]
) -> tuple[str, ...]:
    """Return the volumes created for an image's `VOLUME` paths that are no longer in use.

    That happens when a workload is renamed, or mounts another volume on the path.
    """
    names = []
    for node in nodes:
        for volume in node.volumes or ():
            deployment = deployments.get(volume.deployment)
            if deployment is None or not volume.from_image:
                continue
            workloads = {each.name for each in deployment.workloads}
            if volume.replaced or workload_of(volume.slot) not in workloads:
                names.append(f"{volume.deployment}/{volume.volume}@{node.name}")
    return tuple(sorted(names))


def _is_followed_by_data(node: NodeView, data: DataStatus, target: NodeView | None) -> bool:
    """Return whether a device replicates or moves the original, so that it follows its replicas."""
    is_moving = data.move not in {"", "failed"} if node.reporting else data.move == "handed-over"
    if data.move == "copying" and target and _has_own_data(target, data.slots):
        is_moving = False  # the replicas failed over, and their new device refuses the original
    return data.role == "primary" and (bool(data.copies) or is_moving)


def _has_own_data(node: NodeView, slots: Sequence[str]) -> bool:
    """Return whether a device has volumes of these replicas that it did not receive in a move."""
    has_received = any(e.role == "primary" and slots[0] in e.slots for e in node.data or ())
    return not has_received and any(each.slot in slots for each in node.volumes or ())


def _likely_user(
    volume: VolumeStatus, node: NodeView, owners: Sequence[str], replicas: Iterable[Sequence[Slot]]
) -> Slot:
    """Guess which replica a volume belongs to, if its last user is unknown or was renamed.

    Returns "" if the replica was only scaled down, or belongs to another device.
    """
    if any(
        deployment_of(slot) == volume.deployment and workload_of(slot) in owners
        for slot in node.former_slots
    ):
        return Slot("")
    movable = (slot for slots in replicas for slot in slots if "@" not in slot)
    return min(movable, key=slot_order, default=Slot(""))
