from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from edge.rollout.shapes import Limit, Rollout, Wave, Window
from hub.rollouts import budget
from hub.rollouts.budget import UpdateSelection
from hub.rollouts.delays import WindowTimes
from hub.rollouts.models import (
    RolloutInput,
    RolloutProgress,
    RolloutReplica,
    RolloutScope,
)

LIMITS = Rollout(strategy="rolling", waves=(Wave(share=10_000),), max_unavailable=Limit(count=2))
OLD, NEW = 1, 2


def unit(name: str, **changes: Any) -> RolloutReplica:
    """Return a healthy replica of the old revision."""
    base = RolloutReplica(
        slot=name, node=name, site="home", running=OLD, assigned=OLD, healthy=True
    )
    return replace(base, **changes)


def updating(name: str, **changes: Any) -> RolloutReplica:
    """Return a unit that runs the new revision but has not passed its health checks."""
    return unit(name, **{"running": NEW, "assigned": NEW, **changes})


def rollout_input(
    *units: RolloutReplica, limits: Rollout = LIMITS, **memory_fields: Any
) -> RolloutInput:
    """A rollout of these units at 100 s."""
    scope = RolloutScope(deployment="web", version=NEW, fallback=OLD, units=units)
    memory = RolloutProgress(since=0.0, progress_at=0.0, **memory_fields)
    return RolloutInput(rollout=limits, scope=scope, memory=memory, now=100.0)


def forward(*units: RolloutReplica, **changes: Any) -> UpdateSelection:
    """Select updates among the online units that lack the new revision."""
    inputs = rollout_input(*units, **changes)
    return budget.select_replicas_to_update(
        inputs, [u for u in units if u.online and not inputs.scope.has_new_revision(u)]
    )


def back(*units: RolloutReplica, **changes: Any) -> UpdateSelection:
    """Select rollbacks among the online units."""
    inputs = rollout_input(*units, verdict="failed", **changes)
    return budget.select_replicas_to_roll_back(
        inputs, [u for u in units if u.online and u.assigned != OLD]
    )


def test_updates_as_many_units_as_max_unavailable_allows() -> None:
    waiting = [unit(name) for name in ("n1", "n2", "n3")]
    assert len(forward(*waiting).starting) == 2
    assert len(forward(updating("n0"), *waiting).starting) == 1
    assert len(forward(updating("n0", proved=True), *waiting).starting) == 2


def test_dependencies_are_updated_first() -> None:
    """Otherwise they and their dependants would wait for each other."""
    waiting = [unit("a", node="n1", needs=("b",)), unit("b", node="n1"), unit("c", node="n1")]
    assert forward(*waiting).starting == {"b", "c"}


@pytest.mark.parametrize("group_by", [LIMITS.group_by, "site"])
def test_updating_replica_does_not_block_its_outdated_dependency(group_by) -> None:
    limits = replace(LIMITS, max_unavailable=Limit(count=1), group_by=group_by)
    stalled = updating("a", node="n1", needs=("b",), healthy=False)
    assert forward(stalled, unit("b", node="n1"), unit("c"), limits=limits).starting == {"b"}


def test_updating_replica_leaves_the_sites_turn_to_a_dependency_on_another_device() -> None:
    db = unit("db")
    stalled = unit("web", assigned=NEW, needs=("db",))
    inputs = rollout_input(stalled, db, limits=replace(LIMITS, group_by="site"))
    inputs = replace(inputs, scope=replace(inputs.scope, has_site_needs=True))
    assert budget.select_replicas_to_update(inputs, [db]).starting == {"db"}


def test_all_at_once_ignores_the_budget() -> None:
    limits = msgspec.structs.replace(LIMITS, strategy="all-at-once")
    waiting = [unit(name) for name in ("n1", "n2", "n3")]
    assert len(forward(*waiting, limits=limits).starting) == 3


def test_zero_budget_updates_one_unit_at_a_time() -> None:
    """The device starts the new replica beside the old one."""
    limits = msgspec.structs.replace(LIMITS, max_unavailable=Limit())
    decision = forward(unit("n1"), unit("n2"), limits=limits)
    assert (len(decision.starting), decision.allowed) == (1, 0)


