"""Finds volumes that stayed on one device while their replica moved to another."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct, json

from edge.documents import Deployment
from edge.model import VolumeStatus, Workload
from edge.model.replication import DataStatus
from edge.names import (
    NodeName,
    Slot,
    SlotName,
    deployment_of,
    parts_of,
    site_and_number,
    slot_order,
    workload_of,
)
from edge.placement import replicated, slot_kinds, volumes
from edge.placement.views import NodeView
from edge.util import decoding


class LeftBehindVolume(Struct, frozen=True, kw_only=True):
    """A volume that stayed on device ``node`` when its replica moved to device ``runs_on``."""

    volume: str
    node: NodeName
    slot: Slot
    runs_on: NodeName
    is_duplicate: bool = False
    """Whether it is known that a standby created it while ``runs_on`` was off or cut off."""
    is_replicated: bool = False
    may_be_empty: bool = False
    """Whether a brief takeover may have created it, beside the real volume on ``runs_on``."""

    @property
    def name(self) -> str:
        """Return the volume's name as `edgectl volumes` commands accept it."""
        return f"{deployment_of(self.slot)}/{self.volume}@{self.node}"

    @property
    def summary(self) -> str:
        """Return a sentence about the left-behind volume, for alerts and `edgectl doctor`."""
        if self.is_duplicate:
            return (
                f"{self.slot} wrote to a new volume {self.name} while {self.runs_on} was"
                " unreachable; it is back on its own volume, which lacks those writes"
            )
        if self.is_replicated:
            return f"volume {self.name} may have writes that {self.slot} lacks on {self.runs_on}"
        return (
            f"{self.slot} runs on {self.runs_on} without the data that it left in volume"
            f" {self.name}"
        )

    @property
    def reason(self) -> str:
        """Return in a few words why the volume exists."""
        if self.is_duplicate:
            return f"written while {self.runs_on} was unreachable"
        return f"its replica now runs on {self.runs_on}"

    @property
    def reattach_warning(self) -> str:
        """Return what moving the replica to this volume would leave behind."""
        loss = f"reattaching leaves behind everything that {self.slot} wrote on {self.runs_on}"
        if self.is_duplicate:
            return f"{self.name} has only what was {self.reason}; {loss}"
        return f"{loss}, which may be newer"

    @property
    def remedies(self) -> str:
        """Return the operator's options, with what they leave behind."""
        remove = f"`edgectl volumes remove {self.name}`"
        if self.is_duplicate:
            return f"inspect those writes, and if you do not need them, run {remove}"
        if self.is_replicated:
            return replicated.version_advice(self.name)
        unneeded = f"if you have copied the data or do not need it, run {remove}"
        if self.may_be_empty:
            return f"a brief takeover may have created that volume, so inspect it; {unneeded}"
        if "@" in self.slot:
            return f"{unneeded}; otherwise let the workload's `every` select {self.node}"
        return f"{unneeded}; otherwise move the replica back, but {self.reattach_warning}"

    @property
    def command(self) -> str:
        """Return the next command to run; show it together with `remedies`."""
        if self.is_duplicate:
            return f"edgectl cp volume/{self.name}:/ ./duplicate"
        if self.is_replicated or self.may_be_empty or "@" in self.slot:
            return "edgectl volumes"
        return f"edgectl volumes reattach {self.name} --leave-data"


def find_left_behind_volumes(
    deployments: Mapping[str, Deployment],
    nodes: Iterable[NodeView],
    places: Mapping[Slot, NodeName],
) -> tuple[LeftBehindVolume, ...]:
    """Return the volumes that stayed on a device after their replica moved to another.

    ``places`` maps each replica to its assigned device.
    """
    by_name = {node.name: node for node in nodes}
    stored = [(node, volume) for node in by_name.values() for volume in node.volumes or ()]
    if not stored:
        return ()
    slots: dict[tuple[str, str], list[Slot]] = {}
    present: set[tuple[str, str, NodeName]] = set()
    for slot, holder in places.items():
        key = (deployment_of(slot), workload_of(slot))
        slots.setdefault(key, []).append(slot)
        present.add((*key, holder))
    left = []
    for node, volume in stored:
        deployment = deployments.get(volume.deployment)
        slot = Slot(volume.slot)
        if deployment is None or volume.volume in volumes.cache_volumes(deployment.workloads):
            continue
        if not volume.from_image:
            name = deployment.name
            owning = volumes.workloads_owning_volume(deployment.workloads, volume.volume)
            owners = [workload.name for workload in owning]
            if any((name, owner, node.name) in present for owner in owners):
                continue
            is_removed = not any(slot_kinds.is_id_of(slot, e) for e in deployment.workloads)
            awaits_rename = is_removed and places.get(slot) == node.name
            if not (awaits_rename or any(slot_kinds.is_id_of(slot, each) for each in owning)):
                replicas = [slots.get((name, owner), ()) for owner in owners]
                waiting = _unassigned_successor(volume, owning, places)
                slot = waiting or _likely_user(volume, node, owning, replicas)
                slot = slot or _per_device_successor(volume, node, replicas, by_name)
        runs_on = places.get(slot)
        if not runs_on or runs_on == node.name or deployment_of(slot) != deployment.name:
            continue
        target = by_name.get(runs_on)
        unit = replicated.replicated_volumes(deployment, slot)
        names = {volume.volume} & unit or unit
        if not _is_managed(node, target, slot, names):
            left.append(
                LeftBehindVolume(
                    volume=volume.volume,
                    node=node.name,
                    slot=slot,
                    runs_on=runs_on,
                    is_duplicate=not unit and _is_duplicate(volume, target),
                    is_replicated=bool(unit),
                    may_be_empty=_may_be_newer(volume, target),
                )
            )
    return tuple(sorted(left, key=lambda each: each.name))


