from typing import Any

from edge.api.hub import Event
from hub.dashboard.model import failures
from tests.support import corner_shops
from tests.support.corner_shops import at


def event(clock: float, kind: str, **parts: Any) -> Event:
    """Something that n2 tells of n1."""
    said = {"subject": "n2 n1", "text": "", "node": "n2", "peer": "n1", "site": "home"}
    return Event(at=clock, kind=kind, **{**said, **parts})


def test_a_loss_has_the_seconds_of_who_took_over() -> None:
    """Counted from the last sign of life."""
    (loss,) = failures.find_failures(corner_shops.happened())
    assert (loss.peer, loss.site, len(loss.reported_by)) == ("store-7-till-2", "store-7", 6)
    assert (round(loss.at - at("14:02:07"), 1), loss.dead_after) == (0.0, 0.9)
    assert {each.slot: each.served_after for each in loss.moves.values()} == {
        "prices/prices.7": 1.6,
        "payments/queue.7": 8.1,
    }
    assert loss.downtime == 8.1


def test_a_replica_is_where_it_serves() -> None:
    """The voters may not agree with the neighbour that tried first."""
    slot = {"slot": "payments/queue.1", "taken_after": 1.6}
    won = {**slot, "node": "n3", "taken_after": 9.8, "served_after": 11.0}
    told = [event(100.0, "dead"), event(100.0, "takeover", **slot), event(109.0, "served", **won)]
    (move,) = failures.find_failures(told)[0].moves.values()
    assert (move.node, move.taken_after, move.served_after) == ("n3", 9.8, 11.0)


def test_a_device_that_is_lost_again_is_another_loss() -> None:
    """The newest comes first."""
    told = [event(100.0, "dead"), event(130.0, "alive"), event(140.0, "dead")]
    second, first = failures.find_failures(told)
    assert (first.back_at, second.back_at) == (130.0, 0.0)


def test_what_belongs_to_no_loss_is_passed_over() -> None:
    """The hub keeps only the newest events."""
    late = event(5000.0, "takeover", slot="web/web.1")
    assert failures.find_failures([event(1.0, "served", slot="web/web.1")]) == ()
    assert failures.find_failures([event(100.0, "dead"), late])[0].moves == {}
