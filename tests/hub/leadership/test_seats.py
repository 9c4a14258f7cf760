from dataclasses import replace

from hub.leadership import seats
from hub.store.records import Seat

A = Seat(process=1, address="a:1", since=10.0, heard_at=100.0, has_lock=True)
B = Seat(process=2, address="b:1", since=20.0, heard_at=101.0, has_lock=False)


def frozen_at(looks: dict[int, Seat | None]) -> int | None:
    """When a follower that sees this ends the leader's connection."""
    watch = seats.Vigil()
    return next(
        (now for now, seat in looks.items() if watch.is_frozen(seat, now)), None
    )


def test_a_leader_that_asks_nothing_is_ended_after_ten_seconds() -> None:
    """Its kernel would keep the lock for ever."""
    assert frozen_at(dict.fromkeys(range(60), A)) == 10


def test_a_living_leader_stays_whatever_the_clock_of_the_server_does() -> None:
    """Set back, or not told at all."""
    assert frozen_at({n: replace(A, heard_at=999 - n // 5) for n in range(60)}) is None
    assert frozen_at(dict.fromkeys(range(60), replace(A, heard_at=0.0))) is None


def test_time_in_which_nobody_was_answered_does_not_count() -> None:
    """The database stood still, or we did."""
    assert frozen_at(dict.fromkeys((0, 1, *range(20, 60)), A)) == 30


def test_people_are_told_who_does_what_since_when() -> None:
    """And once of each change."""
    meta = {"term": "4", "leads-since": "50.0"}
    found = seats.rows([B, A], meta)
    told = [(each.told, each.since) for each in found]
    assert told == [("a:1 leads in term 4", 50.0), ("b:1 follows", 20.0)]
    hangs = seats.rows([A, replace(B, heard_at=80.0)], meta)
    assert seats.news(found, hangs) == [("b:1", "b:1 is silent")]
    assert seats.news(found, found[:1]) == [("b:1", "b:1 disconnected")]
