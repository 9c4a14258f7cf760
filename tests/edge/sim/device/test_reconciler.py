"""Simulated containers are treated as the real plans say."""

from itertools import pairwise

from edge.sim.scenario.generators import fake_workload
from edge.sim.scenario.scenario import Scenario
from edge.sim.simulation import Simulation


def alone():
    """A device on its own with one replica, which runs by now."""
    given = {"web": (fake_workload("web", "none", 1),)}
    made = Simulation(Scenario(seed=1, sites={"a": 1}, duration=100.0, deployments=given))
    return made.run(20.0)


def test_a_copy_that_keeps_ending_is_started_later_each_time():
    """By the real back-off: at once, then after 1 s, 2 s, 4 s; a start takes 0.2 s."""
    world = alone()
    box = world.nodes["n1"].containers
    while len(world.container_runs) < 5:
        for each in tuple(box.running):
            box.crash(each)
        world.run(world.kernel.now + 0.1)
    pauses = [later.began_at - run.ended_at for run, later in pairwise(world.container_runs)]
    assert [int(each) for each in pauses] == [0, 1, 2, 4]


def test_a_container_outlives_a_power_cut_and_is_started_again():
    """It is on the disk; only its run is over."""
    world = alone()
    node = world.nodes["n1"]
    made = set(node.containers.created)
    node.kill()
    node.boot()
    world.run(world.kernel.now + 20.0)
    assert set(node.containers.created) == made
    assert [each.is_running for each in world.container_runs] == [False, True]
