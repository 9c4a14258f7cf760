"""The alert state machine: debouncing, grouping and resolving."""

from collections.abc import Iterable
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from hub.alerts import lifecycle, loop
from hub.alerts.lifecycle import ALERT_GROUPING_WINDOW, NOTIFY_DELAY, RESOLVE_DELAY, AlertState
from hub.alerts.models import Alert, AlertKind, DetectedProblem


def gone(name: str, **changes: object) -> DetectedProblem:
    """Return a finding for an unreachable device."""
    text, advice = f"{name} is gone", f"look at {name}"
    finding = DetectedProblem(kind="device-gone", subject=name, text=text, advice=advice, site="a")
    return structs.replace(finding, **changes)


def run(steps: Iterable[tuple[float, list[DetectedProblem]]], state: AlertState | None = None):
    """Return the alert state after evaluating these findings at these times."""
    state = state or AlertState()
    for now, findings in steps:
        state = lifecycle.update_alerts(state, findings, now)
    return state


def open_alerts(state: AlertState) -> tuple[Alert, ...]:
    return state.alerts.open


def test_finding_must_persist_for_its_delay() -> None:
    slow = gone("n1", delay=60.0)
    assert not open_alerts(run([(0, [slow]), (59, [slow])]))
    assert not open_alerts(run([(0, [slow]), (30, []), (60, [slow]), (90, [slow])]))
    (alert,) = open_alerts(run([(0, [slow]), (60, [slow])]))
    assert (alert.text, alert.advice) == ("n1 is gone", "look at n1")


def test_alert_ends_only_after_the_resolve_delay() -> None:
    one = [gone("n1")]
    state = run([(0, one), (40, one), (50, []), (60, one), (70, [])])
    assert len(open_alerts(state)) == 1
    state = run([(70 + RESOLVE_DELAY, [])], state)
    assert not open_alerts(state)
    (ended,) = state.alerts.ended
    assert (ended.began_at, ended.ended_at) == (0, 70 + RESOLVE_DELAY)


def test_summary_leaves_out_subjects_that_have_recovered() -> None:
    n1, n2, n3 = map(gone, ("n1", "n2", "n3"))
    state = run([(0, [n1, n2, n3]), (40, []), (90, [n3])])
    assert [each.text for each in open_alerts(state)] == [n3.text]
    (alert,) = open_alerts(run([(100, [n2, n3])], state))
    assert [each in alert.text for each in ("n1", "n2", "n3")] == [False, True, True]


def test_simultaneous_findings_form_one_alert() -> None:
    lost: list[DetectedProblem] = []
    state = AlertState()
    for at in range(1000):
        lost.append(gone(f"n{at}"))
        state = lifecycle.update_alerts(state, lost, at / 2)
    (alert,) = open_alerts(state)
    assert len(alert.subjects) == 1000
    assert alert.text.startswith("1000 devices are down or")


def test_finding_after_the_group_window_starts_a_new_alert() -> None:
    state = run([(0, [gone("n1")]), (ALERT_GROUPING_WINDOW + 1, [gone("n1"), gone("n2")])])
    assert [each.subjects for each in open_alerts(state)] == [("n1",), ("n2",)]


def test_sustaining_finding_keeps_an_alert_open_but_starts_none() -> None:
    lasting = [gone("n1", only_sustains=True)]
    assert not open_alerts(run([(0, lasting), (1000, lasting)]))
    assert open_alerts(run([(0, [gone("n1")]), (9, lasting), (1000, lasting)]))


def test_alert_that_ends_before_its_notification_is_dropped() -> None:
    quick = run([(0, [gone("n1")]), (1, []), (60, []), (1 + RESOLVE_DELAY, [])])
    assert (quick.alerts.open, quick.alerts.ended) == ((), ())


