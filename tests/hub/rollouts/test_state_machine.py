from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from edge.documents import Control
from edge.rollout.shapes import Limit, Rollout, Wave, Window
from hub.rollouts import state_machine
from hub.rollouts.models import (
    RolloutProgress,
    RolloutReplica,
    RolloutStep,
)
from tests.hub.rollouts.units import NEW, OLD, failed, fleet, given, proved, unit
from tests.support import builders

CANARY = Rollout(
    strategy="canary",
    waves=(Wave(nodes=("n1",)), Wave(share=10_000)),
    max_unavailable=Limit(count=2),
)
LATER = CANARY.progress_deadline


def control_of(action: str, version: int = 1, **changes: Any) -> Control:
    return builders.control("web", version, target=NEW, action=action, **changes)


def newest(result: RolloutStep) -> set[str]:
    """Return the devices that get the new revision."""
    return {slot[8:] for slot, version in result.versions.items() if version == NEW}


def after(*units: RolloutReplica, limits: Rollout = CANARY) -> RolloutProgress:
    """Return the memory after the first step."""
    return state_machine.step(limits, None, fleet(*units), 0.0).memory


ALL = (unit("n1"), unit("n2"), unit("n3"))
STARTED = after(*ALL)


def test_canary_is_updated_first_and_alone() -> None:
    result = state_machine.step(CANARY, None, fleet(*ALL), 0.0)
    assert (newest(result), result.memory.phase, result.memory.wave) == ({"n1"}, "rolling", 0)
    assert result.versions["web/web@n2"] == OLD


def test_next_wave_starts_when_the_canary_passed_its_health_checks() -> None:
    trying = fleet(given("n1"), *ALL[1:])
    assert newest(state_machine.step(CANARY, STARTED, trying, 5.0)) == {"n1"}
    result = state_machine.step(CANARY, STARTED, fleet(proved("n1"), *ALL[1:]), 20.0)
    assert (newest(result), result.memory.wave) == ({"n1", "n2", "n3"}, 1)


def test_rollout_is_done_when_all_online_units_passed() -> None:
    units = (proved("n1"), proved("n2"), unit("n3", online=False))
    result = state_machine.step(CANARY, STARTED, fleet(*units), 20.0)
    assert (result.memory.phase, newest(result)) == ("done", {"n1", "n2"})
    back = fleet(proved("n1"), proved("n2"), unit("n3"))
    later = state_machine.step(CANARY, result.memory, back, 9_999.0)
    assert (later.memory.phase, newest(later)) == ("done", {"n1", "n2", "n3"})


def test_device_that_keeps_the_failed_revision_is_not_reported_as_rolled_back() -> None:
    done = state_machine.step(CANARY, STARTED, fleet(proved("n1"), proved("n2")), 20.0)
    units = (proved("n1"), failed("n2"), failed("n3", running=NEW, healthy=False))
    result = state_machine.step(CANARY, done.memory, fleet(*units), 9_999.0)
    assert result.memory.reason.endswith("not rolled back on n3")


def test_late_failure_rolls_back_only_that_device() -> None:
    done = state_machine.step(CANARY, STARTED, fleet(proved("n1"), proved("n2")), 20.0)
    units = (proved("n1"), proved("n2"), failed("n3"))
    result = state_machine.step(CANARY, done.memory, fleet(*units), 9_999.0)
    assert result.memory.phase == "done"
    assert result.memory.reason == "revision 2 failed on n3 and was rolled back only there"
    lost = state_machine.step(CANARY, None, fleet(*units), 9_999.0)
    assert lost.memory.phase == "done"


def test_failure_starts_a_rollback_within_the_budget() -> None:
    units = (proved("n1"), given("n2"), failed("n3"))
    limits = msgspec.structs.replace(CANARY, max_unavailable=Limit(count=1))
    before = after(*units[:2], unit("n3", assigned=NEW), limits=limits)
    result = state_machine.step(limits, before, fleet(*units), 30.0)
    assert result.memory.phase == "going-back"
    assert result.memory.reason == ("web/web@n3 failed at revision 2 on n3: it exits")
    assert newest(result) == {"n2"}


def test_rollback_ends_as_failed_and_cannot_be_resumed() -> None:
    begun = fleet(failed("n1"), given("n2"), *ALL[2:])
    memory = state_machine.step(CANARY, STARTED, begun, 9.0).memory
    assert memory.phase == "going-back"
    back = fleet(failed("n1", assigned=OLD), *ALL[1:])
    result = state_machine.step(CANARY, memory, back, 12.0)
    assert (result.memory.phase, newest(result)) == ("failed", set())
    again = replace(back, control=control_of("resume"))
    assert newest(state_machine.step(CANARY, result.memory, again, 20.0)) == set()
    assert newest(state_machine.step(CANARY, None, again, 20.0)) == set()


