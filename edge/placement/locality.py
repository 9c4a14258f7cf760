"""Data locality: finds the device that has the volumes of a replica being scheduled.

A volume can exist on several devices, for example after a failover. The first match wins:

1. The device that `edgectl volumes reattach` named.
2. For replicated volumes, the current original and then the copies (`edge.placement.replicated`).
3. The device of a renamed workload that mounted the same volume until now.
4. The device that the replica ran on last, or the one to which that device handed its data. If the
   replica moved there at a time when it did not mount its named volumes, the device that still has
   those volumes comes first.
5. A device with a volume that this replica used earlier.
6. A device with an unclaimed volume of the same name. Either no replica of this workload has used
   it, or only a replica whose ID an edit of ``every`` has since removed.

A cache is not data. A replica waits for a device that has its data and cannot run it, unless an
operator has passed ``--leave-data``.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import product

from msgspec import Struct
from msgspec.structs import replace

from edge.model import VolumeStatus, Workload, control_labels
from edge.names import NodeName, Slot, deployment_of, parts_of, site_and_number, workload_of
from edge.placement import colocation, data_moves, filters, replicated, slot_kinds, volumes
from edge.placement.filters import Ask
from edge.placement.replicated import Holder
from edge.placement.views import Held, NodesByName, NodeView

Members = Sequence[tuple[Slot, Workload]]


class ReplicaDataLocation(Struct, frozen=True, kw_only=True):
    """The device that has a replica's data."""

    node: NodeName
    is_required: bool = True
    """Whether the replica must run there; False if the data is stale, given up or another's."""
    is_excluded: bool = False
    """Whether the device's labels, site or approval forbid the replica, so that it must wait."""
    is_renamed: bool = False
    """Whether the replica already runs there, perhaps under its workload's previous name."""
    is_handed_over: bool = False
    """Whether the replica's last device has just moved the data there."""
    standbys: tuple[NodeName, ...] = ()
    """The online devices with a copy that could take over, the best first."""


