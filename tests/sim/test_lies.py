"""A member of the roster that lies about others gains nothing by it."""

from collections import Counter
from dataclasses import replace

import pytest

from edge.model import Run
from edge.sim.network import CLEAN
from edge.sim.scenario import draws
from edge.sim.scenario.faults import Fault
from edge.sim.verdict import laws, verdict
from edge.sim.world import World
from netmesh.wire import News, Suspicion
from node.failover import claims
from node.failover.claims import Claim

LIAR = "n5"
LIES_AT, LIES_EVERY, LASTS = 20.0, 0.2, 60.0


def lie(world: World, jobs: tuple[str, ...] = (), ended: int = 0) -> None:
    """Say that all others are suspect, and that everything runs here.

    Of ``jobs`` it says that they are over up to ``ended``.
    """
    daemon = world.nodes[LIAR].daemon
    assert daemon is not None
    mesh = daemon.mesh
    for slot in (*world.slots, *jobs):
        body = claims.encode(
            Claim(
                slot=slot,
                device=mesh.device,
                term=99,
                version=1,
                state="running",
                is_healthy=True,
                running_for=1e6,
                ended=ended if slot in jobs else 0,
            )
        )
        mesh.announce(slot, body)
    machine = mesh.machine
    for each in machine.neighbours.values():
        others = [n for n in machine.neighbours.values() if n is not each]
        news = tuple(Suspicion(n.hint, n.incarnation) for n in others)
        mesh.act([*machine.post.send(each, News(), each.route(mesh.now), 0, news)])
    world.kernel.after(LIES_EVERY, lambda: lie(world, jobs, ended))


def test_liar_causes_no_takeover_and_wins_no_lease() -> None:
    """It is heard by all, and so is everybody it speaks of."""
    scenario = replace(draws.quiet(3), lasts=LASTS, weather=CLEAN, busy=())
    world = World(scenario)
    world.kernel.at(LIES_AT, lambda: lie(world))
    world.run(LIES_AT)
    before = {run.slot: run.node for run in world.record if run.is_running}
    world.run()
    after = {run.slot: run.node for run in world.record if run.is_running}
    assert after == before
    assert laws.once(world.record, world.slots, is_down=frozenset()) == []
    kinds = {line.kind for line in world.trace.lines if line.at > LIES_AT}
    assert not kinds & {"dead", "takeover", "yielded", "moved"}


@pytest.mark.parametrize("ended", [0, 1])
def test_liar_has_no_run_started_too_often(ended: int) -> None:
    """Whether it says that nothing is over or something, also around a power cut."""
    minutely, once = Run(at="* * * * *", retries=1), Run(retries=1)
    jobs = (
        draws.workload("bill", "strict", lease=8.0, every="site", run=minutely),
        draws.workload("pay", "strict", 1, lease=8.0, run=once),
        draws.workload("count", "available", 1, run=minutely),
    )
    quiet = replace(draws.quiet(3), lasts=150.0, weather=CLEAN, busy=())
    scenario = replace(quiet, deployments={"night": jobs}, failures=0.3)
    first = World(scenario).run(LIES_AT)
    (holder,) = {e.node for e in first.record if e.slot == "night/pay.1"}
    assert holder != LIAR
    cut = Fault(kind="kill", at=62.0, until=100.0, node=holder)
    world = World(replace(scenario, faults=(cut,)))
    slots = ("night/bill~a", "night/pay.1", "night/count.1")
    world.kernel.at(LIES_AT, lambda: lie(world, slots, ended))
    world.run()
    assert verdict.judge(world) == []
    starts = Counter(each.slot for each in world.record)
    assert set(starts) == set(slots)