def test_notifies_after_a_delay_with_all_subjects() -> None:
    both = [gone("n1"), gone("n2")]
    state = run([(0, both[:1]), (NOTIFY_DELAY - 1, both)])
    assert not open_alerts(state)[0].is_told
    (alert,) = open_alerts(run([(NOTIFY_DELAY, both)], state))
    assert alert.is_told
    assert alert.subjects == ("n1", "n2")


def test_alert_continues_after_a_hub_restart() -> None:
    before = run([(0, [gone("n1")]), (40, [gone("n1")])])
    after = run([(500, [gone("n1")])], AlertState(alerts=before.alerts))
    assert after.alerts == before.alerts


@given(st.lists(st.sets(st.sampled_from(["n1", "n2", "n3"])), max_size=60))
def test_no_subject_is_in_two_open_alerts(evaluations: list[set[str]]) -> None:
    state = AlertState()
    for at, names in enumerate(evaluations):
        state = lifecycle.update_alerts(state, [gone(each) for each in sorted(names)], at * 50.0)
        held = [name for each in open_alerts(state) for name in each.subjects]
        assert len(held) == len(set(held))
        assert names <= set(held)
    ids = [each.id for each in (*state.alerts.open, *state.alerts.ended)]
    assert len(ids) == len(set(ids))
    assert all(each.ended_at > each.began_at for each in state.alerts.ended)


def test_single_finding_is_its_own_summary() -> None:
    one = DetectedProblem(kind="flapping", subject="n1", text="n1 flaps", advice="look")
    assert lifecycle.summarise_alert("flapping", ["n1"], [one]) == ("n1 flaps", "look")


def test_every_kind_has_a_group_summary() -> None:
    for kind in get_args(AlertKind):
        text, advice = lifecycle.summarise_alert(kind, ["n1", "n2", "n3", "n4", "n5"], [])
        assert text.startswith("5 ")
        assert text.endswith(": n1, n2, n3 and 2 more")
        assert advice.startswith(("edgectl ", "edge-hub ")) or "`edgectl " in advice


def test_flood_of_devices_is_announced_completely_in_few_notifications() -> None:
    state, lost, sent = AlertState(), [], []
    for now in range(0, 1500, 10):
        lost += [gone(f"n{now}")] if now < 1200 else []
        before, state = state.alerts, lifecycle.update_alerts(state, lost, now)
        sent += loop.alerts_to_notify(before, state.alerts)
        sent += loop.alerts_to_update(before, state.alerts)
    assert {name for each in sent for name in each.subjects} == {each.subject for each in lost}
    assert len(sent) <= 12
    assert len(open_alerts(state)) == 2  # the grouping window does not slide


def test_subject_that_joins_briefly_causes_no_update() -> None:
    one, both = [gone("n1")], [gone("n1"), gone("n2")]
    state = run([(0, one), (30, one), (200, both), (210, both), (220, one), (300, one), (400, one)])
    assert open_alerts(state)[0].notified_at == 30


def test_alert_is_marked_only_while_it_waits_to_resolve() -> None:
    one = [gone("n1")]
    state = run([(0, one), (40, one), (50, [])])
    assert open_alerts(state)[0].row.text != one[0].text
    assert open_alerts(run([(60, one)], state))[0].row.text == one[0].text
    assert run([(50 + RESOLVE_DELAY, [])], state).alerts.ended[0].row.text == one[0].text


def test_the_alert_for_a_missing_image_ends_as_soon_as_it_is_back() -> None:
    missing = [gone("1f2e3d4c5b6a", kind="image-missing")]
    state = run([(0, missing), (40, missing), (41, [])])
    assert (len(open_alerts(state)), len(state.alerts.ended)) == (0, 1)


def test_restart_does_not_bring_recovered_subjects_back_into_the_summary() -> None:
    unchecked = [gone(name, text="", only_sustains=True) for name in ("n1", "n2")]
    for remaining in ([gone("n1")], []):
        before = run([(0, [gone("n1"), gone("n2")]), (60, remaining)])
        after = run([(70, unchecked)], AlertState(alerts=before.alerts))
        assert open_alerts(after)[0].row == open_alerts(before)[0].row