class VolumeIndex:
    """Volumes and earlier assignments of the whole fleet, indexed by deployment."""

    def __init__(
        self,
        nodes: NodesByName,
        current: Mapping[Slot, Held],
        workloads: Mapping[str, Collection[str]],
    ) -> None:
        """Index the volumes; ``workloads`` has each deployment's workload names."""
        self._nodes = nodes
        self._current = current
        self._workloads = workloads
        self._last = {s: name for name, e in nodes.items() for s in e.former_slots}
        self._used_by: dict[str, list[NodeName]] = {}
        self._named: dict[tuple[NodeName, str], list[VolumeStatus]] = {}
        self._reports = replicated.ReportIndex(
            Holder(
                node=name, site=node.site, is_online=node.is_serving(status.slots), status=status
            )
            for name, node in nodes.items()
            for status in node.data or ()
        )
        for name, node in nodes.items():
            for volume in node.volumes or ():
                self._used_by.setdefault(volume.slot, []).append(name)
                self._named.setdefault((name, volume.deployment), []).append(volume)
        self._removed: dict[tuple[str, str], list[Held]] = {}
        for slot, held in current.items():
            if held.workload.volumes and held.node in nodes:
                deployment = deployment_of(slot)
                if held.workload.name not in workloads.get(deployment, ()):
                    key = (deployment, parts_of(slot)[2])
                    self._removed.setdefault(key, []).append(held)

    @cached_property
    def _known_deployments(self) -> set[str]:
        """Return the deployments that have or had a replica or any data on some device."""
        reports = (status for node in self._nodes.values() for status in node.data or ())
        slots = (*self._current, *self._last, *self._used_by, *(e.slots[0] for e in reports))
        return {*map(deployment_of, slots), *(deployment for _, deployment in self._named)}

    @cached_property
    def _versions(self) -> dict[tuple[str, ...], list[tuple[NodeName, VolumeStatus]]]:
        """Index the volumes by deployment, name, and the number or site of their last replica."""
        versions: dict[tuple[str, ...], list[tuple[NodeName, VolumeStatus]]] = {}
        for (name, deployment), stored in self._named.items():
            for volume in (each for each in stored if each.slot):
                key = (deployment, volume.volume, parts_of(volume.slot)[2])
                versions.setdefault(key, []).append((name, volume))
        return versions

    @cached_property
    def _by_user(self) -> dict[tuple[str, ...], list[tuple[NodeName, VolumeStatus]]]:
        """Index the named volumes by deployment, the workload that last used them, and site.

        Each volume is also listed under the site "", for a search of the whole fleet.
        """
        index: dict[tuple[str, ...], list[tuple[NodeName, VolumeStatus]]] = {}
        for (name, deployment), stored in self._named.items():
            for volume, site in product(stored, {"", self._nodes[name].site}):
                key = (deployment, workload_of(volume.slot), site)
                index.setdefault(key, []).append((name, volume))
        return index

    def locate_replica_data(
        self,
        ask: Ask,
        slots: Sequence[Slot],
        nodes: NodesByName,
        *,
        occupied: Collection[NodeName],
        shared: Collection[NodeName],
    ) -> dict[Slot, ReplicaDataLocation]:
        """Return the device among ``nodes`` that holds each replica's data, if any does.

        ``occupied`` devices have a replica of this workload already. On ``shared``
        devices, another workload mounts one of its volumes.
        """
        may_be_moved = ask.workload.prefer or ask.beside
        if not (shared or may_be_moved or ask.deployment in self._known_deployments):
            return {}
        located: dict[Slot, ReplicaDataLocation] = {}
        displaced: set[Slot] = set()
        for slot in slots:
            for location in self._own_data(ask, slot):
                if location.node in nodes and _is_allowed(ask, nodes[location.node]):
                    located[slot] = location
                    break
                if slot not in displaced and self._awaits_excluded(ask, slot, location.node):
                    located[slot] = replace(location, is_excluded=True)
                    break
                # The operator's constraints exclude the device with its newest data.
                displaced.add(slot)
        taken = {*occupied, *(location.node for location in located.values())}
        remaining = [slot for slot in slots if slot not in located]
        free = self._free(ask, nodes, taken, shared) if remaining else ()
        for slot, name in zip(remaining, free, strict=False):
            located[slot] = ReplicaDataLocation(node=name, is_required=name not in shared)
        for slot, location in located.items():
            if slot in displaced or _has_leave_data(ask, location.node):
                located[slot] = replace(location, is_required=False)
        return located

    def _awaits_excluded(self, ask: Ask, slot: Slot, name: NodeName) -> bool:
        """Return whether a replica waits for a device that has its data, but may not run it.

        It does not wait for data that it has left before. Replicated data is never opened empty, so
        its replica may wait on another device.
        """
        node = self._nodes.get(name)
        members = _members(ask, slot)
        if node is None or _replicated_volumes(members) or volumes.may_leave_data_behind(node):
            return False
        names = (f"{ask.deployment}/{workload.name}" for _, workload in members)
        is_released = any(control_labels.releases_workload(node.labels, each) for each in names)
        if is_released or _has_leave_data(ask, name):
            return False
        return any(
            self._last_node(member) in {None, name} and volumes.is_pinned_to(node, member, workload)
            for member, workload in members
        )

    def _last_node(self, slot: Slot) -> NodeName | None:
        held = self._current.get(slot)
        return held.node if held else self._last.get(slot)

    def _own_data(self, ask: Ask, slot: Slot) -> Iterator[ReplicaDataLocation]:
        """Yield the devices on which this replica has data, the newest first."""
        members = _members(ask, slot)
        for name, workload in members:
            held = self._current.get(name)
            # Compared with the running definition, so that a finished move is not repeated.
            running = held.workload if held else None
            if target := control_labels.pending_move(workload, running, name):
                yield ReplicaDataLocation(node=target)
        yield from self._history(members)

    def newest_data_location(self, slot: Slot, workload: Workload) -> NodeName | None:
        """Return the device with a replica's newest data, even if it cannot run there."""
        if deployment_of(slot) not in self._known_deployments:
            return None
        known = (each.node for each in self._history([(slot, workload)]))
        return next(known, None) or self._before_edit_of_every(slot, workload)

    def _before_edit_of_every(self, slot: Slot, workload: Workload) -> NodeName | None:
        """Return the device that has a replica's volumes from before an edit of ``every``.

        For example, ``db~north`` inherits the volumes that ``db.1`` left at the site ``north``.
        Only replica number 1, of the fleet or of a site, inherits. Return None unless exactly one
        device has such volumes.
        """
        if not slot_kinds.is_first_replica(slot):
            return None
        site, _ = site_and_number(slot)
        names = {
            name
            for name, volume in self._by_user.get((deployment_of(slot), workload.name, site), ())
            if volume.volume in volumes.data_volumes(workload)
            if not slot_kinds.is_id_of(volume.slot, workload)
        }
        return names.pop() if len(names) == 1 else None

    def replicated_data_location(self, ask: Ask, slot: Slot) -> NodeName | None:
        """Return the device with a replica's newest replicated data, if any reports some."""
        return next((each.node for each in self._replicated(_members(ask, slot))), None)

    def stranded_data_location(self, ask: Ask, slot: Slot, device: NodeName) -> NodeName | None:
        """Return the device with a replica's replicated data, if that data is only at another site.

        ``device`` is where the replica is assigned now; the result is None if its site has the
        data. Data does not move between sites, so the replica must move, or it would wait for ever.
        """
        members = _members(ask, slot)
        if not (_replicated_volumes(members) and self._is_online(device)):
            return None
        node = self._nodes[device]
        if node.volumes is None or any(volumes.data_on_node(node, *each) for each in members):
            return None
        names = [each.node for each in self._replicated(members)]
        is_local = any(self._nodes[each].site == node.site for each in names if each in self._nodes)
        return None if is_local else next(iter(names), None)

    def volume_location(self, slot: Slot, volume: str) -> NodeName | None:
        """Return the device on which a replica last used a volume, even under an old name."""
        deployment = deployment_of(slot)
        others = {*self._workloads.get(deployment, ())} - {workload_of(slot)}
        stored = self._versions.get((deployment, volume, parts_of(slot)[2]), ())
        own = [(name, each) for name, each in stored if workload_of(each.slot) not in others]
        own.sort(key=lambda each: (each[1].slot != slot, -each[1].since_term))
        return own[0][0] if own else None

    def remounted_data_location(self, ask: Ask, slot: Slot) -> NodeName | None:
        """Return the device on which a replica has left unreplicated volumes that it mounts again.

        Return None if the replica may not run there, or if its last device has one of the volumes.
        """
        name = self._find_device_with_volumes(_members(ask, slot))
        return name if name and _is_allowed(ask, self._nodes[name]) else None

    def _find_device_with_volumes(self, members: Members) -> NodeName | None:
        """Return the device on which a group of replicas has left its named volumes, or None.

        ``members`` are the replicas that run together. The result is None if:

        - the volumes are replicated;
        - the group's last device has handed them over;
        - or that device has one of the named volumes itself, and not from another replica.
        """
        if _replicated_volumes(members):
            return None
        for slot, workload in members:
            for last in self._last_device(slot, workload):
                if last.is_handed_over:
                    return None
                node = self._nodes[last.node]
                stored = set(volumes.data_on_node(node, slot, workload))
                stored -= {e.volume for e in node.volumes or () if _is_sibling(e.slot, slot)}
                if any(each.source in stored for each in workload.volumes):
                    return None
        mounts = sorted((slot, name) for slot, e in members for name in volumes.data_volumes(e))
        return next(filter(None, (self.volume_location(*each) for each in mounts)), None)

    def find_recovery(self, ask: Ask, slot: Slot) -> replicated.Recovery | None:
        """Return how to start a replicated workload without its original."""
        names = _replicated_volumes(_members(ask, slot))
        reports = self._reports.for_replica(slot)
        if not names:
            return None
        is_backed_up = any(each.workload.backup for each in (ask, *ask.beside))
        return replicated.find_recovery(reports, slot, names, is_backed_up=is_backed_up)

    def _replicated(self, members: Members) -> list[ReplicaDataLocation]:
        """Return the devices with a unit's replicated data, the best first.

        If `together` has joined volumes of several devices, an offline one comes first, because its
        data cannot move.
        """
        names = sorted(_replicated_volumes(members))
        by_volume = [each for name in names if (each := self._volume_locations(members, name))]
        if not by_volume:
            return []
        best, *others = min(by_volume, key=lambda each: self._is_online(each[0].node))
        standbys = (e for e in best.standbys if all(e in each[0].standbys for each in by_volume))
        return [replace(best, standbys=tuple(standbys)), *others]

    def _volume_locations(self, members: Members, volume: str) -> list[ReplicaDataLocation]:
        slot, workload = next(each for each in members if volume in volumes.data_volumes(each[1]))
        reports = self._reports.for_replica(slot)
        holders = replicated.find_holders(reports, slot, [volume])
        if not holders:
            return []
        last = [*self._renamed(slot, workload), *self._last_device(slot, workload)]
        in_use = {each.node for each in last if each.is_renamed or slot in self._current}
        current = [each for each in holders if not replicated.is_outdated(each, holders)]
        standbys = tuple(each.node for each in current if each.is_online and not each.is_original)
        # An original in use may have been promoted without knowledge of an offline generation.
        active = [e for e in holders if e.is_original and e.is_online and e.node in in_use]
        originals = sorted(
            (each for each in current if each.is_original),
            key=lambda holder: (not holder.is_online, all(e.node != holder.node for e in last)),
        )
        # A device reports nothing about a volume that was not replicated until now.
        reporters = {e.node for e in reports if replicated.describes(e.status, slot, [volume])}
        locations = [
            e for e in last if e.node not in reporters and (e.node in in_use or not originals)
        ]
        for holder in (*active, *originals, *holders):
            if holder.is_original and (target := NodeName(holder.status.hand_to)):
                locations.append(ReplicaDataLocation(node=target, is_handed_over=True))
            is_used = holder.node in in_use
            locations.append(
                ReplicaDataLocation(node=holder.node, is_renamed=is_used, standbys=standbys)
            )
        return locations

    def _is_online(self, name: NodeName) -> bool:
        return name in self._nodes and self._nodes[name].is_working

    def _history(self, members: Members) -> Iterator[ReplicaDataLocation]:
        if locations := self._replicated(members):
            yield from locations
            return
        for member, workload in members:
            if member not in self._current and workload.volumes:
                yield from self._renamed(member, workload)
        has_run = any(member in self._current or member in self._last for member, _ in members)
        if has_run and (remounted := self._find_device_with_volumes(members)):
            yield ReplicaDataLocation(node=remounted)
        for member, workload in members:
            yield from self._last_device(member, workload)
        for member, workload in members:
            for name in self._used_by.get(member, ()):
                stored = self._nodes[name].volumes or ()
                if any(volumes.replica_mounts_volume(each, member, workload) for each in stored):
                    yield ReplicaDataLocation(node=name)

    def _last_device(self, slot: Slot, workload: Workload) -> Iterator[ReplicaDataLocation]:
        name = self._last_node(slot)
        if (node := self._nodes.get(name) if name else None) is None:
            return
        if target := data_moves.handover_target(node.data, slot):
            yield ReplicaDataLocation(node=target, is_handed_over=True)
        if volumes.data_on_node(node, slot, workload):
            yield ReplicaDataLocation(node=node.name)

    def _renamed(self, slot: Slot, workload: Workload) -> Iterator[ReplicaDataLocation]:
        sources = {volume.source for volume in workload.volumes}
        for held in self._removed.get((deployment_of(slot), parts_of(slot)[2]), ()):
            data = volumes.data_on_node(self._nodes[held.node], slot, held.workload)
            if sources.intersection(data):
                yield ReplicaDataLocation(node=held.node, is_renamed=True)

    def _free(
        self,
        ask: Ask,
        nodes: NodesByName,
        taken: Collection[NodeName],
        shared: Collection[NodeName],
    ) -> list[NodeName]:
        """Return the devices with a named volume that any replica of the workload may reuse."""
        workloads = [each.workload for each in (ask, *ask.beside)]
        if not any(map(volumes.named_volumes, workloads)):
            return []
        names = [
            name
            for name, node in nodes.items()
            if name not in taken
            and (name in shared or self._has_free(name, ask.deployment, workloads))
            and _is_allowed(ask, node)
        ]
        return sorted(names, key=lambda name: self._rank(ask, name, shared))

    def _has_free(self, name: NodeName, deployment: str, workloads: Iterable[Workload]) -> bool:
        return any(
            volume.volume in volumes.data_volumes(workload)
            and not slot_kinds.is_id_of(volume.slot, workload)
            for workload in workloads
            for volume in self._named.get((name, deployment), ())
        )

    def _rank(
        self, ask: Ask, name: NodeName, shared: Collection[NodeName]
    ) -> tuple[bool, bool, NodeName]:
        """Return a sort key for the devices that have a copy of a volume.

        A copy that is in use comes first, then a copy that no replica has moved away from.
        """
        former = map(deployment_of, self._nodes[name].former_slots)
        return name not in shared, ask.deployment not in former, name