def unused_image_volumes(
    deployments: Mapping[str, Deployment], nodes: Iterable[NodeView], assigned: Collection[str] = ()
) -> tuple[str, ...]:
    """Return the volumes created for an image's `VOLUME` paths that are no longer in use.

    That happens when a workload is renamed, or mounts another volume on the path. A replica with
    the old name stays among the ``assigned`` ones until its rollout ends, or after a rollback.
    """
    names = []
    for node in nodes:
        for volume in node.volumes or ():
            deployment = deployments.get(volume.deployment)
            if deployment is None or not volume.from_image:
                continue
            workloads = deployment.workloads_by_name
            has_user = workload_of(volume.slot) in workloads or volume.slot in assigned
            if volume.replaced or not has_user:
                names.append(f"{volume.deployment}/{volume.volume}@{node.name}")
    return tuple(sorted(names))


def _is_duplicate(volume: VolumeStatus, target: NodeView | None) -> bool:
    """Return whether the replica has been on ``target`` since before a volume was created."""
    return any(0 < each.since_term < volume.created_term for each in _namesakes(volume, target))


def _may_be_newer(volume: VolumeStatus, target: NodeView | None) -> bool:
    """Return whether a volume may have been created after its namesake on ``target``.

    A device records no term for a volume if the replica has left before the volume is listed.
    """
    terms = (each.created_term for each in _namesakes(volume, target) if each.since_term)
    return any(not 0 < volume.created_term <= term for term in terms)


def _namesakes(volume: VolumeStatus, target: NodeView | None) -> list[VolumeStatus]:
    stored = target.volumes if target else None
    return [e for e in stored or () if (e.slot, e.volume) == (volume.slot, volume.volume)]


def _is_managed(
    node: NodeView, target: NodeView | None, slot: Slot, names: Collection[str]
) -> bool:
    """Return whether replication or a move accounts for a volume; ``names`` are replicated."""
    own = [each for each in node.data or () if replicated.describes(each, slot, names)]
    if names and own and node.has_resigned:  # it classifies its original when it has recovered
        return True
    if any((names and each.hold) or _is_followed_by_data(node, each, target) for each in own):
        return True
    # While the original is offline, another version is a restored backup that awaits promotion.
    lost = target.data if target and not target.is_working else None
    return any(e.role == "primary" and replicated.describes(e, slot, names) for e in lost or ())


def _is_followed_by_data(node: NodeView, data: DataStatus, target: NodeView | None) -> bool:
    """Return whether a device replicates or moves the original, so that it follows its replicas."""
    is_moving = data.move not in {"", "failed"} if node.is_working else data.move == "handed-over"
    if data.move == "copying" and target and _has_own_data(target, data.slots):
        is_moving = False  # the replicas failed over, and their new device refuses the original
    return data.role == "primary" and (bool(data.copies) or is_moving)


def _has_own_data(node: NodeView, slots: Sequence[str]) -> bool:
    """Return whether a device has volumes of these replicas that it did not receive in a move."""
    has_received = any(e.role == "primary" and slots[0] in e.slots for e in node.data or ())
    return not has_received and any(each.slot in slots for each in node.volumes or ())


def _unassigned_successor(
    volume: VolumeStatus, owners: Iterable[Workload], assigned: Collection[Slot]
) -> Slot:
    """Return the replica that inherits a volume after a rename, if it has no device yet; or "".

    ``owners`` are the workloads that now own the volume, and ``assigned`` the replicas that have a
    device. The inheriting replica has the same number or site as the replica that last used the
    volume.
    """
    _, separator, suffix = parts_of(volume.slot)
    for workload in owners:
        slot = Slot(f"{volume.deployment}/{workload.name}{separator}{suffix}")
        is_valid = decoding.try_decode(json.encode(slot), SlotName)  # a device reports any text
        if is_valid and slot not in assigned and slot_kinds.workload_has_replica(workload, slot):
            return slot
    return Slot("")


def _per_device_successor(
    volume: VolumeStatus,
    node: NodeView,
    replicas: Iterable[Sequence[Slot]],
    nodes: Mapping[NodeName, NodeView],
) -> Slot:
    """Return the replica that inherits a volume after its workload became per-device, or "".

    ``node`` stores the volume, and ``replicas`` has the replica IDs of each workload that owns it.
    Only the volume of replica number 1 (of the fleet or of a site) is inherited, because the edit
    of ``every`` may have removed the other replicas on purpose.
    """
    if not slot_kinds.is_first_replica(volume.slot):
        return Slot("")
    successors = (
        slot
        for slots in replicas
        for slot in slots
        if "@" in slot and (device := nodes.get(NodeName(parts_of(slot)[2])))
        if "~" not in volume.slot or device.site == node.site
    )
    return min(successors, default=Slot(""))


def _likely_user(
    volume: VolumeStatus,
    node: NodeView,
    owners: Sequence[Workload],
    replicas: Iterable[Sequence[Slot]],
) -> Slot:
    """Guess which replica a volume belongs to, if its last user is unknown or was renamed.

    Returns "" if the replica was only scaled down, or belongs to another device.
    """
    movable = [slot for slots in replicas for slot in slots if "@" not in slot]
    former = {
        slot
        for slot in node.former_slots
        if deployment_of(slot) == volume.deployment
        if any(slot_kinds.is_id_of(slot, owner) for owner in owners)
    }
    if former:
        movable = [slot for slot in movable if slot in former]
    nearby = [slot for slot in movable if site_and_number(slot)[0] == node.site]
    return min(nearby or movable, key=slot_order, default=Slot(""))