def test_sensor_alert_drops_the_sites_that_have_recovered() -> None:
    north, south = (gone(site, kind="metric-limit", site=site) for site in ("north", "south"))
    unknown = gone("north", kind="metric-limit", site="", text="", only_sustains=True)
    state = run([(0, [north, south]), (40, [unknown, south])])
    assert open_alerts(state)[0].sites == ("north", "south")
    assert open_alerts(run([(50, [south])], state))[0].sites == ("south",)


def excursion(name: str, *, is_over: bool, **changes: object) -> DetectedProblem:
    return gone(name, kind="metric-limit", began_at=1.0, ended_at=2.0 * is_over, **changes)


def update_times(problems_at, until: int) -> list[int]:
    state = AlertState()
    times = []
    for now in range(0, until, 10):
        before = state.alerts
        state = lifecycle.update_alerts(state, problems_at(now), now)
        times += [now for _ in loop.alerts_to_update(before, state.alerts)]
    return times


def test_a_flapping_series_gets_one_update_while_it_is_beyond_its_limit() -> None:
    assert update_times(lambda now: [excursion("a", is_over=now % 120 < 60)], 7200) == [210]


def test_a_series_that_was_announced_as_beyond_its_limit_gets_no_update() -> None:
    assert not update_times(lambda now: [excursion("a", is_over=now % 120 >= 60)], 7200)


def test_maintenance_postpones_the_update_of_a_resumed_excursion() -> None:
    def problems_at(now):
        return [excursion("a", is_over=now < 60, only_sustains=60 <= now < 600)]

    assert update_times(problems_at, 900) == [600 + NOTIFY_DELAY]


def test_series_that_flap_in_turn_do_not_flood() -> None:
    def problems_at(now):
        return [excursion("a", is_over=now % 120 < 60), excursion("b", is_over=now % 120 >= 60)]

    assert len(update_times(problems_at, 7200)) == 3


@pytest.mark.parametrize(("ticks", "notifies"), [("xxxxx..x...", False), ("xxxxx..xxx", True)])
def test_an_outage_that_ended_unannounced_notifies_only_if_it_lasts_again(ticks, notifies):
    outage = DetectedProblem(kind="workload-down", subject="shop/till", text="down", delay=30)
    state = lifecycle.AlertState()
    for number, tick in enumerate(ticks):
        state = lifecycle.update_alerts(state, [outage] if tick == "x" else [], 1000 + 10 * number)
    assert [each.is_told for each in state.alerts.open] == [notifies]


def test_a_resolving_alert_suggests_no_command_until_its_problem_returns():
    problem = DetectedProblem(kind="device-gone", subject="n1", text="down", advice="replace n1")
    state = AlertState()
    advice = []
    for step, problems in enumerate(([problem], [], [problem])):
        state = lifecycle.update_alerts(state, problems, 1000.0 + 10 * step)
        advice.append(state.alerts.open[0].row.advice)
    assert [each == problem.advice for each in advice] == [True, False, True]


def test_grouped_data_loss_names_no_cause_because_a_promotion_is_one_too() -> None:
    text, _ = lifecycle.summarise_alert("data-lost", ["shop/data@n1", "shop/data@n2"], [])
    assert "revoked" not in text


@pytest.mark.parametrize("is_seen_stopping", [False, True])
def test_a_resolving_alert_ends_although_its_site_closes(is_seen_stopping: bool) -> None:
    down = [gone("shop/web", kind="workload-down")]
    closed = [structs.replace(down[0], only_sustains=True, is_site_closed=True)]
    state = run([(0, down), (40, down), (50, []), (60, down if is_seen_stopping else [])])
    assert not open_alerts(run([(70, closed), (70 + RESOLVE_DELAY, closed)], state))
    assert open_alerts(run([(0, down), (40, down), (70, closed), (70 + RESOLVE_DELAY, closed)]))
