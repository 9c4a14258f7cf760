"""Two replicated services form a group, whose device is cut off before its first sync."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from edge.sim.device.oracle import SiteVolume
from edge.sim.simulation import Simulation
from tests.sim.combined.script import Fault
from tests.sim.data_helpers import writer
from tests.sim.enumeration import cases
from tests.sim.enumeration.transitions import DATABASE, GROUP, QUEUE, ROLLING, Transition, deploy

CUT_SECONDS = 20.0
RECOVERY_SECONDS = 45.0
MAX_TAKEOVERS = 8


def has_final_sync(simulation: Simulation) -> bool:
    copies = simulation.nodes["n1"].storage.copies.values()
    return any("messages" in each.files for each in copies)


def has_started(simulation: Simulation) -> bool:
    return any(e.node == "n1" and "messages" in e.volumes for e in simulation.container_runs)


@pytest.mark.long
@pytest.mark.parametrize("is_due", [has_final_sync, has_started])
@pytest.mark.parametrize("name", ["queue", "bus"], ids=["join", "join-and-rename"])
@pytest.mark.parametrize("failover", ["strict", "available"])
def test_moved_service_returns_with_all_its_writes(
    failover: str, name: str, is_due: Callable[[Simulation], bool]
) -> None:
    db = DATABASE | {"failover": failover}
    queue = QUEUE | {"failover": failover}
    rollout = {} if name == "queue" else ROLLING
    join = deploy(rollout, GROUP, db=db, **{name: queue})
    transition = Transition((deploy(db=db, queue=queue),), (join,))
    (cut,) = cases.faults("n1", "n2")["split-owner"]
    assert isinstance(cut, Fault)
    with cases.settled(transition) as run:
        simulation = run.simulation
        assert not is_due(simulation)
        run.perform(replace(join, at=run.facts.now + cases.STEP_SECONDS))
        while not is_due(simulation):
            assert run.operator.is_waiting
            simulation.run_for(cases.SAMPLE_INTERVAL)
        run.perform(replace(cut, seconds=CUT_SECONDS, awaits_recovery=False))
        simulation.run_for(CUT_SECONDS + RECOVERY_SECONDS)

        node = writer(simulation, "messages")
        assert node == writer(simulation, "data")
        rows = simulation.nodes[node].storage.volumes["shop", "messages"].files.rows
        assert set(rows) == simulation.oracle.rows[SiteVolume("a", "shop", "messages")]
        assert simulation.oracle.violations == []
        assert sum(each.kind == "takeover" for each in simulation.trace.lines) <= MAX_TAKEOVERS
