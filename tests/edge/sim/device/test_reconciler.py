"""Simulated containers follow the real reconcile planner."""

from itertools import pairwise

from edge.sim.scenario.generators import fake_workload
from edge.sim.scenario.scenario import Scenario
from edge.sim.simulation import Simulation


def run_single_device():
    """Simulate one device until its only replica is running."""
    deployments = {"web": (fake_workload("web", "none", 1),)}
    simulation = Simulation(
        Scenario(seed=1, sites={"a": 1}, duration=100.0, deployments=deployments)
    )
    return simulation.run(20.0)


def test_crashing_container_restarts_with_backoff():
    """The real backoff: at once, then after 1 s, 2 s and 4 s. A start takes 0.2 s."""
    simulation = run_single_device()
    runtime = simulation.nodes["n1"].containers
    while len(simulation.container_runs) < 5:
        for each in tuple(runtime.running):
            runtime.crash_container(each)
        simulation.run(simulation.kernel.now + 0.1)
    pauses = [later.began_at - run.ended_at for run, later in pairwise(simulation.container_runs)]
    assert [int(each) for each in pauses] == [0, 1, 2, 4]


def test_container_is_restarted_after_a_power_cut():
    simulation = run_single_device()
    node = simulation.nodes["n1"]
    created = set(node.containers.created)
    node.cut_power()
    node.boot()
    simulation.run(simulation.kernel.now + 20.0)
    assert set(node.containers.created) == created
    assert [each.is_running for each in simulation.container_runs] == [False, True]
