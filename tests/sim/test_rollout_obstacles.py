"""Rollouts and rollbacks that meet a dead device, a failing replica or a taken port."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands
from tests.sim.canaries import CANARY, EVERYWHERE, NEW, alerts, canary_of, replicas, running
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, deploy, run

pytestmark = pytest.mark.long
world = commands.world
PORT = {"ports": ["8080:80"]}


def test_finished_rollback_alerts_as_failed(world) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    assert deploy(world, {"web": SERVICE | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    world.run_for(5)
    assert alerts() == {"rollout-failed"}


@pytest.mark.parametrize(
    ("settings", "starts_first"),
    [({}, True), (PORT | {"order": "start-first"}, True), (PORT, False)],
)
def test_rollback_uses_the_order_of_the_update(world, settings, starts_first) -> None:
    assert deploy(world, {"web": SERVICE | PORT}) == ExitCode.OK
    deploy(world, {"web": SERVICE | NEW | settings}, rollout={"healthy_for": "5m"})
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    _, updated, restored = world.run_for(20).container_runs
    assert (restored.ready_at <= updated.ended_at) == starts_first


def test_aborted_revision_stops_even_if_the_previous_one_fails(world) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    deploy(world, {"web": SERVICE | NEW}, rollout={"healthy_for": "5m"})
    world.nodes[replicas()[0].node].containers.find_fault = lambda _: "crash"
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert 2 not in running(world.run_for(20), "web")


@pytest.mark.parametrize("is_canary", [False, True])
@pytest.mark.parametrize("restart", [False, True])
def test_replica_that_fails_on_both_revisions_pauses_nothing(world, is_canary, restart) -> None:
    web = EVERYWHERE | PORT | {"health": SERVICE["health"] | {"restart": restart}}
    rollout = CANARY | {"progress_deadline": "5m"}
    assert deploy(world, {"web": web}, rollout=rollout) == ExitCode.OK
    device = next(e for e in world.nodes.values() if (e is canary_of(world)) == is_canary)
    device.containers.find_fault = lambda _: "unhealthy"
    outcome = deploy(world.run_for(20), {"web": web | NEW}, rollout=rollout)
    assert outcome == ExitCode.ROLLOUT_FAILED  # that replica still fails
    assert [row.revision for row in replicas() if row.node != device.name] == [2, 2]


def test_replica_that_fails_after_its_rollback_holds_no_other_workload(world) -> None:
    old = {"db": SERVICE | {"volumes": ["data:/data"]}, "web": EVERYWHERE | PORT}
    assert deploy(world, old) == ExitCode.OK
    deploy(world, {name: each | NEW for name, each in old.items()}, rollout={"healthy_for": "16s"})
    for device in world.nodes.values():
        device.containers.find_fault = lambda run: "unhealthy" if run.workload.name == "db" else ""
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert running(world.run_for(60), "web") == [1, 1, 1]


@pytest.mark.parametrize("world", [{"a": 2}, {"a": 3}], indirect=True)
def test_dead_neighbour_delays_stop_first_updates_only_briefly(world) -> None:
    assert deploy(world, {"web": EVERYWHERE | PORT}, rollout=ROLLOUT) == ExitCode.OK
    world.run_for(5).nodes["n2"].cut_power()
    deploy(world.run_for(50), {"web": EVERYWHERE | PORT | NEW}, rollout=ROLLOUT)
    assert set(running(world, "web")) == {2}


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
@pytest.mark.parametrize("needs", [{"needs": ["web"]}, {}])
def test_update_does_not_take_a_port_that_another_workload_keeps(world, needs) -> None:
    old = {"web": SERVICE | {"every": "site"}, "till": EVERYWHERE | PORT | needs}
    assert deploy(world, old) == ExitCode.OK
    update = {"web": old["web"] | PORT, "till": old["till"] | NEW}
    deploy(world, update, rollout=ROLLOUT | {"max_unavailable": "100%"})
    assert run(world, "deploy shop.toml --yes --allow-unplaced --timeout 30s") != ExitCode.OK
    assert running(world, "web") == [1]
    assert running(world, "till") == [1 if needs else 2]
