"""One story out of many logs."""

import pytest

from edge.api.hub import Event
from edge.events.query import EventFilter, sort_chronologically


def event(number: int, **parts) -> Event:
    """An event that the hub heard of at second ``number``."""
    fields = {"at": float(number), "kind": "k", "subject": "s", "text": "t"}
    return Event(**{"id": number, **fields, **parts})


def test_late_events_stand_where_they_happened():
    """n1 was away, and tells at 5 and 6 what it did at 1 and 2."""
    late = [event(n, node="n1", happened_at=n - 4.0) for n in (5, 6)]
    mixed = [event(3), event(4), *late]
    assert [each.id for each in sort_chronologically(mixed)] == [5, 6, 3, 4]


def test_a_device_s_own_order_stays_whatever_its_clock_did():
    """The second of them cannot have come first."""
    first = event(5, node="n1", happened_at=4.0)
    second = event(6, node="n1", happened_at=1.0)
    assert [each.id for each in sort_chronologically([second, first])] == [5, 6]


@pytest.mark.parametrize(
    ("sought", "ids"),
    [
        (EventFilter(), [1, 2, 3]),
        (EventFilter(site="a"), [1]),
        (EventFilter(node="n2"), [2, 3]),
        (EventFilter(deployment="web"), [3]),
        (EventFilter(kind="run"), [3]),
        (EventFilter(since=2.0), [2, 3]),
    ],
)
def test_events_are_chosen_by_what_they_are_about(sought, ids):
    """A neighbour's word on a device counts, too."""
    known = [event(1, site="a"), event(2, peer="n2"), event(3, node="n2")]
    known[2] = event(3, node="n2", deployment="web", kind="run")
    assert [each.id for each in known if sought.matches(each)] == ids
