from dataclasses import replace

from hub.leader_election import roles
from hub.store.records import HubDbSession

A = HubDbSession(pid=1, address="a:1", since=10.0, last_seen=100.0, has_lock=True)
B = HubDbSession(pid=2, address="b:1", since=20.0, last_seen=101.0, has_lock=False)


def hung_at(polls: dict[int, HubDbSession | None]) -> int | None:
    """Return when a follower with these poll results terminates the leader's session."""
    watchdog = roles.LeaderWatchdog()
    return next((now for now, session in polls.items() if watchdog.is_hung(session, now)), None)


def test_leader_is_hung_after_ten_seconds_without_a_heartbeat() -> None:
    assert hung_at(dict.fromkeys(range(60), A)) == 10


def test_live_leader_is_not_hung_when_the_server_clock_misbehaves() -> None:
    assert hung_at({n: replace(A, last_seen=999 - n // 5) for n in range(60)}) is None
    assert hung_at(dict.fromkeys(range(60), replace(A, last_seen=0.0))) is None


def test_gap_between_polls_restarts_the_timeout() -> None:
    """The database or this hub may have stalled."""
    assert hung_at(dict.fromkeys((0, 1, *range(20, 60)), A)) == 30


def test_lists_hub_roles_and_their_changes() -> None:
    meta = {"term": "4", "leads-since": "50.0"}
    rows = roles.hub_rows([B, A], meta)
    summaries = [(each.summary, each.since) for each in rows]
    assert summaries == [("a:1 leads in term 4", 50.0), ("b:1 follows", 20.0)]
    hangs = roles.hub_rows([A, replace(B, last_seen=80.0)], meta)
    assert roles.role_changes(rows, hangs) == [("b:1", "b:1 is silent")]
    assert roles.role_changes(rows, rows[:1]) == [("b:1", "b:1 disconnected")]
