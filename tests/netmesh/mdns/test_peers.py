"""When neighbours are searched for by mDNS, and parsing of the browser's output."""

from random import Random
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import addresses
from netmesh.mdns import peers
from netmesh.mdns.peers import MdnsSearchSchedule
from netmesh.view import MeshView, Peer, PeerState

A, B = frozenset({"d-a"}), frozenset({"d-a", "d-b"})
NOBODY: frozenset[str] = frozenset()


def schedule() -> MdnsSearchSchedule:
    return MdnsSearchSchedule(rng=Random(7))


def test_no_search_without_missing_devices():
    search = schedule()
    assert not any(search.is_due(NOBODY, now) for now in range(1000))


def test_the_search_stops_when_the_device_is_found():
    search = schedule()
    assert search.is_due(A, 1.0)
    assert not search.is_due(NOBODY, 2.0)


def test_a_device_that_stays_missing_is_searched_for_rarely():
    search = schedule()
    due = [search.is_due(A, float(now)) for now in range(3600)]
    assert all(due[: int(peers.FIRST_SEARCH_DURATION)])
    later = due[int(peers.FIRST_SEARCH_DURATION) + 1 :]
    assert 0.03 < sum(later) / len(later) < 0.12


def test_a_newly_missing_device_starts_a_long_search():
    search = schedule()
    for now in range(2000):
        search.is_due(A, float(now))
    assert all(search.is_due(B, 2000.0 + now) for now in range(int(peers.FIRST_SEARCH_DURATION)))


@given(st.integers(0, 10_000), st.integers(0, 2000))
def test_a_first_search_overlaps_with_every_other_devices_search(seed, begins):
    """No pause is longer than a first search, less the time to start a process."""
    search = MdnsSearchSchedule(rng=Random(seed))
    for now in range(begins):
        search.is_due(A, float(now))
    meets = [search.is_due(A, float(begins + now)) for now in range(325)]
    assert sum(meets) >= 5


@pytest.mark.parametrize(
    ("state", "since", "is_missing"),
    [
        ("unknown", 0.0, True),
        ("dead", 0.0, True),
        ("dead", 9.0, False),
        ("alive", 0.0, False),
        ("suspect", 0.0, False),
        ("leaving", 0.0, False),
    ],
)
def test_unknown_and_dead_peers_count_as_missing_after_a_delay(state, since, is_missing):
    """Known addresses are tried first."""
    peer = Peer(device="d-a", name="n1", state=state, since=since)
    result = peers.undiscovered_devices(MeshView(at=10.0, peers={"d-a": peer}))
    assert result == (A if is_missing else NOBODY)


def test_only_unknown_and_dead_peers_wake_the_search():
    for state in get_args(PeerState):
        peer = Peer(device="d-a", name="n1", state=state, since=10.0)
        is_away = bool(
            peers.undiscovered_devices(MeshView(at=10.0, peers={"d-a": peer}), after=0.0)
        )
        assert is_away is (state in {"unknown", "dead"})


@pytest.mark.parametrize("address", ["10.0.0.1", "fd00::1"])
def test_parses_device_address_and_port(address):
    assert peers.parse_discovered_peer_line(f"d-a {address} 8445\n".encode()) == (
        "d-a",
        (address, 8445),
    )


@pytest.mark.parametrize(
    "line",
    [
        b"",
        b"d-a",
        b"d-a 10.0.0.1",
        b"d-a 10.0.0.1 8445 x",
        b"d-a 10.0.0.1 0",
        b"d-a 10.0.0.1 65536",
        b"d-a 10.0.0.1 -1",
        b"d-a 10.0.0.1 \xb2",
        b"d-a 127.0.0.1 8445",
        b"d-a 224.0.0.251 8445",
        b"d-a fe80::1 8445",
        b"d-a n1.local 8445",
        b"\xff \xff \xff",
    ],
)
def test_rejects_invalid_lines(line):
    """The browser reads untrusted packets, so its output is untrusted too."""
    assert peers.parse_discovered_peer_line(line) is None


WORDS = (
    st.binary(max_size=12)
    | st.integers(-1, 70_000).map(lambda number: b"%d" % number)
    | st.ip_addresses().map(lambda address: str(address).encode())
)


@given(
    st.binary(max_size=peers.BROWSER_LINE_BYTES_MAX) | st.lists(WORDS, max_size=4).map(b" ".join)
)
def test_any_line_gives_none_or_a_usable_address(line):
    result = peers.parse_discovered_peer_line(line)
    if result is not None:
        _, (address, port) = result
        assert addresses.is_usable_by_peers(address)
        assert 0 < port <= peers.PORT_MAX
