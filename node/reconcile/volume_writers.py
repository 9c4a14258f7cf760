"""Keeps two workloads from writing to a volume that a revision has moved from one to the other.

Two workloads may write to a volume at once only if the revision of one of them mounts it in both. A
blue-green rollout is exempt, because its manifest must confirm shared volumes.

- The volume's new writer does not start while the old writer's container runs.
- That container is stopped once the new writer is otherwise ready. Waiting for the old writer's own
  update could deadlock, through ``needs``, the disruption limits, or two swapped volumes.
- If both are still assigned with the volume, the workload with the newer revision gets it. If that
  revision has failed, the other workload does.
- A running job is allowed to finish.

The same holds for a replica that a device removes in a layout edit that it makes alone
(`layouts.must_stop_before`).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import parts_of, workload_of
from edge.placement import layouts, volumes
from edge.placement.replica_revisions import RevisionsByKey
from node.containers.container_spec import HostSettings, spec_digest
from node.containers.replica import Blocker, Container, HoldEffect, Replica, RuntimeSnapshot
from node.reconcile import standby

Writer = tuple[Deployment, str]
"""A revision, and the ID of one of its replicas."""


class VolumeWriters(Struct, frozen=True, kw_only=True):
    """Finds the replicas that must wait or stop, so that a moved volume has only one writer."""

    host: HostSettings
    replicas: Mapping[str, Replica]
    """By replica ID, with all other holds."""
    snapshot: RuntimeSnapshot
    busy: AbstractSet[str]
    revisions: RevisionsByKey
    container_revisions: Mapping[str, Deployment]
    has_failed: Callable[[Deployment], bool]

    def with_holds(self) -> tuple[Replica, ...]:
        """Return the replicas, with holds that keep two workloads from writing to one volume."""
        held = dict(self.replicas)
        for replica in self.replicas.values():
            for slot, hold in (*self._container_holds(replica), *self._replica_holds(replica)):
                if hold not in held[slot].holds:
                    held[slot] = replace(held[slot], holds=(*held[slot].holds, hold))
        return tuple(held.values())

    def _container_holds(self, replica: Replica) -> Iterator[tuple[str, Blocker]]:
        for container in self.snapshot.containers:
            may_start = container.restart_pending or container.slot in self.busy
            if not (container.is_alive or may_start) or not self._is_in_the_way(container, replica):
                continue
            yield replica.slot, _wait_hold(container.slot)
            owner = self.replicas.get(container.slot)
            if owner is None or owner.workload.run or self._are_rivals(owner, replica):
                continue
            is_staying = container.is_running and owner.slot not in self.busy
            if is_staying and self._is_prepared(owner) and self._is_due(replica, owner):
                yield owner.slot, _stop_hold(owner, replica)

    def _replica_holds(self, replica: Replica) -> Iterator[tuple[str, Blocker]]:
        for rival in self.replicas.values():
            if not self._are_rivals(rival, replica):
                continue
            if rival.slot in self.busy:  # its container may not be listed yet
                yield replica.slot, _wait_hold(rival.slot)
            if self._outranks(replica, rival) and self._is_due(replica, rival):
                yield rival.slot, _stop_hold(rival, replica)

    def _is_in_the_way(self, container: Container, replica: Replica) -> bool:
        writer = self._writer(replica)
        if container.deployment != replica.deployment or writer is None:
            return False
        if revision := self.container_revisions.get(container.id):
            return _exclude_each_other((revision, container.slot), writer)
        # The daemon has restarted during an update, and the container's revision is pruned.
        is_exclusive = _written(*writer) - _written(writer[0], container.slot)
        return bool(is_exclusive) and not self._has_run(replica)

    def _are_rivals(self, first: Replica, second: Replica) -> bool:
        if first.deployment != second.deployment:
            return False
        one = self._writer(first)
        other = self._writer(second)
        return one is not None and other is not None and _exclude_each_other(one, other)

    def _writer(self, replica: Replica) -> Writer | None:
        revision = self.revisions.get((replica.deployment, replica.version))
        return (revision, replica.slot) if revision else None

    def _outranks(self, replica: Replica, rival: Replica) -> bool:
        if parts_of(replica.slot)[:2] == parts_of(rival.slot)[:2]:
            # A surplus replica resumes only after the others have rolled back. A paused rollout
            # may keep them at the failed revision.
            return replica.version > rival.version
        return self._priority(replica) > self._priority(rival)

    def _priority(self, replica: Replica) -> tuple[bool, int]:
        revision = self.revisions[replica.deployment, replica.version]
        return not self.has_failed(revision), replica.version

    def _is_prepared(self, replica: Replica) -> bool:
        """Return whether a replica has its image, labels and secrets."""
        if any(e.code in {"label", "secret"} and e.effect == "blocks start" for e in replica.holds):
            return False
        return standby.next_missing_image(replica, self.snapshot.images, self.host) is None

    def _is_due(self, replica: Replica, rival: Replica) -> bool:
        """Return whether a replica wants to write now to a volume that ``rival`` also writes to.

        It does if it already runs, or if nothing but that volume keeps it from starting. A job does
        only while a run is due.
        """
        if replica.workload.run and replica.attempt is None:
            return False
        codes = {each.code for each in replica.holds if each.effect != "blocks update"}
        has_run = self._has_run(replica)
        if has_run or replica.version < rival.version:
            codes.discard("needs")  # if it needs its rival, they would otherwise take turns
        return not codes and (has_run or self._is_prepared(replica))

    def _has_run(self, replica: Replica) -> bool:
        spec = spec_digest(replica, self.host)
        return any(each.started_at and each.spec == spec for each in self.snapshot.containers)


def track_container_revisions(
    known: Mapping[str, Deployment],
    containers: Sequence[Container],
    replicas: Mapping[str, Replica],
    revisions: RevisionsByKey,
    host: HostSettings,
) -> dict[str, Deployment]:
    """Return the revision that each container runs, by container ID.

    That is the latest revision whose spec the container has matched. ``known`` is the previous
    result. It is needed because the device may delete a revision before its containers have
    stopped.
    """
    tracked = {}
    for container in containers:
        name = container.deployment
        revision = known.get(container.id) or revisions.get((name, container.version))
        replica = replicas.get(container.slot)
        desired = revisions.get((name, replica.version)) if replica else None
        if replica and desired and desired is not revision:
            if container.spec == spec_digest(replica, host):
                revision = desired
            elif revision is None and container.version < desired.fallback:
                revision = revisions.get((name, desired.fallback))
        if revision:
            tracked[container.id] = revision
    return tracked


def is_volume_moved(first: Writer, second: Writer) -> bool:
    """Return whether a volume has moved between two workloads, so they must not run together.

    Each argument is a (revision, replica ID), and both workloads must write to the volume. If
    either revision lets both write to it, the volume is shared rather than moved. A blue-green
    rollout is exempt.
    """
    if first[0].version == second[0].version:
        return False
    rollout = max(first[0], second[0], key=lambda each: each.version).rollout
    if rollout and rollout.strategy == "blue-green":
        return False
    shared = _written(first[0], second[1]) | _written(second[0], first[1])
    return bool((_written(*first) & _written(*second)) - shared)


def _exclude_each_other(first: Writer, second: Writer) -> bool:
    if first[0].version == second[0].version:
        return False
    (old, old_slot), (new, new_slot) = sorted((first, second), key=lambda each: each[0].version)
    if is_volume_moved(first, second):
        return True
    if not layouts.must_stop_before(old, old_slot, new, workload_of(new_slot)):
        return False
    former = workload_of(old_slot)
    # Only its own update asks a `busy` application before it stops.
    return not (old.workloads_by_name[former].busy and former in new.workloads_by_name)


def _written(revision: Deployment, slot: str) -> set[str]:
    workload = revision.workloads_by_name.get(workload_of(slot))
    return set(volumes.writable_mount_sources(workload) if workload else ())


def _wait_hold(slot: str) -> Blocker:
    return Blocker("volume", "blocks start", f"waiting for {slot} to stop")


def _stop_hold(replica: Replica, successor: Replica) -> Blocker:
    effect: HoldEffect = "blocks start" if replica.workload.run else "stops"
    reason = f"revision {successor.version} gives its volume to {successor.slot}"
    if not volumes.writable_mount_sources(successor.workload):
        reason = f"it must stop before {successor.slot} starts"
    return Blocker("volume", effect, reason)
