"""Blue-green rollouts: both revisions run until the operator promotes."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.documents import Control
from edge.rollout.shapes import Limit, Rollout, Wave
from hub.rollouts import state_machine
from hub.rollouts.models import (
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
    RolloutStep,
)
from tests.hub.rollouts.units import NEW, OLD, failed, fleet, proved, unit
from tests.hub.rollouts.units import given as has
from tests.support import builders

BLUE_GREEN = Rollout(
    strategy="blue-green", waves=(Wave(share=10_000),), max_unavailable=Limit(share=10_000)
)
NAMES = ("n1", "n2", "n3")
LATER = 10 * BLUE_GREEN.progress_deadline


def step(
    scope: RolloutScope, memory: RolloutProgress | None = None, now: float = 0.0
) -> RolloutStep:
    """Step a blue-green rollout, which has a single wave."""
    units = tuple(replace(each, wave=0) for each in scope.units)
    return state_machine.step(BLUE_GREEN, memory, replace(scope, units=units), now)


def with_control(scope: RolloutScope, action: str, version: int = 1) -> RolloutScope:
    control = builders.control(version=version, target=NEW, action=action)
    return replace(scope, control=control, is_aborted=action == "abort")


def ready(
    memory: RolloutProgress | None = None,
) -> tuple[RolloutScope, RolloutStep]:
    """Return a scope in which all units passed their health checks, and its step."""
    scope = fleet(*(proved(name) for name in NAMES))
    return scope, step(scope, memory)


def test_all_units_get_the_new_revision_at_once() -> None:
    result = step(fleet(*(unit(name) for name in NAMES)))
    assert set(result.versions.values()) == {NEW}
    assert result.memory.phase == "rolling"


def test_healthy_new_replicas_wait_for_promote_without_a_deadline() -> None:
    scope, result = ready()
    assert result.memory.phase == "promotable"
    assert result.memory.reason == "revision 2 runs beside revision 1"
    assert (result.deadline, result.memory.verdict) == (None, "")
    later = step(scope, result.memory, LATER)
    assert later.memory.phase == "promotable"
    assert set(later.versions.values()) == {NEW}


def test_offline_device_is_named_and_updated_when_it_returns() -> None:
    away = fleet(proved("n1"), proved("n2"), unit("n3", online=False))
    result = step(away)
    assert result.memory.phase == "promotable"
    assert result.memory.reason.endswith("; offline: n3")
    back = fleet(proved("n1"), proved("n2"), unit("n3"))
    again = step(back, result.memory, LATER)
    assert (again.memory.phase, again.versions["web/web@n3"]) == ("rolling", NEW)


def test_only_promote_completes_the_rollout() -> None:
    scope, result = ready()
    assert step(with_control(scope, "promote"), result.memory).memory.phase == "done"
    assert step(with_control(scope, "promote")).memory.phase == "done"
    assert step(with_control(scope, "resume"), result.memory).memory.phase == "promotable"


def test_early_promote_waits_for_health_checks() -> None:
    scope = with_control(fleet(proved("n1"), has("n2")), "promote")
    result = step(scope)
    assert result.memory.phase == "rolling"
    done = step(with_control(fleet(proved("n1"), proved("n2")), "promote"), result.memory)
    assert done.memory.phase == "done"


def test_failure_rolls_back_all_units() -> None:
    before = step(fleet(*(unit(name) for name in NAMES)))
    result = step(fleet(proved("n1"), has("n2"), failed("n3")), before.memory)
    assert (result.memory.phase, result.memory.verdict) == ("going-back", "failed")
    assert set(result.versions.values()) == {OLD}


def test_abort_rolls_back_before_and_after_promote() -> None:
    scope, result = ready()
    assert step(with_control(scope, "abort"), result.memory).memory.verdict == "aborted"
    done = step(with_control(scope, "promote"), result.memory)
    taken = step(with_control(scope, "abort", 2), done.memory)
    assert taken.memory.verdict == "aborted"
    assert set(taken.versions.values()) == {OLD}


def test_resume_returns_to_promotable() -> None:
    scope, result = ready()
    paused = step(with_control(scope, "pause"), result.memory)
    assert paused.memory.phase == "paused"
    again = step(with_control(scope, "resume", 2), paused.memory)
    assert again.memory.phase == "promotable"


@given(
    kinds=st.lists(st.sampled_from(["open", "proved", "away"]), min_size=1, max_size=6),
    action=st.none() | st.sampled_from(("pause", "resume", "promote")),
)
def test_never_done_without_a_promote(kinds, action) -> None:
    units: list[RolloutReplica] = []
    for number, kind in enumerate(kinds, start=1):
        name = f"n{number}"
        makes = {"open": has(name), "proved": proved(name)}
        units.append(makes.get(kind, unit(name, online=False)))
    scope = fleet(*units)
    control: Control | None = None
    if action:
        control = builders.control(target=NEW, action=action)
    result = step(replace(scope, control=control))
    is_up = "proved" in kinds and "open" not in kinds
    assert (result.memory.phase == "done") == (action == "promote" and is_up)
    assert (result.memory.phase == "promotable") == (is_up and action not in {"promote", "pause"})
