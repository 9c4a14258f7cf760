"""Formatting of rollout progress for the live view and for logs."""

import pytest

from edge.api.deployments import Revision
from edge.tools.ctl.rollout import outcome, rollout_text
from tests.support import builders as a
from tests.support.rollout_samples import bad, control_row, proved, rollout_view, unit

HALF = rollout_view(
    proved(1),
    unit(2, wanted=2, state="starting", healthy=False, reason="12 MB"),
    unit(3, online=False, wanted=2),
    unit(4),
    wave=2,
    unavailable=1,
    deadline=a.NOW + 200,
)


def test_summary_has_revision_strategy_phase_and_wave():
    assert (
        rollout_text.format_summary(HALF)
        == "web: revision 2 (canary, replacing 1) rolling out, wave 2 of 2"
    )


def test_countdown_shows_budget_and_time_left():
    assert rollout_text.format_countdown(HALF, a.NOW) == (
        "1 unavailable, 1 allowed, 3 min 20 s left to become healthy"
    )


@pytest.mark.parametrize("deadline", [0.0, None, a.NOW - 1])
def test_missing_or_past_deadline_shows_no_time(deadline):
    assert (
        rollout_text.format_countdown(rollout_view(deadline=deadline), a.NOW)
        == "0 unavailable, 1 allowed"
    )


def test_closed_window_shows_when_it_opens():
    shut = rollout_view(phase="waiting", deadline=a.NOW + 9000)
    assert rollout_text.format_countdown(shut, a.NOW) == "the next window opens in 2 h 30 min"
    assert rollout_text.format_countdown(rollout_view(phase="waiting"), a.NOW) == ""


def test_finished_rollout_has_no_countdown():
    assert (
        rollout_text.format_countdown(rollout_view(phase="done", deadline=a.NOW + 9), a.NOW) == ""
    )


def test_operator_pause_omits_the_reason():
    held = rollout_view(
        phase="paused", control=control_row("pause"), reason="the operator paused it"
    )
    assert rollout_text.phase_reason(held) == ""
    assert rollout_text.phase_reason(rollout_view(phase="paused", reason="no proof")) == "no proof"


@pytest.mark.parametrize(
    ("changes", "fragment"),
    [
        ({"phase": "idle", "strategy": "", "fallback": 0}, "revision 2 has no rollout"),
        ({"phase": "waiting"}, "waiting for its update window"),
        ({"phase": "paused", "control": control_row("pause")}, "paused by an operator, wave"),
        ({"phase": "paused"}, "paused, wave 1 of 2"),
        ({"phase": "going-back"}, "rolling back to revision 1"),
        ({"phase": "failed"}, "failed, rolled back"),
        ({"phase": "aborted"}, "aborted, rolled back"),
        ({"phase": "done"}, "web: revision 2 (canary, replacing 1) done"),
        ({"phase": "promotable"}, "ready for `edgectl rollout promote`"),
        ({"phase": "invented"}, "invented"),
    ],
)
def test_every_phase_has_a_label(changes, fragment):
    """An unknown phase from a newer hub is shown unchanged."""
    assert fragment in rollout_text.format_summary(rollout_view(unit(1), **changes))


@pytest.mark.parametrize("phase", ["failed", "aborted"])
@pytest.mark.parametrize("online", [True, False])
def test_incomplete_rollback_names_the_devices_that_keep_the_new_revision(phase, online):
    behind, restored = unit(1, version=2, online=online), unit(2)
    view = rollout_view(behind, restored, phase=phase)
    for text in (rollout_text.format_summary(view), outcome.classify_rollout(view, 2).problem):
        assert behind.node in text
        assert restored.node not in text


def test_wave_line_counts_replicas_by_state():
    assert rollout_text.format_waves(HALF) == (
        "wave 1 of 2: 1 of 1 verified",
        "wave 2 of 2: 0 of 3 verified, 1 updating, 1 offline",
    )


def test_empty_wave_is_marked():
    """A count of 0 of 0 would look finished."""
    assert rollout_text.format_waves(rollout_view(unit(2))) == (
        "wave 1 of 2: empty",
        "wave 2 of 2: 0 of 1 verified",
    )


def test_lists_failures_first_and_omits_verified_and_waiting_replicas():
    rollout = rollout_view(
        unit(4, online=False, wanted=2),
        unit(2, version=2, wanted=2),
        bad(1),
        proved(3),
        unit(5),
        unit(6, version=0, wanted=2, state="", healthy=False),
        unit(7, online=False),
    )
    assert rollout_text.format_replicas(rollout) == (
        "web.1 on n1: revision 2 failed (exit code 1); now at revision 1",
        "web.2 on n2: healthy, in bake time",
        "web.6 on n6: pending",
        "web.4 on n4: offline at revision 1; updates to revision 2 after reconnecting",
        "web.7 on n7: offline at revision 1",
    )


def test_shows_replicas_that_are_rolling_back():
    rollout = rollout_view(bad(1), proved(2, wanted=1), unit(3), phase="going-back")
    assert rollout_text.format_replicas(rollout) == (
        "web.1 on n1: revision 2 failed (exit code 1); now at revision 1",
        "web.2 on n2: rolling back to revision 1",
    )


