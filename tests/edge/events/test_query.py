"""Filtering and chronological sorting of events."""

import pytest

from edge.api.hub import Event
from edge.events.query import EventFilter, sort_chronologically


def event(number: int, **parts) -> Event:
    """Return an event that the hub received at second ``number``."""
    fields = {"at": float(number), "kind": "k", "subject": "s", "text": "t"}
    return Event(**{"id": number, **fields, **parts})


def test_late_events_are_sorted_by_when_they_happened():
    """n1 was offline, and reports at 5 and 6 what it did at 1 and 2."""
    late = [event(n, node="n1", happened_at=n - 4.0) for n in (5, 6)]
    mixed = [event(3), event(4), *late]
    assert [each.id for each in sort_chronologically(mixed)] == [5, 6, 3, 4]


def test_a_devices_events_keep_their_order_if_its_clock_jumps():
    first = event(5, node="n1", happened_at=4.0)
    second = event(6, node="n1", happened_at=1.0)
    assert [each.id for each in sort_chronologically([second, first])] == [5, 6]


@pytest.mark.parametrize(
    ("criteria", "ids"),
    [
        (EventFilter(), [1, 2, 3]),
        (EventFilter(site="a"), [1]),
        (EventFilter(node="n2"), [2, 3]),
        (EventFilter(deployment="web"), [3]),
        (EventFilter(kind="run"), [3]),
        (EventFilter(since=2.0), [2, 3]),
    ],
)
def test_filters_by_site_node_deployment_kind_and_time(criteria, ids):
    known = [event(1, site="a"), event(2, peer="n2"), event(3, node="n2")]
    known[2] = event(3, node="n2", deployment="web", kind="run")
    assert [each.id for each in known if criteria.matches(each)] == ids