def test_does_not_wait_for_a_unit_that_already_rolled_back() -> None:
    result = state_machine.step(CANARY, STARTED, fleet(failed("n1"), *ALL[1:]), 9.0)
    assert (result.memory.phase, newest(result)) == ("failed", set())


def test_on_failure_pause_does_not_roll_back() -> None:
    limits = msgspec.structs.replace(CANARY, on_failure="pause")
    units = (failed("n1"), *ALL[1:])
    result = state_machine.step(limits, STARTED, fleet(*units), 9.0)
    assert (result.memory.phase, newest(result)) == ("paused", {"n1"})
    resumed = fleet(*units, control=control_of("promote", wave=1))
    result = state_machine.step(limits, result.memory, resumed, 10.0)
    assert (result.memory.phase, newest(result)) == ("rolling", {"n1", "n2", "n3"})


def test_previously_failing_unit_neither_fails_nor_blocks_the_rollout() -> None:
    unhealthy = unit("n2", healthy=False, is_failing=True, state="backing-off")
    memory = after(ALL[0], unhealthy, ALL[2])
    assert memory.failing == ("web/web@n2",)
    opened = fleet(proved("n1"), unhealthy, ALL[2])
    assert newest(state_machine.step(CANARY, memory, opened, 20.0)) == {"n1", "n2", "n3"}
    units = (proved("n1"), failed("n2", healthy=False), proved("n3"))
    assert state_machine.step(CANARY, memory, fleet(*units), 40.0).memory.phase == "done"


def test_pauses_at_the_progress_deadline() -> None:
    pulling = given("n1", healthy=False, state="pulling", reason="no route")
    units = (pulling, *ALL[1:])
    memory = state_machine.step(CANARY, STARTED, fleet(*units), 1.0).memory
    result = state_machine.step(CANARY, memory, fleet(*units), 2.0)
    assert result.deadline == LATER
    result = state_machine.step(CANARY, result.memory, fleet(*units), LATER)
    assert (result.memory.phase, newest(result)) == ("paused", {"n1"})
    assert result.memory.reason == (
        "no replica passed its health checks within 600 s: web/web@n1 on n1: pulling (no route)"
    )


def test_timers_restart_after_the_hub_was_down() -> None:
    units = (given("n1", healthy=False), *ALL[1:])
    slot, back = units[0].slot, 9 * LATER
    memory = msgspec.structs.replace(STARTED, is_rested=True, changing={slot: 1.0})
    unknown = fleet(*units, presence_known_at=back + 60.0)
    result = state_machine.step(CANARY, memory, unknown, back)
    assert (result.memory.is_rested, result.deadline) == (True, None)
    assert result.wake_at == back + 60.0
    result = state_machine.step(CANARY, result.memory, unknown, back + 60.0)
    assert (result.memory.is_rested, result.deadline) == (False, back + 60.0 + LATER)
    assert result.memory.changing == {slot: back + 60.0}


def test_undecided_failures_restart_their_timer_after_the_hub_was_down() -> None:
    units = (unit("n1", bad=True, assigned=NEW, healthy=False), *ALL[1:])
    doubted = {units[0].slot: 1.0}
    memory = msgspec.structs.replace(
        STARTED, is_rested=True, unseen=(units[0].slot,), doubted=doubted
    )
    result = state_machine.step(CANARY, memory, fleet(*units), 9 * LATER)
    assert result.memory.doubted == {units[0].slot: 9 * LATER}


def test_only_a_new_resume_restarts_the_deadline() -> None:
    units = (given("n1", healthy=False), *ALL[1:])
    paused = state_machine.step(CANARY, STARTED, fleet(*units), 0.0).memory
    paused = state_machine.step(CANARY, paused, fleet(*units), LATER).memory
    result = state_machine.step(
        CANARY, paused, fleet(*units, control=control_of("resume")), LATER + 5
    )
    assert (result.memory.phase, result.deadline) == ("rolling", 2 * LATER + 5)
    again = state_machine.step(
        CANARY, result.memory, fleet(*units, control=control_of("resume")), 2 * LATER + 5
    )
    assert again.memory.phase == "paused"


def test_pause_holds_updates_until_resumed() -> None:
    held = fleet(*ALL, control=control_of("pause"))
    result = state_machine.step(CANARY, None, held, 0.0)
    assert (result.memory.phase, newest(result)) == ("paused", set())
    assert result.memory.reason == "the operator paused it"
    resumed = fleet(*ALL, control=control_of("resume", 2))
    assert newest(state_machine.step(CANARY, result.memory, resumed, 9.0)) == {"n1"}