def test_log_has_no_countdown():
    """Otherwise it would print a line every second."""
    assert rollout_text.progress_log_lines(HALF)[0] == (
        "web: revision 2 (canary, replacing 1) rolling out, wave 2 of 2"
    )
    assert rollout_text.progress_log_lines(HALF)[-2:] == (
        "web.2 on n2: updating from revision 1 (12 MB)",
        "web.3 on n3: offline at revision 1; updates to revision 2 after reconnecting",
    )


def test_live_view_has_summary_countdown_waves_and_replicas():
    lines = rollout_text.live_view_lines(HALF, a.NOW)
    assert lines[0] == rollout_text.format_summary(HALF)
    assert lines[1] == f"  {rollout_text.format_countdown(HALF, a.NOW)}"
    assert lines[2] == "  wave 1 of 2: 1 of 1 verified"
    assert len(lines) == 6
    failed = rollout_text.live_view_lines(rollout_view(bad(1), phase="failed", reason="n1"), a.NOW)
    assert failed[1] == "  n1"


def test_names_stranded_devices_with_the_command_to_run():
    rollout = rollout_view(phase="done", stranded=("n2", "n3"))
    line = "no healthy device is left to unblock n2, n3: run `edgectl rollout promote web`"
    assert f"  {line}" in rollout_text.live_view_lines(rollout, a.NOW)
    assert line in rollout_text.progress_log_lines(rollout)
    back = rollout_view(phase="failed", stranded=("n2",))
    assert "rollout abort web" in rollout_text.blocked_devices_hint(back)[0]


def test_log_appends_the_reason_to_the_summary():
    lines = rollout_text.progress_log_lines(rollout_view(phase="paused", reason="no proof"))
    assert lines[0] == "web: revision 2 (canary, replacing 1) paused, wave 1 of 2: no proof"


def test_starting_replica_shows_its_state():
    starting = unit(1, version=2, wanted=2, state="", healthy=False, reason="404")
    assert rollout_text.format_replicas(rollout_view(starting)) == ("web.1 on n1: starting (404)",)


def test_failure_shows_reason_and_last_log_lines():
    assert rollout_text.format_failures(rollout_view(bad(1), unit(2))) == (
        "web.1 on n1 failed: exit code 1",
        "  boot",
        "  no such table",
    )
    assert rollout_text.format_failures(rollout_view(unit(1))) == ()


def test_long_log_is_cut_to_its_end():
    log = tuple(f"line {number}" for number in range(50))
    lines = rollout_text.format_failures(rollout_view(bad(1, last_lines=log, reason="")))
    assert lines[0] == "web.1 on n1 failed: no reason given"
    assert lines[1:] == tuple(f"  line {number}" for number in range(30, 50))


def test_counts_failures_beyond_the_first_three():
    failed = (bad(number, last_lines=("boot", f"error {number}")) for number in range(1, 6))
    lines = rollout_text.format_failures(rollout_view(*failed))
    assert lines[-1] == "and 2 more failed, on n4, n5"
    assert len(lines) == 3 * 3 + 1


def test_history_is_newest_first():
    rows = (
        Revision(version=1, issued_at=0.0, workloads=2),
        Revision(version=2, issued_at=60.0, deleted=True),
        Revision(version=3, issued_at=120.0, workloads=1, is_newest=True),
    )
    table = rollout_text.format_history(rows, {1: "first"}, {2: "ops", 3: "ci"}, {3: "1.5"})
    assert [line.split() for line in table.splitlines()] == [
        ["REVISION", "SIGNED", "BY", "WORKLOADS", "NEW", "IMAGES", "NOTE"],
        ["3", "1970-01-01", "00:02:00", "ci", "1", "1.5", "newest"],
        ["2", "1970-01-01", "00:01:00", "ops", "-", "-", "deleted"],
        ["1", "1970-01-01", "00:00:00", "unverified", "2", "-", "first"],
    ]


def test_history_marks_a_deleted_deployment():
    rows = (Revision(version=2, deleted=True, is_newest=True),)
    assert rollout_text.format_history(rows, {}, {}, {}).endswith("deleted, newest")


def test_blue_green_shows_no_disruption_budget():
    rollout = rollout_view(strategy="blue-green", deadline=a.NOW + 200)
    assert rollout_text.format_countdown(rollout, a.NOW) == "3 min 20 s left to become healthy"
    assert rollout_text.format_countdown(rollout_view(strategy="blue-green"), a.NOW) == ""


def test_offline_wave_suggests_promote():
    rollout = rollout_view(unit(1, online=False), unit(2))
    (line,) = rollout_text.offline_devices_hint(rollout)
    assert line.endswith("`edgectl rollout promote web` continues without them")
    assert line in rollout_text.progress_log_lines(rollout)
    for other in (
        rollout_view(),
        rollout_view(proved(1, online=False), unit(2)),
        rollout_view(unit(1, online=False), wave=2),
        rollout_view(unit(1, online=False), phase="paused"),
    ):
        assert rollout_text.offline_devices_hint(other) == ()


def test_progress_at_many_sites_counts_sites_and_names_those_with_a_fault():
    replicas = [unit(n, site=f"shop-{n // 2}", wanted=2) for n in range(2, 100)]
    view = rollout_view(proved(1), *replicas, proved(100, site="kiosk"), bad(101, site="kiosk"))
    for lines in (rollout_text.progress_log_lines(view), rollout_text.live_view_lines(view, a.NOW)):
        assert len(lines) <= 6
        assert any("0 of 50 sites" in each for each in lines)
        assert any("exit code 1" in each and "kiosk" in each for each in lines)
