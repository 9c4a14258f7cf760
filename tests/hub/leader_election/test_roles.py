from dataclasses import replace

from hub.leader_election import roles
from hub.store.records import HubSession

A = HubSession(pid=1, address="a:1", since=10.0, last_seen=100.0, has_lock=True)
B = HubSession(pid=2, address="b:1", since=20.0, last_seen=101.0, has_lock=False)


def frozen_at(looks: dict[int, HubSession | None]) -> int | None:
    """When a follower that sees this ends the leader's connection."""
    watch = roles.LeaderWatchdog()
    return next((now for now, seat in looks.items() if watch.is_hung(seat, now)), None)


def test_a_leader_that_asks_nothing_is_ended_after_ten_seconds() -> None:
    """Its kernel would keep the lock for ever."""
    assert frozen_at(dict.fromkeys(range(60), A)) == 10


def test_a_living_leader_stays_whatever_the_clock_of_the_server_does() -> None:
    """Set back, or not told at all."""
    assert frozen_at({n: replace(A, last_seen=999 - n // 5) for n in range(60)}) is None
    assert frozen_at(dict.fromkeys(range(60), replace(A, last_seen=0.0))) is None


def test_time_in_which_nobody_was_answered_does_not_count() -> None:
    """The database stood still, or we did."""
    assert frozen_at(dict.fromkeys((0, 1, *range(20, 60)), A)) == 30


def test_people_are_told_who_does_what_since_when() -> None:
    """And once of each change."""
    meta = {"term": "4", "leads-since": "50.0"}
    found = roles.hub_rows([B, A], meta)
    told = [(each.summary, each.since) for each in found]
    assert told == [("a:1 leads in term 4", 50.0), ("b:1 follows", 20.0)]
    hangs = roles.hub_rows([A, replace(B, last_seen=80.0)], meta)
    assert roles.role_changes(found, hangs) == [("b:1", "b:1 is silent")]
    assert roles.role_changes(found, found[:1]) == [("b:1", "b:1 disconnected")]
