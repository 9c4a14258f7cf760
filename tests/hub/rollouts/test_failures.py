from typing import Any

import pytest
from msgspec.structs import replace

from hub.rollouts import failures
from hub.rollouts.failures import PREEXISTING_FAILURE_MIN_SECONDS, FailureAnalysis
from hub.rollouts.models import (
    RolloutInput,
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
)
from tests.support import builders

OLD, NEW = 1, 2
LIMITS = builders.rollout()
DEADLINE = LIMITS.progress_deadline


def unit(name: str, **changes: Any) -> RolloutReplica:
    """Return a healthy replica of the old revision."""
    base = RolloutReplica(slot=name, node=name, running=OLD, assigned=OLD, healthy=True)
    return replace(base, **changes)


def bad(name: str, **changes: Any) -> RolloutReplica:
    """Return a unit on which the new revision failed, by default healthy on the old one again."""
    return unit(name, **{"assigned": NEW, "bad": True, **changes})


def proved(name: str) -> RolloutReplica:
    """Return a unit on which the new revision passed its health checks."""
    return unit(name, running=NEW, assigned=NEW, proved=True)


def scope(*units: RolloutReplica) -> RolloutScope:
    return RolloutScope(deployment="web", version=NEW, fallback=OLD, units=units)


def analyse(memory: RolloutProgress, *units: RolloutReplica, now: float = 0.0) -> FailureAnalysis:
    inputs = RolloutInput(rollout=LIMITS, scope=scope(*units), memory=memory, now=now)
    return failures.analyse_failures(inputs)


def first_memory(*units: RolloutReplica) -> RolloutProgress:
    return failures.initial_progress(scope(*units), 0.0)


def blamed(analysis: FailureAnalysis) -> list[str]:
    """Return the slots whose failure counts."""
    return [each.slot for each in analysis.blamed]


FAILING = unit("n1", healthy=False, is_failing=True)


def test_initial_memory_records_failing_and_unseen_slots() -> None:
    starting = unit("n2", healthy=False)
    away, new = (unit("n3", online=False), unit("n4", running=0, assigned=0, healthy=False))
    memory = first_memory(FAILING, starting, away, new, unit("n5"))
    assert (memory.failing, memory.unseen) == (("n1",), ("n2", "n3"))


def test_failure_of_a_previously_healthy_unit_counts() -> None:
    assert blamed(analyse(first_memory(unit("n1")), bad("n1", healthy=False))) == ["n1"]


def test_failure_of_a_previously_failing_unit_does_not_count() -> None:
    """Unless it was healthy in between."""
    memory = first_memory(FAILING)
    assert blamed(analyse(memory, bad("n1"))) == []
    healed = analyse(memory, unit("n1")).memory
    assert blamed(analyse(healed, bad("n1"))) == ["n1"]


def test_unit_that_returns_failing_counts_as_failing_before() -> None:
    memory = first_memory(unit("n1", online=False))
    memory = analyse(memory, FAILING).memory
    assert (memory.failing, memory.unseen) == (("n1",), ())


def test_failure_of_an_unseen_unit_counts_once_it_is_healthy_after_rollback() -> None:
    memory = first_memory(unit("n1", online=False))
    first = analyse(memory, bad("n1", healthy=False), now=5.0)
    assert (blamed(first), first.memory.doubted) == ([], {"n1": 5.0})
    assert blamed(analyse(first.memory, bad("n1"), now=9.0)) == ["n1"]


@pytest.mark.parametrize(
    ("changes", "after"), [({"is_failing": True}, PREEXISTING_FAILURE_MIN_SECONDS), ({}, DEADLINE)]
)
def test_unseen_unit_that_also_fails_the_old_revision_is_excused(
    changes: dict[str, Any], after: float
) -> None:
    memory = first_memory(unit("n1", online=False))
    unhealthy = bad("n1", healthy=False, **changes)
    memory = analyse(memory, unhealthy).memory
    memory = analyse(memory, unhealthy, now=after - 1).memory
    assert memory.failing == ()
    memory = analyse(memory, unhealthy, now=after).memory
    assert (memory.failing, memory.doubted) == (("n1",), {})


def test_unit_that_does_not_roll_back_is_blamed_at_the_deadline() -> None:
    memory = first_memory(unit("n1", online=False))
    stuck = bad("n1", running=NEW, healthy=False)
    memory = analyse(memory, stuck).memory
    assert blamed(analyse(memory, stuck, now=DEADLINE)) == ["n1"]


def test_failure_after_the_rollout_is_done_does_not_count() -> None:
    memory = RolloutProgress(since=0.0, progress_at=0.0, verdict="done")
    analysis = analyse(memory, bad("n1"), proved("n2"))
    assert (blamed(analysis), analysis.memory.harmless) == ([], ("n1",))
    assert analyse(analysis.memory, unit("n1")).memory.harmless == ()


def test_rollback_is_detected_without_memory() -> None:
    """Only a rollback assigns the old revision to a failed slot."""
    marked = bad("n1", assigned=OLD)
    memory = first_memory(marked, proved("n2"))
    assert blamed(analyse(memory, marked, proved("n2"))) == ["n1"]


def test_finished_rollout_is_detected_without_memory() -> None:
    late = (bad("n1"), proved("n2"))
    assert blamed(analyse(first_memory(*late), *late)) == []
    early = (bad("n1"), proved("n2"), unit("n3"))
    assert blamed(analyse(first_memory(*early), *early)) == ["n1"]


def test_forgets_slots_that_no_longer_exist() -> None:
    memory = RolloutProgress(
        since=0.0,
        progress_at=0.0,
        failing=("n1",),
        unseen=("n1",),
        harmless=("n1",),
        new=("n1", "n2"),
        doubted={"n1": 0.0},
    )
    left = analyse(memory, unit("n2", healthy=False)).memory
    assert left == RolloutProgress(since=0.0, progress_at=0.0, new=("n2",))


def test_a_replica_is_no_longer_new_once_it_has_served_the_old_revision() -> None:
    memory = RolloutProgress(since=0.0, progress_at=0.0, new=("n1",))
    assert analyse(memory, unit("n1")).memory.new == ()
