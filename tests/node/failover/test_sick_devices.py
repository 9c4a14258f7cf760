"""A device with a broken Podman gossips that, and takes over nothing."""

from collections.abc import Iterable, Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView
from netmesh.view import MeshView, Peer
from node.desired.site_config import MovableReplica
from node.device import sickness
from node.device.sickness import Verdict
from node.failover import claims, sick_devices
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.state_machine import FailoverStateMachine
from node.lease.protocol import Voter
from tests.support import builders

IDS = ("d-1", "d-2", "d-3")
LOST = "d-9"
SLOT = Slot("web/web.1")
MOVABLE = MovableReplica(
    slot=SLOT, deployment="web", version=1, workload=builders.workload(replicas=1)
)
NODES = {
    each: NodeView(name=NodeName(f"n{each[2:]}"), site=SiteName("home")) for each in (*IDS, LOST)
}
FAULT = "cannot give containers a network: install the package iptables"


def view(me: str, gossip: Mapping[str, Mapping[str, bytes]]) -> MeshView:
    """Return a device's view of a site in which one device is dead."""
    peers = {
        each: Peer(
            device=each, name=f"n{each[2:]}", state="dead" if each == LOST else "alive", since=0.0
        )
        for each in NODES
        if each != me
    }
    return MeshView(at=100.0, peers=peers, gossip=gossip)


def simulate(
    unhealthy: Iterable[str],
    old: Iterable[str] = (),
    holder: str = LOST,
    movable: MovableReplica = MOVABLE,
) -> dict[str, FailoverOutcome]:
    """Run failover on a site; the ``old`` devices cannot read Podman faults."""
    machines = {
        each: FailoverStateMachine(me=each, started_at=0.0, voter=Voter(me=each)) for each in IDS
    }
    faults = {each: {sickness.TROUBLE_KEY: sickness.encode_trouble(FAULT)} for each in unhealthy}
    outcomes = {each: FailoverOutcome() for each in IDS}
    for tick in range(25 if holder == LOST else 60):
        now = 100.0 + tick / (5 if holder == LOST else 2)
        gossip = {
            device: faults.get(device, {})
            | {slot: claims.encode(each) for slot, each in result.claims.items()}
            for device, result in outcomes.items()
        }
        for me, machine in machines.items():
            seen = view(me, {each: gossip[each] for each in IDS if each != me})
            own = Verdict(trouble=FAULT if me in faults else "")
            verdicts = {} if me in old else {e: sickness.read_verdict(seen, e) for e in seen.peers}
            runs = SLOT in outcomes[me].owned and me not in faults
            inputs = FailoverInput(
                view=seen,
                movable={SLOT: movable},
                nodes=sick_devices.with_troubles(NODES, {**verdicts, me: own}),
                own_verdict=own,
                verdicts=verdicts,
                planned={SLOT: (holder, 1)},
                assigned={SLOT: 1} if me == holder else {},
                has_plan=True,
                local={SLOT: LocalReplicaState(is_running=runs or me == holder, is_healthy=runs)},
            )
            outcomes[me] = machine.step(inputs, now)
    return outcomes


def holders(outcomes: Mapping[str, FailoverOutcome]) -> list[str]:
    return [each for each, result in outcomes.items() if SLOT in result.owned]


@given(st.sets(st.sampled_from(IDS), max_size=2), st.sampled_from((None, *IDS)))
def test_takeover_goes_to_a_device_with_a_working_podman(unhealthy, old):
    """Even if one healthy device runs the first release."""
    result = holders(simulate(unhealthy, () if old is None or old in unhealthy else (old,)))
    assert len(result) == 1
    assert result[0] not in unhealthy


@pytest.mark.parametrize("rejoin", ["keep_longest", "keep_original", "keep_taker"])
@pytest.mark.parametrize("old", [(), ("d-2", "d-3")], ids=["new", "old"])
def test_replica_that_cannot_start_moves_to_a_neighbour(rejoin, old):
    workload = builders.workload(replicas=1, rejoin=rejoin)
    result = holders(simulate(("d-1",), old, "d-1", replace(MOVABLE, workload=workload)))
    assert len(result) == 1
    assert result != ["d-1"]


def test_fault_is_the_unschedulable_reason_if_all_devices_have_it():
    outcomes = simulate(IDS)
    assert holders(outcomes) == []
    assert all(FAULT in each.unschedulable[SLOT] for each in outcomes.values())
