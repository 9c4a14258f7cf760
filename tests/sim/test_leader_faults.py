"""A workload with ``leader`` under faults. `open_site` checks for lost writes."""

from random import Random

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import leader_program, network
from tests.sim.leader_site import NODES, LeaderSite, open_site
from tests.support import seeds

each_size = pytest.mark.parametrize("copies", [pytest.param(3, marks=pytest.mark.long), 2])
FAILOVER_SECONDS = 10.0
STANDBY_LOSS_SECONDS = 6.0


@each_size
@pytest.mark.parametrize("fault", ["kill", "stall"])
def test_writes_go_on_without_the_hub_after_the_loss_of_the_leader(copies, fault) -> None:
    with open_site(copies) as site:
        site.cut_hub()
        for _ in range(3):
            start = site.now
            lost = site.leader
            site.inject(fault, lost, 20)
            site.wait(19)
            assert site.leader not in {"", lost}
            site.wait_until_whole()
            site.wait(10)
            assert site.longest_pause(start) < FAILOVER_SECONDS


@each_size
def test_writes_go_on_after_the_loss_of_a_standby(copies) -> None:
    with open_site(copies) as site:
        start = site.now
        leader = site.program
        site.inject("kill", site.standbys[0], 20)
        site.wait(19)
        assert len(site.listed) == copies - 1
        site.wait_until_whole()
        assert site.longest_pause(start) < STANDBY_LOSS_SECONDS
        assert site.program is leader


@pytest.mark.parametrize("fault", ["stall", "pause", "crash"])
def test_leader_survives_a_second_without_its_network_or_daemon(fault) -> None:
    with open_site() as site:
        leader = site.program
        site.inject(fault, site.leader, 1)
        site.wait(15)
        assert site.program is leader


@each_size
@pytest.mark.parametrize("fault", ["read-only", "hung-disk", "pause", "suspend"])
def test_standby_replaces_a_sick_or_frozen_leader(copies, fault) -> None:
    with open_site(copies) as site:
        sick = site.leader
        site.inject(fault, sick, 150)
        site.wait_until(lambda: site.leader not in {"", sick}, 100)
        site.wait_for_write(20)
        site.wait_until_whole(200)


@each_size
def test_leader_with_an_emptied_volume_copies_its_successor(copies) -> None:
    with open_site(copies) as site:
        emptied = site.leader
        site.inject("vanish", emptied, 0.5)
        site.wait(5)
        site.wait_until_whole()
        assert site.leader != emptied
        site.wait(10)
        site.run("status")


@each_size
def test_restored_disk_does_not_lead_while_the_current_copies_are_off(copies) -> None:
    with open_site(copies) as site:
        restored = site.standbys[0]
        site.inject("save-disk", restored)
        site.wait(30)
        current = [each for each in site.copies if each != restored]
        for name in current:
            site.inject("kill", name)
        site.inject("restore-disk", restored, 1)
        site.wait(100)
        assert not site.leader
        site.world.nodes[current[0]].boot()
        site.wait_for_write()
        assert site.leader == current[0]


def test_outdated_copy_waits_beside_a_blank_voter() -> None:
    with open_site(2) as site:
        current = site.leader
        (outdated,) = site.standbys
        site.inject("kill", outdated)
        site.wait(20)
        site.inject("kill", current)
        site.world.replace_device("n3")
        site.world.nodes[outdated].boot()
        site.wait(120)
        assert not site.leader
        assert current in site.run("status", ExitCode.FAILURE)
        site.world.nodes[current].boot()
        site.wait_until_whole()


@each_size
@pytest.mark.parametrize(("is_leader_dead", "seconds"), [(False, 15), (True, 70)])
def test_site_sells_soon_after_a_power_cut(copies, is_leader_dead, seconds) -> None:
    with open_site(copies) as site:
        site.cut_hub()
        dead = site.leader if is_leader_dead else ""
        for node in site.world.nodes.values():
            node.cut_power()
        site.wait(30)
        for name in (each for each in NODES if each != dead):
            site.world.nodes[name].boot()
        site.wait_for_write(seconds)


@each_size
def test_node_replace_restores_redundancy_without_further_commands(copies) -> None:
    with open_site(copies) as site:
        for name in NODES:
            site.replace_device(name)
            site.wait_until_whole()
            site.wait(10)
            site.run("status")


@each_size
@pytest.mark.parametrize("fault", ["kill", "stall"])
def test_hot_standby_without_volumes_takes_over(copies, fault) -> None:
    with open_site(copies, has_volume=False) as site:
        site.cut_hub()
        lost = site.leader
        site.inject(fault, lost, 20)
        site.wait_until(lambda: site.leader not in {"", lost}, FAILOVER_SECONDS)
        successor = site.program
        site.wait(60)
        assert site.program is successor


def inject_random_fault(site: LeaderSite, rng: Random) -> None:
    """Begin a fault that ends by itself, and that damages no disk."""
    seconds = rng.choice([rng.uniform(0.3, 5), rng.uniform(5, 30)])
    node = rng.choice([site.leader or "n1", rng.choice(NODES)])
    kind = rng.choice(["kill", "kill", "stall", "pause", "crash", "suspend", "full", "cut", "site"])
    if kind == "cut":
        topology = rng.choice(sorted(network.PARTITION_TOPOLOGIES))
        pairs = network.PARTITION_TOPOLOGIES[topology](list(NODES), rng)
        site.inject(kind, seconds=seconds, pairs=pairs, text=f"cut {topology}")
    elif kind == "site":
        for name in NODES:
            site.inject("kill", name, seconds * rng.random())
    else:
        site.inject(kind, node, seconds)


def run_random_faults(seed: int, rounds: int) -> None:
    """Each round has overlapping faults, or damages one disk of a site that is whole."""
    rng = Random(seed)
    with open_site(rng.choice([2, 3]), seed=seed) as site:
        site.cut_hub()
        for _ in range(rounds):
            kind = rng.choice(["vanish", "restore-disk", "", "", "", ""])
            node = rng.choice(site.copies)
            if kind:
                site.inject("save-disk", node)
                site.wait(15)
                site.inject(kind, node, rng.uniform(0.5, 10))
            for _ in range(0 if kind else rng.randint(1, 4)):
                inject_random_fault(site, rng)
                site.wait(rng.uniform(0, 8))
            site.wait(40)
            site.wait_until_whole()


def test_random_faults_lose_no_write() -> None:
    run_random_faults(seed=1, rounds=5)


@pytest.mark.long
@pytest.mark.parametrize("offset", range(40))
def test_many_random_faults_lose_no_write(offset) -> None:
    run_random_faults(seeds.seed() + offset, rounds=12)


def test_monitor_notices_a_program_that_does_not_wait_for_its_copies(monkeypatch) -> None:
    commit = leader_program.LeaderProgram._commit  # noqa: SLF001 - the mutation
    monkeypatch.setattr(
        leader_program.LeaderProgram, "_commit", lambda self, _: commit(self, len(self.files.rows))
    )
    with open_site() as site:
        site.inject("stall", site.leader, 20)
        site.wait(30)
        violations = site.world.oracle.violations
        assert {e.partition(":")[0] for e in violations} == {"lost-write", "listed-without-write"}
        violations.clear()
