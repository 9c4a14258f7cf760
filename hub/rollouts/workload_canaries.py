"""Makes each workload pass on one device first, even if no earlier wave runs that workload.

Adding that device to the first wave would not be enough. Reports from half of a wave's devices open
the next wave, whichever workloads they run. A change of placeholder values also gets its own
canary, among the devices that the new values apply to.

The default rollout has a single wave, so these are its only canaries.
"""

from collections.abc import Iterable

from edge.names import workload_of
from hub.rollouts.models import RolloutInput, RolloutReplica


class WorkloadCanaries:
    """Tracks which device is the canary of each workload that is not yet proven healthy."""

    def __init__(self, inputs: RolloutInput) -> None:
        scope = inputs.scope
        self._canaries: dict[tuple[str, bool, bool], str] = {}
        self._passed = {_variant(e) for e in scope.units if e.proved and not e.is_canary_exempt}
        self._ignored = inputs.memory.ignored_replica_ids | scope.blocked_replica_ids
        self._ignored |= scope.delayed_replica_ids
        self._is_over = bool(inputs.memory.verdict)
        promoted = scope.control.wave if scope.control else 0
        tests_first_wave = scope.has_spare_canary or scope.is_default
        self._first_wave = 0 if tests_first_wave and not promoted else promoted + 1
        if promoted and scope.control and scope.control.action != "promote":
            # Commands after a promotion repeat its wave. If the earlier waves lack one of the
            # changes, that wave needs a canary too.
            earlier = {_variant(unit) for unit in scope.units if unit.wave < promoted}
            if any(_variant(unit) not in earlier for unit in scope.units):
                self._first_wave = promoted
        self._is_default = scope.is_default
        self.add(filter(scope.has_new_revision, scope.units))

    def add(self, updated: Iterable[RolloutReplica]) -> None:
        """Record that the ``updated`` replicas get the new revision.

        For a workload that has not passed anywhere yet, the device of the first replica that can
        test it becomes its canary.
        """
        for unit in updated:
            is_excused = unit.bad or unit.is_untestable or unit.slot in self._ignored
            is_excused |= unit.is_canary_exempt or unit.is_unaffected
            is_excused |= self._is_default and unit.is_outside_hours
            if unit.online and not is_excused and _variant(unit) not in self._passed:
                self._canaries.setdefault(_variant(unit), unit.node)

    def must_wait(self, unit: RolloutReplica) -> bool:
        """Return whether another device is still testing a replica's workload.

        In a default rollout, a workload that has passed also waits for the other workloads' tests.
        """
        if self._is_over or unit.is_unaffected or unit.wave < self._first_wave:
            return False
        if self._is_default and self._canaries and _variant(unit) in self._passed:
            return unit.node not in self._canaries.values()
        return self._canaries.get(_variant(unit), unit.node) != unit.node


def _variant(unit: RolloutReplica) -> tuple[str, bool, bool]:
    return workload_of(unit.slot), unit.has_new_values, unit.is_unchanged
