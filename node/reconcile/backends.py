"""Chooses the container of each replica that a service's load balancer sends connections to.

Only the container of the desired revision is probed. An outgoing one keeps its last result.
"""

from collections.abc import Iterable, Mapping

from node.containers.replica import Container, HealthVerdict, Replica

Readiness = Mapping[str, bool]
"""Process key → whether it can serve. A process that this daemon has never checked is missing."""


def is_ready(verdict: HealthVerdict | None, *, is_healthy: bool, was_ready: bool) -> bool:
    """Return whether a replica's current container can serve.

    Its checks begin again in a rollback, and after an edit of the check. It serves meanwhile.
    """
    return is_healthy or (was_ready and verdict in {None, "starting"})


def select_backend(
    replica: Replica | None,
    current: Container | None,
    containers: Iterable[Container],
    readiness: Readiness,
) -> Container | None:
    """Return the container that gets new connections; ``replica`` is None during a removal."""
    running = sorted((e for e in containers if e.is_running), key=lambda e: (e.version, e.name))
    ready = [each for each in running if readiness.get(each.process_key)]
    if ready:
        return current if current in ready else ready[-1]
    if replica is None:
        return next(iter(running), None)
    # A container of a higher revision is being rolled back.
    candidates = [each for each in running if each.version <= replica.version or each is current]
    if replica.workload.health is not None:
        candidates = [each for each in candidates if each.process_key not in readiness]
    return next(iter(candidates), None)
