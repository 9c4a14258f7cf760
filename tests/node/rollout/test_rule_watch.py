"""Which readings judge a new revision, and when they let it pass."""

import pytest

from edge.model.metrics import AlertRule
from edge.telemetry.series import SeriesKey
from node.rollout.rule_watch import LATE_READING_GRACE, RuleWatch
from tests.support import builders

KEY = SeriesKey("web/web.1", "", "rejects")
NEW = frozenset({"new"})


def watch(duration: float = 0.0, **settings: object) -> RuleWatch:
    rule = AlertRule("rejects", above=40.0, duration=duration)
    workload = builders.workload(alerts={"high": rule}, stale_after=100.0)
    return RuleWatch(
        version=2, workload=workload, rules=("high",), healthy_for=60.0, since=10.0, **settings
    )


def test_bake_time_starts_at_the_first_reading() -> None:
    rules = watch()
    assert rules.awaited_rules(1000.0) == ("high",)
    assert not rules.add(KEY._replace(name="other"), 1.0, 1000.0)
    assert rules.add(KEY, 1.0, 2000.0)
    assert [rules.has_passed(at) for at in (2059.0, 2060.0)] == [False, True]


def test_stale_readings_neither_pass_nor_fail() -> None:
    rules = watch()
    rules.add(KEY, 1.0, 20.0)
    assert not rules.has_passed(121.0)
    assert not rules.find_failure()
    assert rules.add(KEY, 1.0, 500.0)
    assert rules.has_passed(500.0)


@pytest.mark.parametrize(("value", "has_failed"), [(90.0, True), (1.0, False)])
def test_value_beyond_the_limit_at_the_end_is_awaited(value, has_failed) -> None:
    rules = watch(duration=30.0)
    rules.add(KEY, 1.0, 20.0)
    rules.add(KEY, 90.0, 70.0)
    assert not rules.has_passed(85.0)
    assert not rules.find_failure()
    assert rules.add(KEY, value, 95.0) != has_failed
    rules.observe(NEW, 100.0, has_old=False)
    assert (bool(rules.find_failure()), rules.has_passed(100.0)) == (has_failed, not has_failed)


def test_good_reading_does_not_undo_a_failure() -> None:
    rules = watch()
    rules.add(KEY, 90.0, 20.0)
    rules.add(KEY, 1.0, 20.1)
    assert "90" in rules.find_failure()
    assert not rules.has_passed(90.0)


def test_rule_that_was_firing_still_needs_readings() -> None:
    rules = watch(ignored=("high",))
    assert not rules.has_passed(1000.0)
    rules.add(KEY, 90.0, 1000.0)
    assert rules.has_passed(1060.0)


def test_only_readings_of_the_new_container_count() -> None:
    rules = watch()
    rules.observe(NEW, 20.0, has_old=True)
    assert [rules.accepts(each, 30.0) for each in ("new", "old", "")] == [True, False, False]
    assert not rules.accepts("new", 9.0)
    rules.observe(NEW, 40.0, has_old=False)
    assert not rules.accepts("", 41.0)
    assert rules.accepts("", 40.0 + LATE_READING_GRACE)
