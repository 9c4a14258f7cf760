from typing import Any

import pytest
from msgspec.structs import replace

from edge.rollout.shapes import Rollout, Wave
from hub.rollouts import progress
from hub.rollouts.models import (
    Delay,
    RolloutInput,
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
)
from tests.support import builders

OLD, NEW = 1, 2
LIMITS = Rollout(
    strategy="canary", waves=(Wave(nodes=("n1",)), Wave(nodes=("n2", "n3")), Wave(share=10_000))
)


def unit(number: int, **changes: Any) -> RolloutReplica:
    """Return a healthy replica of the old revision; n1 is in wave 0, n2 and n3 in wave 1."""
    wave = {1: 0, 2: 1, 3: 1}.get(number, 2)
    name = f"n{number}"
    base = RolloutReplica(slot=name, node=name, wave=wave, running=OLD, assigned=OLD, healthy=True)
    return replace(base, **changes)


def proved(number: int, **changes: Any) -> RolloutReplica:
    """Return a unit on which the new revision passed its health checks."""
    fields = {"running": NEW, "assigned": NEW, "proved": True, **changes}
    return unit(number, **fields)


def rollout_input(
    *units: RolloutReplica, control: Any = None, **memory_fields: Any
) -> RolloutInput:
    """A rollout of these units at 100 s."""
    scope = RolloutScope(deployment="web", version=NEW, fallback=OLD, units=units, control=control)
    memory = RolloutProgress(**{"since": 0.0, "progress_at": 0.0, **memory_fields})
    return RolloutInput(rollout=LIMITS, scope=scope, memory=memory, now=100.0)


def advance(*units: RolloutReplica, is_halted: bool = False, **changes: Any) -> RolloutProgress:
    return progress.advance_waves(rollout_input(*units, **changes), is_halted=is_halted)


def test_wave_starts_when_all_earlier_waves_passed() -> None:
    assert advance(unit(1), unit(2), unit(3)).wave == 0
    assert advance(proved(1), unit(2), unit(3)).wave == 1
    assert advance(proved(1), proved(2), unit(3), wave=1).wave == 1
    assert advance(proved(1), proved(2), proved(3), unit(4)).wave == 2


def test_does_not_wait_for_offline_or_excused_units() -> None:
    """As long as half of the wave's named devices have passed."""
    assert advance(proved(1), proved(2), unit(3, online=False), wave=1).wave == 2
    assert advance(proved(1), proved(2), unit(3), wave=1, failing=("n3",)).wave == 2
    away = (unit(2, online=False), unit(3, online=False))
    assert advance(proved(1), *away, wave=1).wave == 1


def test_device_with_a_failure_gives_no_proof() -> None:
    worker = unit(1, slot="other", bad=True)
    assert advance(proved(1), worker, harmless=("other",)).wave == 0


def test_paused_rollout_starts_no_wave() -> None:
    memory = advance(proved(1), unit(2), is_halted=True)
    assert (memory.wave, memory.proved, memory.progress_at) == (0, 1, 100.0)


def test_promote_starts_the_waves_up_to_the_named_one() -> None:
    for wave, opened in ((0, 0), (1, 1), (9, 2)):
        control = builders.control(target=NEW, action="promote", wave=wave)
        assert advance(unit(1), control=control).wave == opened
    control = builders.control(target=NEW, action="resume", wave=1)
    assert advance(unit(1), control=control).wave == 1


def test_rollout_is_done_when_the_last_wave_passed() -> None:
    assert advance(proved(1), proved(2), proved(3)).verdict == "done"
    assert advance(proved(1), proved(2), proved(3), unit(4)).verdict == ""
    assert advance(unit(4, online=False), wave=2).verdict == ""
    last = (proved(1), proved(2), proved(3), proved(4))
    assert advance(*last, is_halted=True).verdict == ""
    assert advance(*last, doubted={"n4": 0.0}).verdict == ""


def timed(*units: RolloutReplica, **changes: Any) -> tuple[RolloutProgress, float | None]:
    """Return the memory and the progress deadline, with all windows open."""
    inputs = rollout_input(*units, **changes)
    return progress.update_progress_deadline(inputs, {}, is_halted=False)


def test_deadline_restarts_with_each_progress() -> None:
    memory, ends_at = timed(unit(1))
    assert (memory.is_timed, ends_at) == (True, 700.0)
    assert timed(unit(1), is_timed=True, progress_at=50.0)[1] == 650.0
    assert timed(unit(1), is_timed=True, changing={"n1": 80.0})[1] == 680.0


def test_deadline_starts_after_an_offline_unit_releases_the_budget() -> None:
    gone = unit(1, slot="gone", assigned=NEW, online=False)
    changes: dict[str, Any] = {"is_timed": True, "changing": {"gone": 80.0}}
    assert timed(unit(1), gone, **changes)[1] == 80.0 + 600.0 + 600.0
    assert timed(unit(1, running=NEW), gone, **changes)[1] == 80.0 + 600.0


def test_no_deadline_for_offline_units_or_closed_windows() -> None:
    assert timed(unit(1, online=False), is_timed=True) == (
        RolloutProgress(since=0.0, progress_at=0.0),
        None,
    )
    inputs = rollout_input(unit(1), is_timed=True)
    closed = {"n1": Delay(cause="window", opens_at=900.0)}
    assert progress.update_progress_deadline(inputs, closed, is_halted=False)[1] is None
    assert progress.update_progress_deadline(inputs, {}, is_halted=True)[1] is None
    assert timed(unit(1), verdict="done")[1] is None
    assert timed()[1] is None


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "n1 on n1: waits for its turn in the rollout"),
        ({"assigned": NEW, "reason": "why"}, "n1 on n1: still at revision 1 (why)"),
        ({"assigned": NEW, "running": NEW}, "n1 on n1: healthy, but not for long enough"),
        ({"assigned": NEW, "healthy": False}, "n1 on n1: silent"),
        (
            {"running": NEW, "healthy": False, "state": "pulling", "reason": "no route"},
            "n1 on n1: pulling (no route)",
        ),
    ],
)
def test_stall_reason_describes_the_stuck_units(changes: dict[str, Any], expected: str) -> None:
    text = progress.stall_reason(rollout_input(unit(1, **changes)), {})
    assert text == f"no replica passed its health checks within 600 s: {expected}"


def test_stall_reason_names_an_empty_wave() -> None:
    assert progress.stall_reason(rollout_input(unit(4)), {}).startswith(
        "no device in wave 1 can run health checks on revision 2"
    )


def test_only_started_waves_have_offline_or_awaited_units() -> None:
    inputs = rollout_input(unit(1, online=False), unit(2, online=False), proved(3))
    assert [each.slot for each in progress.offline_pending_replicas(inputs)] == ["n1"]
    assert not progress.awaits_health_checks(inputs)
    assert progress.awaits_health_checks(rollout_input(unit(1)))


def test_rollout_is_not_done_if_its_only_device_went_offline_halfway() -> None:
    database = proved(1, online=False)
    migration = unit(1, slot="migrate", online=False, running=NEW, assigned=NEW, healthy=False)
    assert advance(database, migration, wave=2).verdict == ""
    assert advance(database, migration, proved(2), wave=2).verdict == "done"
