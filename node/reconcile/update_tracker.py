"""Detects when a service starts to run another revision, for the update marks in charts."""

from collections.abc import Iterable, Sequence

from msgspec import Struct, field

from edge.model import ReplicaStatus, Workload
from node.containers.replica import Container, Replica


class _Running(Struct, frozen=True, kw_only=True):
    revision: int
    containers: frozenset[str]
    workload: Workload | None = None
    """None until the replica has been seen running, as after a restart of the daemon."""


class Update(Struct, frozen=True, kw_only=True):
    """A replica's change from one revision to another, which is lower after a rollback."""

    slot: str
    before: int
    after: int


class UpdateTracker(Struct):
    """Remembers the revision that each service last ran, to detect its updates.

    A new revision counts as an update only if it replaces the container or reloads its files.
    """

    _last: dict[str, _Running] = field(default_factory=dict)

    def find_updates(
        self,
        replicas: Iterable[Replica],
        statuses: Iterable[ReplicaStatus],
        containers: Sequence[Container],
    ) -> list[Update]:
        """Record the result of a reconcile pass, and return the updates since the last one."""
        services = {str(each.slot): each for each in replicas if each.workload.run is None}
        self._last = {slot: each for slot, each in self._last.items() if slot in services}
        for container in sorted(containers, key=lambda each: (not each.is_running, each.version)):
            if container.slot in services and container.slot not in self._last:
                ids = frozenset({container.id})
                self._last[container.slot] = _Running(revision=container.version, containers=ids)
        updates = []
        for status in statuses:
            before = self._last.get(status.slot)
            running = frozenset(e.id for e in containers if e.slot == status.slot and e.is_running)
            has_started = status.state in {"starting", "running"} and not status.old_running
            if before is None or not (running and has_started):
                continue
            replica = services[status.slot]
            revision = replica.held_at or replica.version
            after = _Running(revision=revision, containers=running, workload=replica.workload)
            self._last[status.slot] = after
            if before.revision != revision and _has_changed(before, after):
                updates.append(Update(slot=status.slot, before=before.revision, after=revision))
        return updates


def _has_changed(before: _Running, after: _Running) -> bool:
    """Return whether the replica has another container, or has reloaded changed files."""
    if before.containers != after.containers:
        return True
    old = before.workload
    new = after.workload
    return bool(old and new and (old.files, old.mounts) != (new.files, new.mounts))