def _members(ask: Ask, slot: Slot) -> Members:
    return [(name, member.workload) for name, member in colocation.colocated_replicas(ask, slot)]


def _replicated_volumes(members: Members) -> set[str]:
    if not any(workload.replication for _, workload in members):
        return set()
    return {name for _, workload in members for name in volumes.data_volumes(workload)}


def _has_leave_data(ask: Ask, name: NodeName) -> bool:
    """Return whether a revision was signed with ``--leave-data`` for unreplicated data there."""
    workloads = [each.workload for each in (ask, *ask.beside)]
    is_named = any(control_labels.leaves_data_on(each, name) for each in workloads)
    return is_named and not any(each.replication for each in workloads)


def _is_sibling(other: str, slot: Slot) -> bool:
    """Return whether two IDs are different replicas of one workload."""
    return (
        other not in {"", slot}
        and other.startswith(f"{deployment_of(slot)}/")
        and parts_of(other)[:2] == parts_of(slot)[:2]
    )


def _is_allowed(ask: Ask, node: NodeView) -> bool:
    """Return whether the operator's constraints still allow this workload on a device."""
    # A replicated workload never starts empty, so it would only wait on another device.
    is_replicated = any(each.workload.replication for each in (ask, *ask.beside))
    if not node.ready or (volumes.may_leave_data_behind(node) and not is_replicated):
        return False
    return not filters.ineligibility(ask, node)
