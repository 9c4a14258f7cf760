from typing import Any

from edge.api.hub import Event
from hub.dashboard.model import failures
from tests.support import corner_shops
from tests.support.corner_shops import at


def event(clock: float, kind: str, **parts: Any) -> Event:
    """Return an event that n2 reports about n1."""
    defaults = {"subject": "n2 n1", "text": "", "node": "n2", "peer": "n1", "site": "home"}
    return Event(at=clock, kind=kind, **{**defaults, **parts})


def test_failure_has_timings_relative_to_the_last_heartbeat() -> None:
    (failure,) = failures.find_failures(corner_shops.fault_events())
    assert (failure.peer, failure.site, len(failure.reported_by)) == (
        "store-7-till-2",
        "store-7",
        6,
    )
    assert (round(failure.at - at("14:02:07"), 1), failure.dead_after) == (0.0, 0.9)
    assert {each.slot: each.served_after for each in failure.moves.values()} == {
        "prices/prices.7": 1.6,
        "payments/queue.7": 8.1,
    }
    assert failure.downtime == 8.1


def test_later_takeover_replaces_an_earlier_attempt() -> None:
    """The voters may not accept the neighbour that tried first."""
    slot = {"slot": "payments/queue.1", "taken_after": 1.6}
    won = {**slot, "node": "n3", "taken_after": 9.8, "served_after": 11.0}
    events = [event(100.0, "dead"), event(100.0, "takeover", **slot), event(109.0, "served", **won)]
    (move,) = failures.find_failures(events)[0].moves.values()
    assert (move.node, move.taken_after, move.served_after) == ("n3", 9.8, 11.0)


def test_second_failure_of_a_device_is_listed_separately() -> None:
    events = [event(100.0, "dead"), event(130.0, "alive"), event(140.0, "dead")]
    second, first = failures.find_failures(events)
    assert (first.back_at, second.back_at) == (130.0, 0.0)


def test_ignores_takeovers_without_a_recent_failure() -> None:
    """The hub keeps only the newest events."""
    late = event(5000.0, "takeover", slot="web/web.1")
    assert failures.find_failures([event(1.0, "served", slot="web/web.1")]) == ()
    assert failures.find_failures([event(100.0, "dead"), late])[0].moves == {}
