"""A drain whose target is lost just as it gets the unreplicated data."""

import pytest

from edge.control_labels import DRAIN_LEAVE_DATA_LABEL
from edge.sim import operator
from hub.api import rows
from tests.sim.test_data import fault, handover, missing_rows, promote, running, simulate

pytestmark = pytest.mark.long
DELAYS = pytest.mark.parametrize("delay", [0.03, 0.6], ids=["released", "promoted"])


def lose_target(failover, delay):
    at, target = handover(failover)
    injected = (fault("drain", "n1@30s"), fault("kill", f"{target}@{at + delay:.3f}s"))
    return simulate(*injected, failover=failover, replicate=None, until=200.0), target, at


@DELAYS
@pytest.mark.parametrize("failover", ["none", "available", "strict"])
def test_replica_waits_and_ps_names_the_way_out(failover, delay):
    simulation, _, _ = lose_target(failover, delay)
    assert running(simulation) == []
    (row,) = (
        e for e in rows.replica_rows(simulation.hub.state.view(simulation.hub.now)) if e.wanted
    )
    assert "edgectl node uncordon n1" in row.reason
    assert "edgectl volumes promote db/data@n1" in row.reason


@DELAYS
@pytest.mark.parametrize("failover", ["available", "strict"])
@pytest.mark.parametrize("pause", [0.0, 5.0])
def test_promotion_starts_from_the_data_of_the_source(failover, delay, pause):
    simulation, _, handed_over_at = lose_target(failover, delay)
    simulation.operator.set_drained("n1", is_drained=False)
    promote(simulation.run(200.0 + pause), "n1")
    assert running(simulation) == ["n1"]
    assert all(at > handed_over_at for at in missing_rows(simulation))


@DELAYS
@pytest.mark.parametrize("failover", ["available", "strict"])
def test_move_ends_when_the_target_returns(failover, delay):
    simulation, target, _ = lose_target(failover, delay)
    simulation.nodes[target].boot()
    assert running(simulation.run(260.0)) == [target]
    assert missing_rows(simulation) == []


def test_drain_that_leaves_the_data_ends_the_wait(monkeypatch):
    simulation, _, _ = lose_target("available", 0.03)
    monkeypatch.setattr(operator, "DRAIN_LABELS", {DRAIN_LEAVE_DATA_LABEL: "true"})
    simulation.operator.set_drained("n1", is_drained=True)
    assert running(simulation.run(220.0))
