import asyncio

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh.view import MeshView, Peer
from netmesh.wire import GOSSIP_BODY_MAX
from node.diagnosis import findings
from node.diagnosis.findings import LanFaults
from node.network.link_checks import LAN_FAULTS_GOSSIP_KEY

BLACK_HOLE = LanFaults(mtu=1500, passing_size=1200)
DUPLICATE = LanFaults(address="192.168.100.200", other_mac=bytes.fromhex("02540a000001"))
BOTH = msgspec.structs.replace(DUPLICATE, mtu=65535, passing_size=65534)


def view_with(body: bytes, names=("n2",), silence=0.0) -> MeshView:
    peers = {name: Peer(device=name, name=name, heard_at=1000 - silence) for name in names}
    gossip = {name: {LAN_FAULTS_GOSSIP_KEY: body} for name in names}
    return MeshView(at=1000, peers=peers, gossip=gossip)


@given(st.integers(findings.SMALL_PACKET, 8999))
def test_bisection_finds_the_exact_size(limit):
    async def passes(size):
        return size <= limit

    assert asyncio.run(findings.find_passing_size(passes, 9000)) == limit


def test_an_outage_during_the_bisection_gives_no_size():
    results = iter((True, False, None))

    async def passes(_size):
        return next(results)

    assert asyncio.run(findings.find_passing_size(passes, 1500)) == 0


@pytest.mark.parametrize(
    ("faults", "kind", "cause"),
    [
        (BLACK_HOLE, "mtu-black-hole:n2", "1200"),
        (DUPLICATE, "duplicate-address:n2", "02:54:0a:00:00:01"),
    ],
)
def test_a_neighbour_reports_the_same_problem_as_the_device(faults, kind, cause):
    (own,) = findings.list_problems("n2", faults, MeshView(at=0))
    view = view_with(msgspec.msgpack.encode(faults))
    assert findings.list_problems("n1", LanFaults(), view) == [own]
    assert own.kind == kind
    assert "n2" in own.summary
    assert cause in own.summary


def test_both_faults_fit_into_one_gossip_entry():
    body = msgspec.msgpack.encode(BOTH)
    assert len(body) <= GOSSIP_BODY_MAX
    assert len(findings.list_problems("n1", LanFaults(), view_with(body))) == 2


def test_the_findings_of_a_silent_neighbour_expire():
    view = view_with(msgspec.msgpack.encode(BOTH), silence=findings.GOSSIP_AGE_MAX)
    assert not findings.list_problems("n1", LanFaults(), view)


@pytest.mark.parametrize("body", [b"", b"\xc1", msgspec.msgpack.encode({"other_mac": bytes(7)})])
def test_withdrawn_or_malformed_gossip_is_no_problem(body):
    assert not findings.list_problems("n1", LanFaults(), view_with(body))


def test_a_large_site_leaves_room_for_the_devices_own_problems():
    view = view_with(msgspec.msgpack.encode(BLACK_HOLE), [f"n{each}" for each in range(1, 50)])
    kinds = [each.kind for each in findings.list_problems("z", BLACK_HOLE, view)]
    assert len(kinds) == findings.FORWARDED_MAX + 1
    assert "mtu-black-hole:z" in kinds
