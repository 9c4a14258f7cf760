"""Alerts begin once, end once, and thousands of one cause are one."""

from collections.abc import Iterable
from typing import get_args

from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from hub.alerts import lifecycle
from hub.alerts.lifecycle import GROUP_WINDOW, NOTIFY_DELAY, RESOLVE_DELAY, AlertState
from hub.alerts.models import Alert, AlertFinding, AlertKind


def gone(name: str, **changes: object) -> AlertFinding:
    """A device that is away."""
    text, advice = f"{name} is gone", f"look at {name}"
    made = AlertFinding(kind="device-gone", subject=name, text=text, advice=advice, site="a")
    return structs.replace(made, **changes)


def run(steps: Iterable[tuple[float, list[AlertFinding]]], watch: AlertState | None = None):
    """The watch after looks at these times."""
    watch = watch or AlertState()
    for now, findings in steps:
        watch = lifecycle.step(watch, findings, now)
    return watch


def ongoing(watch: AlertState) -> tuple[Alert, ...]:
    """What is wrong now."""
    return watch.book.open


def test_a_finding_has_to_hold_for_its_time() -> None:
    """A device that starts again is no news."""
    slow = gone("n1", delay=60.0)
    assert not ongoing(run([(0, [slow]), (59, [slow])]))
    assert not ongoing(run([(0, [slow]), (30, []), (60, [slow]), (90, [slow])]))
    (alert,) = ongoing(run([(0, [slow]), (60, [slow])]))
    assert (alert.text, alert.advice) == ("n1 is gone", "look at n1")


def test_an_alert_ends_once_all_was_well_for_a_while() -> None:
    """What comes and goes is one alert."""
    one = [gone("n1")]
    watch = run([(0, one), (40, one), (50, []), (60, one), (70, [])])
    assert len(ongoing(watch)) == 1
    watch = run([(70 + RESOLVE_DELAY, [])], watch)
    assert not ongoing(watch)
    (ended,) = watch.book.ended
    assert (ended.began_at, ended.ended_at) == (0, 70 + RESOLVE_DELAY)


def test_a_thousand_devices_of_one_cause_are_one_alert() -> None:
    """Nobody reads a thousand mails."""
    lost: list[AlertFinding] = []
    watch = AlertState()
    for at in range(1000):
        lost.append(gone(f"n{at}"))
        watch = lifecycle.step(watch, lost, at / 2)
    (alert,) = ongoing(watch)
    assert len(alert.subjects) == 1000
    assert alert.text.startswith("1000 devices are down or")


def test_what_begins_much_later_is_another_alert() -> None:
    """Whoever knows of the first has heard nothing of the second."""
    watch = run([(0, [gone("n1")]), (GROUP_WINDOW + 1, [gone("n1"), gone("n2")])])
    assert [each.subjects for each in ongoing(watch)] == [("n1",), ("n2",)]


def test_a_lasting_finding_keeps_an_alert_and_begins_none() -> None:
    """A disk that is a little better is not well."""
    lasting = [gone("n1", only_sustains=True)]
    assert not ongoing(run([(0, lasting), (1000, lasting)]))
    assert ongoing(run([(0, [gone("n1")]), (9, lasting), (1000, lasting)]))


def test_what_is_over_before_it_was_told_is_kept_nowhere() -> None:
    """Its end would be news of nothing."""
    quick = run([(0, [gone("n1")]), (1, []), (60, []), (1 + RESOLVE_DELAY, [])])
    assert (quick.book.open, quick.book.ended) == ((), ())


def test_it_is_told_when_it_is_known_how_far_it_reaches() -> None:
    """The first mail names all of them."""
    both = [gone("n1"), gone("n2")]
    watch = run([(0, both[:1]), (NOTIFY_DELAY - 1, both)])
    assert not ongoing(watch)[0].is_told
    (alert,) = ongoing(run([(NOTIFY_DELAY, both)], watch))
    assert alert.is_told
    assert alert.subjects == ("n1", "n2")


def test_an_alert_goes_on_after_a_restart_of_the_hub() -> None:
    """Only the book is kept, and nothing begins anew."""
    before = run([(0, [gone("n1")]), (40, [gone("n1")])])
    after = run([(500, [gone("n1")])], AlertState(book=before.book))
    assert after.book == before.book


@given(st.lists(st.sets(st.sampled_from(["n1", "n2", "n3"])), max_size=60))
def test_no_subject_is_in_two_open_alerts(looks: list[set[str]]) -> None:
    """And each that ended was open for a time."""
    watch = AlertState()
    for at, names in enumerate(looks):
        watch = lifecycle.step(watch, [gone(each) for each in sorted(names)], at * 50.0)
        held = [name for each in ongoing(watch) for name in each.subjects]
        assert len(held) == len(set(held))
        assert names <= set(held)
    ids = [each.id for each in (*watch.book.open, *watch.book.ended)]
    assert len(ids) == len(set(ids))
    assert all(each.ended_at > each.began_at for each in watch.book.ended)


def test_one_finding_speaks_for_itself() -> None:
    """Its device and its command are what helps."""
    one = AlertFinding(kind="flapping", subject="n1", text="n1 flaps", advice="look")
    assert lifecycle.summarise("flapping", ["n1"], [one]) == ("n1 flaps", "look")


def test_every_kind_has_a_sentence_for_many() -> None:
    """With how many there are, and the first of them."""
    for kind in get_args(AlertKind):
        text, advice = lifecycle.summarise(kind, ["n1", "n2", "n3", "n4", "n5"], [])
        assert text.startswith("5 ")
        assert text.endswith(": n1, n2, n3 and 2 more")
        assert "edgectl" in advice
