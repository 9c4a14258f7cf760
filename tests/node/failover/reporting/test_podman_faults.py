"""A device whose Podman does not work takes nothing over, and everybody knows."""

from collections.abc import Iterable, Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView
from netmesh.view import MeshView, Peer
from node.desired.site_config import MovableSlot
from node.failover import claims
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.reporting import podman_faults
from node.failover.state_machine import FailoverMachine
from node.lease.protocol import Voter
from tests.support import builders

IDS = ("d-1", "d-2", "d-3")
LOST = "d-9"
SLOT = Slot("web/web.1")
MOVABLE = MovableSlot(
    slot=SLOT, deployment="web", version=1, workload=builders.workload(replicas=1)
)
NODES = {
    each: NodeView(name=NodeName(f"n{each[2:]}"), site=SiteName("home")) for each in (*IDS, LOST)
}
ILL = "cannot give containers a network: install the package iptables"


def view(me: str, said: Mapping[str, Mapping[str, bytes]]) -> MeshView:
    """How a device sees its site: one is dead."""
    peers = {
        each: Peer(
            device=each, name=f"n{each[2:]}", state="dead" if each == LOST else "alive", since=0.0
        )
        for each in NODES
        if each != me
    }
    return MeshView(at=100.0, peers=peers, gossip=said)


def play(
    ill: Iterable[str], old: Iterable[str] = (), holder: str = LOST, movable: MovableSlot = MOVABLE
) -> dict[str, FailoverOutcome]:
    """Let a site find out who has the slot; ``old`` ones read no trouble."""
    machines = {
        each: FailoverMachine(me=each, started_at=0.0, voter=Voter(me=each)) for each in IDS
    }
    told = {each: {podman_faults.GOSSIP_KEY: podman_faults.encode(ILL)} for each in ill}
    outcomes = {each: FailoverOutcome() for each in IDS}
    for tick in range(25 if holder == LOST else 60):
        now = 100.0 + tick / (5 if holder == LOST else 2)
        said = {
            device: told.get(device, {})
            | {slot: claims.encode(each) for slot, each in found.claims.items()}
            for device, found in outcomes.items()
        }
        for me, machine in machines.items():
            seen = view(me, {each: said[each] for each in IDS if each != me})
            own = {me: ILL if me in told else ""}
            runs = SLOT in outcomes[me].owned and me not in told
            asked = FailoverInput(
                view=seen,
                movable={SLOT: movable},
                nodes=NODES if me in old else podman_faults.with_faults(NODES, seen, own),
                planned={SLOT: (holder, 1)},
                assigned={SLOT: 1} if me == holder else {},
                has_plan=True,
                local={SLOT: LocalReplicaState(is_running=runs or me == holder, is_healthy=runs)},
            )
            outcomes[me] = machine.step(asked, now)
    return outcomes


def holders(outcomes: Mapping[str, FailoverOutcome]) -> list[str]:
    """Who has the slot in the end."""
    return [each for each, found in outcomes.items() if SLOT in found.owned]


@given(st.sets(st.sampled_from(IDS), max_size=2), st.sampled_from((None, *IDS)))
def test_work_of_a_lost_device_goes_where_containers_run(ill, old):
    """Also while one device of the site runs the first release, if that one is well."""
    found = holders(play(ill, () if old is None or old in ill else (old,)))
    assert len(found) == 1
    assert found[0] not in ill


@pytest.mark.parametrize("rejoin", ["keep_longest", "keep_original", "keep_taker"])
@pytest.mark.parametrize("old", [(), ("d-2", "d-3")], ids=["new", "old"])
def test_what_cannot_start_where_it_is_goes_to_a_neighbour(rejoin, old):
    """Podman may break unseen, and be missed when a container has to be started."""
    workload = builders.workload(replicas=1, rejoin=rejoin)
    found = holders(play(("d-1",), old, "d-1", replace(MOVABLE, workload=workload)))
    assert len(found) == 1
    assert found != ["d-1"]


def test_where_nobody_can_run_it_the_reason_is_shown():
    """It waits without a home, as for any other reason."""
    outcomes = play(IDS)
    assert holders(outcomes) == []
    assert all(ILL in each.unschedulable[SLOT] for each in outcomes.values())


def test_trouble_is_told_when_it_comes_and_goes():
    """Once each time; what is too long for a rumour is cut."""
    said: list[tuple[str, bytes]] = []
    notice = podman_faults.FaultAnnouncer(
        lambda key, body: said.append((key, body)), lambda key: said.append((key, b""))
    )
    for each in ("", "ä" * 100, "ä" * 100, ""):
        notice.update(each)
    assert [(key, podman_faults.decode(body)) for key, body in said] == [
        (podman_faults.GOSSIP_KEY, "ä" * 64),
        (podman_faults.GOSSIP_KEY, ""),
    ]


def test_a_neighbours_words_move_no_cursor():
    """They are shown by `edge-node status` and in events."""
    assert podman_faults.decode(b"\x1b[2Jno\n podman") == "[2Jno podman"
