"""Which devices a new replica waits for in a layout switch."""

import pytest
from msgspec.structs import replace

from netmesh.view import MeshView, Peer, PeerState
from node.desired.layout_records import Barrier
from node.failover.barrier import SiteProgress, SwitchProgress, awaited_devices

AVAILABLE = Barrier(sources=(1,), previous=1, waiting=("db", "web"), ends_leases=False)
STRICT = replace(AVAILABLE, ends_leases=True)
PINNED = replace(AVAILABLE, owners=("d-c",), added=("db",))
BECOMING_STRICT = replace(AVAILABLE, added=("db",), exclusive=("db",))
ALL_KINDS = pytest.mark.parametrize(
    "barrier",
    [AVAILABLE, STRICT, PINNED, BECOMING_STRICT],
    ids=["available", "strict", "none", "becoming-strict"],
)
STOPPING = SwitchProgress(1)
STOPPED = SwitchProgress(1, is_stopped=True)
FINISHED = SwitchProgress(1, is_stopped=True, is_finished=True)
BOTH_WAIT = {"db": ["c"], "web": ["c"]}


def site(
    state: PeerState,
    c: SwitchProgress | None = None,
    b: SwitchProgress = STOPPED,
    fenced_voters: int = 0,
) -> SiteProgress:
    """Return a site of three voters, as ``a`` sees it. ``b`` is alive, and ``c`` has ``state``."""
    peers = {
        "d-b": Peer(device="d-b", name="b", state="alive"),
        "d-c": Peer(device="d-c", name="c", state=state),
    }
    return SiteProgress(
        view=MeshView(at=0.0, peers=peers),
        sick=(),
        peers={"d-b": b, "d-c": c} if c else {"d-b": b},
        fenced_voters=fenced_voters,
        voters=3,
    )


@ALL_KINDS
@pytest.mark.parametrize("state", ["alive", "dead"])
def test_nothing_waits_once_every_device_has_stopped(barrier: Barrier, state: PeerState) -> None:
    assert awaited_devices(barrier, site(state, STOPPED)) == {}


@ALL_KINDS
@pytest.mark.parametrize("state", ["alive", "suspect", "unknown"])
@pytest.mark.parametrize("progress", [None, STOPPING], ids=["not-accepted", "stopping"])
def test_waits_for_a_device_that_is_not_known_to_be_dead(
    barrier: Barrier, state: PeerState, progress: SwitchProgress | None
) -> None:
    assert awaited_devices(barrier, site(state, progress, fenced_voters=2)) == BOTH_WAIT


@pytest.mark.parametrize("state", ["dead", "leaving"])
@pytest.mark.parametrize(
    ("barrier", "fenced_voters", "expected"),
    [
        (AVAILABLE, 0, {}),
        (STRICT, 1, BOTH_WAIT),
        (STRICT, 2, {}),
        (PINNED, 2, {"db": ["c"]}),
        (replace(PINNED, owners=("d-b",)), 0, {}),
        (BECOMING_STRICT, 2, {"db": ["c"]}),
    ],
)
def test_a_dead_device_counts_as_in_a_failover(
    barrier: Barrier, fenced_voters: int, expected: dict[str, list[str]], state: PeerState
) -> None:
    assert awaited_devices(barrier, site(state, fenced_voters=fenced_voters)) == expected


def test_a_sick_device_counts_as_dead() -> None:
    sick = replace(site("alive"), sick={"d-c"})
    assert awaited_devices(AVAILABLE, sick) == {}
    assert awaited_devices(STRICT, sick) == BOTH_WAIT


@ALL_KINDS
def test_a_finished_neighbour_vouches_only_for_silent_devices(barrier: Barrier) -> None:
    assert awaited_devices(barrier, site("dead", b=FINISHED)) == {}
    assert awaited_devices(barrier, site("unknown", b=FINISHED)) == {}
    assert awaited_devices(barrier, site("alive", STOPPING, b=FINISHED)) == BOTH_WAIT


def test_a_revoked_owner_is_not_awaited() -> None:
    assert awaited_devices(replace(PINNED, owners=("d-revoked",)), site("dead")) == {}


def test_a_switch_that_only_adds_waits_for_no_device() -> None:
    assert awaited_devices(replace(STRICT, has_old_replicas=False), site("alive")) == {}
