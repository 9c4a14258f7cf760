"""The progress of a deploy in a pipe."""

from edge.tools.ctl.rollout import rollout_text
from edge.tools.ctl.rollout.brief_log import FIRST_STATUS_AFTER, BriefLog
from tests.support.rollout_samples import rollout_view, unit


def pulling(reason):
    waiting = (unit(n, wanted=2, version=2, state="waiting", healthy=False) for n in range(1, 9))
    slow = unit(9, wanted=2, version=2, state="pulling", healthy=False, reason=reason)
    return rollout_view(*waiting, slow)


def test_a_slow_rollout_names_the_replica_that_holds_it_up():
    log = BriefLog()
    assert "rate limit" not in str(log.current_lines(pulling("rate limit"), 1))
    assert "rate limit" in str(log.current_lines(pulling("rate limit"), FIRST_STATUS_AFTER))


def test_ten_minutes_of_changes_take_few_lines():
    log = BriefLog()
    lines = {e for second in range(600) for e in log.current_lines(pulling(f"{second} MB"), second)}
    assert 3 <= len(lines) <= 7


def test_a_rollout_that_waits_gives_its_reason_at_once():
    assert "n1 is offline" in BriefLog().current_lines(rollout_view(reason="n1 is offline"), 0)


def stuck(count):
    fields = {"wanted": 2, "version": 2, "state": "pulling", "healthy": False}
    return rollout_view(*(unit(n, reason="rate limit", **fields) for n in range(1, count + 1)))


def test_the_reason_for_slow_pulls_appears_once():
    log = BriefLog()
    lines = {e for minute in range(1, 6) for e in log.current_lines(stuck(7 - minute), 60 * minute)}
    assert str(lines).count("rate limit") == 1


def test_the_lines_for_a_timeout_give_a_shared_reason_once():
    assert str(rollout_text.progress_log_lines(stuck(3))).count("rate limit") == 1


def test_every_status_line_names_an_offline_device():
    view = rollout_view(unit(wanted=2, state="unknown", healthy=False, reason="n1 is offline"))
    log = BriefLog()
    assert all("n1 is offline" in log.current_lines(view, elapsed)[-1] for elapsed in (60, 120))
