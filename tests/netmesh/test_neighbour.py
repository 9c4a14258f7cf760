from hypothesis import given
from hypothesis import strategies as st

from netmesh.neighbour import DATAGRAM_RATE_LIMIT, REPLAY_WINDOW, PeerSession

A, B = b"session-", b"session+"


@given(st.lists(st.integers(0, 200), max_size=80))
def test_each_counter_is_accepted_at_most_once(counts):
    session = PeerSession()
    fresh = [count for count in counts if session.accept_unless_replayed(A, count)]
    assert len(fresh) == len(set(fresh))


@given(st.permutations(range(REPLAY_WINDOW)))
def test_accepts_reordering_within_the_replay_window(counts):
    session = PeerSession()
    assert all(session.accept_unless_replayed(A, count) for count in counts)


def test_rejects_a_counter_older_than_the_window():
    session = PeerSession()
    assert session.accept_unless_replayed(A, REPLAY_WINDOW + 5)
    assert not session.accept_unless_replayed(A, 5)


def test_rejects_an_ended_session():
    session = PeerSession()
    assert session.accept_unless_replayed(A, 1)
    assert session.accept_unless_replayed(B, 0)
    assert not session.accept_unless_replayed(A, 2)
    assert session.accept_unless_replayed(B, 1)


def test_datagrams_are_rate_limited():
    session = PeerSession()
    passed = sum(session.bucket.take(1.0) for _ in range(10_000))
    assert passed <= DATAGRAM_RATE_LIMIT.burst
    assert session.bucket.take(2.0)
