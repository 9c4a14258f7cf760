"""While the hub is away, neighbours tell a device what it missed."""

from dataclasses import replace

import msgspec
import pytest

from edge import documents, envelope
from edge.documents import Trust
from edge.sim import fleet, network
from edge.sim.device.node import SimDevice
from edge.sim.network import GOOD_LAN
from edge.sim.results import invariants
from edge.sim.scenario import generators
from edge.sim.simulation import Simulation

AWAY_AT, LASTS = 20.0, 400.0
BEFORE, AFTER = 0, 1
"""Of a device's backups: from before and after the operator deployed."""


def world() -> Simulation:
    """A site that runs what was deployed, and lost hub and broker then."""
    quiet = replace(generators.quiet_scenario(3), sites={"a": 3}, duration=LASTS, busy=())
    played = Simulation(replace(quiet, link_quality=GOOD_LAN))
    played.run(AWAY_AT)
    played.network.cut(network.links_of(network.BROKER, [*played.nodes, network.HUB]))
    return played


def believed(node: SimDevice) -> dict[str, tuple[int, ...]]:
    """What a device holds of what everybody of its site holds."""
    assert node.daemon is not None
    heads = node.daemon.agent.ledger.heads
    own = ("assignment/", "secret/", "beacon")
    return {s: each.counter for s, each in heads.items() if not s.startswith(own)}


def moved() -> Trust:
    """Root's word that the hub is somewhere else."""
    sealed = envelope.decode(fleet.signed_trust())
    first = documents.parse(sealed.payload_type, sealed.body)
    assert isinstance(first, Trust)
    hub = msgspec.structs.replace(first.hubs[0], url="https://moved.example:8443")
    return msgspec.structs.replace(first, version=2, hubs=(hub,))


@pytest.mark.parametrize("copy", [BEFORE, AFTER])
def test_a_restored_device_learns_from_its_neighbours(copy: int) -> None:
    """What was deployed and planned since, and where the hub has moved to."""
    played = world()
    n1, n2 = played.nodes["n1"], played.nodes["n2"]
    n1.kill()
    n1.disk.restore(n1.backups[copy])
    assert n2.daemon is not None
    trust = documents.sign(moved(), fleet.signing_key("root"))
    assert n2.daemon.agent.receive(envelope.bundle([trust]))
    played.run(AWAY_AT + 10)
    n1.boot()
    before = believed(n1)
    played.run()
    after, others = believed(n1), [believed(each) for each in played.nodes.values()]
    assert before != after
    assert others == [after] * len(others)
    assert after["trust"] == (2,)
    assert (
        invariants.find_wrong_copy_counts(
            played.container_runs, ("rec/rec.1",), is_down=frozenset()
        )
        == []
    )
