"""How the work of a rollout step grows with the fleet."""

import pytest

from hub.rollouts import state_machine
from hub.rollouts.models import RolloutProgress, RolloutReplica, RolloutScope
from tests.support import builders
from tests.support.call_count import count_calls


class CountedName(str):
    """A name that makes a function call whenever a set hashes it, so that this work is counted."""

    __slots__ = ()

    def __hash__(self) -> int:
        return str.__hash__(self)


@pytest.mark.parametrize("fails_again", [False, True])
def test_updating_a_failing_fleet_takes_linear_work(fails_again: bool) -> None:
    def count_work(size: int) -> int:
        slots = tuple(CountedName(f"web/web@n{each}") for each in range(size))
        units = tuple(
            RolloutReplica(slot=slot, node=f"n{number}", running=1, assigned=1, bad=fails_again)
            for number, slot in enumerate(slots)
        )
        scope = RolloutScope(deployment="web", version=2, fallback=1, units=units)
        memory = RolloutProgress(since=0.0, progress_at=0.0, failing=slots)
        return count_calls(lambda: state_machine.step(builders.rollout(), memory, scope, 1.0))

    assert count_work(200) <= 12 * count_work(20)