def test_unhealthy_unit_uses_budget_and_updates_for_free() -> None:
    unhealthy = unit("n9", healthy=False)
    decision = forward(unhealthy, unit("n1"), unit("n2"))
    assert ("n9" in decision.starting, len(decision.starting), decision.unavailable) == (True, 2, 1)


def test_unhealthy_unit_never_seen_healthy_uses_budget() -> None:
    unhealthy = unit("n9", healthy=False)
    waiting = (unit("n1"), unit("n2"), unit("n3"))
    inputs = rollout_input(unhealthy, *waiting, unseen=("n9",))
    assert len(budget.select_replicas_to_update(inputs, waiting).starting) == 1
    away = rollout_input(replace(unhealthy, online=False), *waiting, unseen=("n9",))
    assert len(budget.select_replicas_to_update(away, waiting).starting) == 2


def test_unhealthy_units_beyond_the_budget_are_all_updated() -> None:
    """The new revision may be what fixes them."""
    unhealthy = [unit(f"n{n}", healthy=False) for n in range(3)]
    decision = forward(*unhealthy, unit("n8"), unseen=("n0", "n1", "n2"))
    assert decision.starting == {"n0", "n1", "n2"}


@pytest.mark.parametrize("why", ["failing", "harmless", "new"])
def test_failing_harmless_and_new_units_use_no_budget(why: str) -> None:
    unhealthy = unit("n9", healthy=False)
    waiting = (unit("n1"), unit("n2"), unit("n3"))
    inputs = rollout_input(unhealthy, *waiting, **{why: ("n9",)})
    assert len(budget.select_replicas_to_update(inputs, waiting).starting) == 2


def test_new_slots_start_at_once() -> None:
    new = [unit(f"n{n}", running=0, assigned=0, healthy=False) for n in range(5)]
    assert len(forward(*new).starting) == 5


def test_offline_updating_unit_uses_budget_until_the_deadline() -> None:
    gone = unit("n9", assigned=NEW, online=False)
    waiting = (unit("n1"), unit("n2"))
    decision = forward(gone, *waiting, changing={"n9": 90.0})
    assert (len(decision.starting), decision.withdrawn) == (1, frozenset())
    assert decision.wake_at == 690.0
    decision = forward(gone, *waiting, changing={"n9": -500.0})
    assert (len(decision.starting), decision.withdrawn) == (2, frozenset({"n9"}))
    assert "n9" not in decision.changing


def test_stuck_unit_stops_using_budget_after_the_rollout_is_done() -> None:
    stuck = updating("n9", healthy=False)
    waiting = (unit("n1"), unit("n2"))
    soon = forward(stuck, *waiting, verdict="done", changing={"n9": 90.0})
    late = forward(stuck, *waiting, verdict="done", changing={"n9": -500.0})
    assert (len(soon.starting), len(late.starting)) == (1, 2)


def test_group_by_site_updates_one_device_per_site() -> None:
    limits = msgspec.structs.replace(LIMITS, group_by="site")
    pair = (unit("a", node="n1"), unit("b", node="n1"))
    assert len(forward(unit("n1"), unit("n2"), limits=limits).starting) == 1
    assert len(forward(*pair, limits=limits).starting) == 2
    assert not forward(updating("n1"), unit("n2"), limits=limits).starting
    elsewhere = unit("n2", site="away")
    assert forward(updating("n1"), elsewhere, limits=limits).starting == {"n2"}


def test_two_unhealthy_units_of_a_site_do_not_block_each_other() -> None:
    limits = msgspec.structs.replace(LIMITS, group_by="site")
    unhealthy = [unit(name, healthy=False) for name in ("n1", "n2")]
    assert len(forward(*unhealthy, limits=limits).starting) == 1


def test_unhealthy_units_roll_back_at_once() -> None:
    unhealthy = [updating(f"n{n}", healthy=False) for n in range(3)]
    decision = back(*unhealthy, updating("n8"), updating("n9"))
    assert decision.starting == {"n0", "n1", "n2"}
    assert len(back(unhealthy[0], updating("n8"), updating("n9")).starting) == 2


def test_unit_that_rolled_back_alone_uses_no_budget() -> None:
    alone = unit("n0", assigned=NEW)
    others = [updating(name) for name in ("n1", "n2", "n3")]
    decision = back(alone, *others)
    assert "n0" in decision.starting
    assert len(decision.starting) == 3
    assert "n0" not in decision.changing


