"""Gives a canary to each workload that the devices of the earlier waves do not run.

Adding devices to the signed first wave would not do: the reports of half of them open the next
wave, whichever workloads they run.
"""

from collections.abc import Iterable

from edge.names import workload_of
from hub.rollouts.models import RolloutInput, RolloutReplica


class WorkloadCanaries:
    """The device that tests each workload which has passed nowhere, during one decision."""

    def __init__(self, inputs: RolloutInput) -> None:
        scope = inputs.scope
        self._canaries: dict[str, str] = {}
        self._passed = {workload_of(unit.slot) for unit in scope.units if unit.proved}
        self._ignored = inputs.memory.ignored_replica_ids | scope.blocked_replica_ids
        self._is_over = bool(inputs.memory.verdict)
        promoted = scope.control.wave if scope.control else 0
        self._first_wave = 0 if scope.has_spare_canary and not promoted else promoted + 1
        self.add(filter(scope.has_new_revision, scope.units))

    def add(self, updated: Iterable[RolloutReplica]) -> None:
        """Record that these replicas have or get the new revision."""
        for unit in updated:
            is_excused = unit.bad or unit.is_untestable or unit.slot in self._ignored
            if unit.online and not is_excused and workload_of(unit.slot) not in self._passed:
                self._canaries.setdefault(workload_of(unit.slot), unit.node)

    def must_wait(self, unit: RolloutReplica) -> bool:
        """Return whether another device is still testing a replica's workload."""
        if self._is_over or unit.wave < self._first_wave:
            return False
        return self._canaries.get(workload_of(unit.slot), unit.node) != unit.node