def test_promote_starts_the_named_wave() -> None:
    used_up = fleet(*ALL, control=control_of("promote"))
    assert newest(state_machine.step(CANARY, STARTED, used_up, 1.0)) == {"n1"}
    promoted = fleet(*ALL, control=control_of("promote", wave=1))
    result = state_machine.step(CANARY, STARTED, promoted, 1.0)
    assert (result.memory.wave, newest(result)) == (1, {"n1", "n2"})


def test_abort_rolls_back_despite_a_later_resume() -> None:
    units = (given("n1"), given("n2", online=False), unit("n3", assigned=NEW))
    stopped = fleet(*units, control=control_of("resume", 2), is_aborted=True)
    result = state_machine.step(CANARY, STARTED, stopped, 1.0)
    assert (result.memory.phase, newest(result)) == ("going-back", {"n2"})
    home = fleet(*ALL, control=control_of("resume", 2), is_aborted=True)
    assert state_machine.step(CANARY, result.memory, home, 9.0).memory.phase == "aborted"


def test_waits_for_an_offline_canary_without_a_deadline() -> None:
    units = (unit("n1", online=False), *ALL[1:])
    result = state_machine.step(CANARY, None, fleet(*units), 0.0)
    assert (newest(result), result.deadline) == (set(), None)
    assert result.memory.reason == "waiting for n1: offline"


def test_pause_at_an_empty_wave_ends_when_the_wave_has_a_replica() -> None:
    memory = state_machine.step(CANARY, after(*ALL[1:]), fleet(*ALL[1:]), LATER).memory
    assert memory.paused
    assert not state_machine.step(CANARY, memory, fleet(*ALL), LATER + 1).memory.paused


def test_empty_first_wave_pauses_the_rollout() -> None:
    memory = after(*ALL[1:])
    result = state_machine.step(CANARY, memory, fleet(*ALL[1:]), LATER)
    assert result.memory.reason.startswith("no device in wave 1 can run health checks")


def test_only_new_slots_start_outside_the_window() -> None:
    window = Window(opens="0 3 * * *", lasts=3600.0)
    limits = msgspec.structs.replace(CANARY, window=window)
    new = unit("n1", slot="web/new@n1", running=0, assigned=0)
    result = state_machine.step(limits, None, fleet(unit("n1"), new), 0.0)
    assert {s: v for s, v in result.versions.items() if v == NEW} == {"web/new@n1": NEW}
    closed = state_machine.step(limits, None, fleet(*ALL), 0.0)
    assert (closed.memory.phase, closed.deadline) == ("waiting", 3 * 3600.0)
    assert closed.wake_at == 3 * 3600.0
    opened = state_machine.step(limits, closed.memory, fleet(*ALL), 3 * 3600.0)
    assert newest(opened) == {"n1"}


def test_malformed_window_stays_closed() -> None:
    window = Window(opens="never", lasts=60.0)
    limits = msgspec.structs.replace(CANARY, window=window)
    assert state_machine.step(limits, None, fleet(*ALL), 0.0).memory.phase == "waiting"


@pytest.mark.parametrize(
    ("changes", "version"),
    [
        ({}, OLD),
        ({"running": 0, "assigned": 0}, OLD),
        ({"running": 7, "assigned": OLD}, OLD),
        ({"running": 7, "assigned": 7}, 7),
        ({"running": 0, "assigned": 7}, 7),
        ({"running": 0, "assigned": 0, "can_roll_back": False}, 0),
        ({"running": NEW, "assigned": OLD}, NEW),
    ],
)
def test_unit_in_a_later_wave_keeps_its_revision(changes: dict[str, Any], version: int) -> None:
    units = fleet(unit("n1"), unit("n2", **changes))
    result = state_machine.step(CANARY, None, units, 0.0)
    assert result.versions["web/web@n2"] == version


def test_rollback_removes_a_slot_that_the_previous_revision_lacks() -> None:
    extra = given("n2", can_roll_back=False)
    stopped = fleet(given("n1"), extra, is_aborted=True)
    assert state_machine.step(CANARY, STARTED, stopped, 1.0).versions["web/web@n2"] == 0


def test_waits_while_there_are_no_units() -> None:
    result = state_machine.step(CANARY, None, fleet(), 0.0)
    assert (result.memory.phase, result.deadline) == ("rolling", None)
    assert result.memory.reason == "no device runs this deployment yet"


def test_step_is_idempotent() -> None:
    first = state_machine.step(CANARY, None, fleet(*ALL), 0.0)
    taken = fleet(unit("n1", assigned=NEW), *ALL[1:])
    second = state_machine.step(CANARY, first.memory, taken, 1.0)
    third = state_machine.step(CANARY, second.memory, taken, 2.0)
    assert (second.memory, second.versions) == (third.memory, third.versions)