def test_unit_rolling_back_uses_budget_until_healthy_or_late() -> None:
    going = unit("n7", running=NEW)
    up = unit("n7", healthy=False)
    waiting = (updating("n8"), updating("n9"))
    assert len(back(going, *waiting).starting) == 1
    assert len(back(up, *waiting).starting) == 1
    assert len(back(up, *waiting, changing={"n7": -500.0}).starting) == 2
    assert len(back(up, *waiting, failing=("n7",)).starting) == 2
    assert len(back(unit("n7"), *waiting).starting) == 2


def test_window_opens_per_device_within_the_spread() -> None:
    window = Window(opens="0 3 * * *", lasts=7_200.0, spread=3_600.0)
    limits = msgspec.structs.replace(LIMITS, window=window)
    opens_at = WindowTimes(rollout=limits, now=0.0).earliest_update_time(unit("n1"))
    assert opens_at is not None
    assert 3 * 3_600.0 < opens_at < 4 * 3_600.0
    assert WindowTimes(rollout=limits, now=3 * 3_600.0).earliest_update_time(unit("n1")) == opens_at
    assert (
        WindowTimes(rollout=limits, now=opens_at + 1).earliest_update_time(unit("n1"))
        == opens_at + 1
    )
    new = unit("n1", running=0, assigned=0)
    assert WindowTimes(rollout=limits, now=0.0).earliest_update_time(new) == 0.0


def test_malformed_window_never_opens() -> None:
    window = Window(opens="0 3 * * *", lasts=7_200.0, zone="Moon/Base")
    limits = msgspec.structs.replace(LIMITS, window=window)
    assert WindowTimes(rollout=limits, now=0.0).earliest_update_time(unit("n1")) is None
    odd = msgspec.structs.replace(LIMITS, window=Window(opens="at night", lasts=60.0))
    assert WindowTimes(rollout=odd, now=0.0).earliest_update_time(unit("n1")) is None


def test_colocated_units_update_together_even_beyond_the_budget() -> None:
    limits = msgspec.structs.replace(LIMITS, max_unavailable=Limit(count=1))
    units = [
        unit(f"shop/{name}@n{place}", node=f"n{place}")
        for place in (1, 2)
        for name in ("db", "web")
    ]

    def begins(*units: RolloutReplica) -> set[str]:
        inputs = rollout_input(*units, limits=limits)
        inputs = replace(inputs, scope=replace(inputs.scope, together=True))
        waiting = [each for each in units if not inputs.scope.has_new_revision(each)]
        return {
            each.partition("@")[2]
            for each in budget.select_replicas_to_update(inputs, waiting).starting
        }

    (first,) = begins(*units)
    changing = [
        replace(each, running=NEW, assigned=NEW) if each.slot.endswith(first) else each
        for each in units
    ]
    assert begins(*changing) == set()
    assert len(begins(*(replace(each, proved=True) for each in changing))) == 1


def test_update_that_has_started_is_not_withdrawn_from_an_offline_unit() -> None:
    decision = forward(updating("n9", online=False), unit("n1"), changing={"n9": -500.0})
    assert not decision.withdrawn
    assert "n9" in decision.changing


def switching(name: str, site: str, **changes: Any) -> RolloutReplica:
    return unit(name, site=site, is_switching_site=True, **changes)


def test_switch_costs_all_changed_replicas_and_no_unchanged_one() -> None:
    front = switching("front", "a", is_unchanged=True)
    db = switching("db", "a")
    assert forward(updating("x"), front, db).starting == {"front", "db"}
    assert not forward(updating("x"), front, db, switching("till", "a")).starting


def test_switch_that_exceeds_the_limits_runs_alone() -> None:
    units = [switching(f"{site}{number}", site) for site in "ab" for number in range(3)]
    assert forward(*units).starting in ({"a0", "a1", "a2"}, {"b0", "b1", "b2"})


def test_unchanged_replica_begins_a_switch_only_if_no_changed_one_is_online() -> None:
    front = switching("front", "a", is_unchanged=True)
    inputs = rollout_input(front, switching("db", "a"))
    assert not budget.select_replicas_to_update(inputs, [front]).starting
    assert forward(front, switching("db", "a", online=False)).starting == {"front", "db"}
    assert forward(front).starting == {"front"}
