"""``[rollout] fail_on``: a workload's alert rule judges its new revision."""

import json
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import readings
from edge.tools.sim.device.readings import READING_VARIABLE
from edge.tools.sim.device.runtime import FAULT_VARIABLE
from edge.tools.sim.simulation import Simulation
from edge.trust import rule_evidence
from hub.rollouts import health_reports
from tests.sim import commands
from tests.sim.combined import edgectl
from tests.sim.combined.manifests import Table
from tests.sim.commands import run
from tests.sim.inspection_lines import GOOD, finish, fleet, hosts, model, start_deploy
from tests.sim.sites import app, has_refused, open_every_wave, output_of, submit
from tests.support import manual

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
BAD = 97
BAKE_TIME = 20
ROLLOUT = {"healthy_for": f"{BAKE_TIME}s", "progress_deadline": "40s", "fail_on": ["infer/rejects"]}
BY_SITE = ROLLOUT | {"waves_by": "site", "waves": ["site=a", "100%"]}


def deploy(world: Simulation, rollout: Table, **workloads: Table) -> str:
    return finish(world, start_deploy(world, rollout, **workloads))


def wait_for_canary(world: Simulation, build: int = 2) -> str:
    while not hosts(world, build):
        world.run_for(0.5)
    (node,) = hosts(world, build)
    return node


def set_idle(world: Simulation, *, is_idle: bool) -> None:
    for node in world.nodes.values():
        node.containers.is_idle = is_idle


def rollout_status(world: Simulation) -> dict:
    return json.loads(output_of(world, "rollout status shop -o json"))


@fleet(a=1, b=1)
def test_bad_model_is_rolled_back_at_the_first_site(world) -> None:
    deploy(world, BY_SITE, infer=model(1, GOOD))
    process = start_deploy(world, BY_SITE, infer=model(2, BAD))
    output = finish(world, process, ExitCode.ROLLOUT_FAILED)
    assert "infer/rejects" in output
    assert str(BAD) in output
    assert hosts(world, 2, ever=True) == {"n1"}
    assert hosts(world.run_for(5), 1) == {"n1", "n2"}


@long
@fleet(a=2, b=1)
@pytest.mark.parametrize("fault", ["uplink", "restart", "failover", "clock"])
def test_bad_model_fails_despite_a_fault_in_its_bake_time(world, fault) -> None:
    deploy(world, BY_SITE, infer=model(1, GOOD))
    start_deploy(world.run_for(20), BY_SITE, infer=model(2, BAD))
    node = world.nodes[wait_for_canary(world)]
    world.run_for(6)
    match fault:
        case "uplink":
            world.network.cut_links(network.links_of_host(network.BROKER, ["n1", "n2"]))
        case "restart":
            node.restart_daemon()
        case "failover":
            node.cut_power()
        case "clock":
            node.clock_offset = 86_400.0
    world.run_for(90)
    assert "n3" not in hosts(world, 2, ever=True)
    assert not hosts(world, 2)
    assert len(hosts(world, 1)) == 2


@long
@fleet(a=2, b=1)
@pytest.mark.parametrize("rollout", [BY_SITE, ROLLOUT | {"waves": ["1", "100%"]}])
def test_good_model_finishes_its_test_on_the_standby(world, rollout) -> None:
    deploy(world, rollout, infer=model(1, GOOD))
    process = start_deploy(world.run_for(20), rollout, infer=model(2, GOOD))
    canary = wait_for_canary(world)
    assert canary != "n3"
    world.run_for(12).nodes[canary].cut_power()
    finish(world, process)
    assert hosts(world, 2) == {"n1", "n2", "n3"} - {canary}


@long
@fleet(a=1, b=1)
def test_idle_line_neither_passes_nor_fails(world) -> None:
    deploy(world, BY_SITE, infer=model(1, GOOD))
    set_idle(world, is_idle=True)
    process = start_deploy(world, BY_SITE, infer=model(2, GOOD))
    for _ in range(4):  # more than the restarts and the deadline that fail a revision
        world.run_for(60).nodes["n1"].reboot()
    status = rollout_status(world.run_for(60))
    assert (status["phase"], hosts(world, 2)) == ("rolling", {"n1"})
    assert [e["awaited_rules"] for e in status["units"]] == [["infer/rejects"], []]
    assert "infer/rejects" in output_of(world, "rollout status shop")

    set_idle(world, is_idle=False)
    assert hosts(world.run_for(BAKE_TIME - 1), 2) == {"n1"}
    finish(world, process)
    assert hosts(world, 2) == {"n1", "n2"}


@long
@fleet(a=1, b=1)
def test_promote_ends_the_wait_for_readings_in_each_wave(world) -> None:
    deploy(world, BY_SITE, infer=model(1, GOOD))
    set_idle(world, is_idle=True)
    process = start_deploy(world, BY_SITE, infer=model(2, GOOD))
    for updated in ({"n1"}, {"n1", "n2"}):
        assert hosts(world.run_for(90), 2) == updated
        assert process.exit_code is None
        assert run(world, "rollout promote shop --yes") == ExitCode.OK
    finish(world, process)


@long
@fleet(a=1, b=1)
def test_rule_that_was_firing_is_named_and_outlasts_a_restart(world) -> None:
    deploy(world, BY_SITE, infer=model(1, BAD))
    process = start_deploy(world, BY_SITE, infer=model(2, BAD))
    wait_for_canary(world)
    world.run_for(5).nodes["n1"].restart_daemon()
    finish(world, process)
    assert hosts(world, 2) == {"n1", "n2"}
    assert all(e["ignored_rules"] == ["infer/rejects"] for e in rollout_status(world)["units"])
    assert "warning: alert rule infer/rejects" in process.output + process.error


@long
@fleet(a=1)
def test_old_replica_of_blue_green_neither_passes_nor_fails_the_new_one(world) -> None:
    rollout = ROLLOUT | {"strategy": "blue-green"}
    deploy(world, rollout, infer=model(1, GOOD))
    silent = model(2, GOOD)
    del silent["env"][READING_VARIABLE]
    process = start_deploy(world, rollout, infer=silent)
    assert rollout_status(world.run_for(90))["phase"] == "rolling"
    assert run(world, "rollout promote shop --yes") == ExitCode.OK
    finish(world, process)
    finish(world, start_deploy(world, rollout, infer=model(3, BAD)), ExitCode.ROLLOUT_FAILED)


def deploy_line(world: Simulation, build: int, rejects: int, rollout: Table) -> edgectl.Process:
    """Deploy the model on one device of each site, and a display on every device."""
    infer = model(build, rejects) | {"every": "role=camera"}
    return start_deploy(world, rollout, infer=infer, ui=app(build) | {"every": "*"})


def label_cameras(world: Simulation, *nodes: str) -> None:
    for node in nodes:
        assert run(world, f"node label {node} role=camera") == ExitCode.OK


@fleet(a=3, b=1)
@pytest.mark.parametrize("checks_rules", [True, pytest.param(False, marks=long)])
def test_lying_hub_cannot_open_the_next_wave(world, monkeypatch, checks_rules) -> None:
    """The hub claims that the untested model has passed, and forwards all of its site's reports."""
    rollout = BY_SITE | {"max_unavailable": "100%"}
    label_cameras(world, "n1", "n4")
    finish(world, deploy_line(world, 1, GOOD, rollout))
    world.nodes["n1"].containers.is_idle = True
    monkeypatch.setattr("hub.rollouts.units.has_passed", lambda status: status.healthy)
    monkeypatch.setattr(
        "hub.rollouts.health_reports._wave_proofs",
        lambda sources, *_: health_reports._current_proofs(sources, ["n1", "n2", "n3"]),  # noqa: SLF001
    )
    if not checks_rules:  # shows that the lie would otherwise work
        monkeypatch.setattr(rule_evidence, "untested_workloads", lambda *_: [])
    deploy_line(world, 2, GOOD, rollout)
    world.run_for(90)
    world.hub.restart()  # it sends its newest reports
    world.run_for(60)
    device = world.nodes["n4"].daemon.agent
    assert {each.version for each in device.ledger.assigned_replicas} == {2}
    assert sum(e.proved for e in device.rollouts.proofs.results_for_revision("shop", 2)) == 3
    assert hosts(world, 2, ever=True) == ({"n1"} if checks_rules else {"n1", "n4"})


@long
@fleet(a=3, b=1)
@pytest.mark.parametrize("rollout", [BY_SITE, ROLLOUT | {"waves": ["1", "100%"]}])
def test_honest_hub_forwards_the_report_of_the_camera(world, rollout) -> None:
    label_cameras(world, "n3", "n4")
    finish(world, deploy_line(world, 1, GOOD, rollout))
    assert "no device of the first wave" not in finish(world, deploy_line(world, 2, GOOD, rollout))
    assert hosts(world, 2) == {"n3", "n4"}


@long
@fleet(a=1, b=1, c=1)
@pytest.mark.parametrize("is_lying", [True, False])
def test_site_that_keeps_its_model_cannot_vouch_for_a_new_value(
    world, monkeypatch, is_lying
) -> None:
    """Site a passes with a new display, while site b has yet to test the new model."""
    for node in ("n1", "n2"):
        assert run(world, f"node label {node} ring=first") == ExitCode.OK
    rollout = BY_SITE | {"waves": ["ring=first", "100%"]}
    infer = model(1, GOOD)
    infer["env"]["BUILD"] = "@{model}"
    finish(world, start_deploy(world, rollout, {"model": "1"}, infer=infer, ui=app(1)))
    world.nodes["n2"].containers.is_idle = True
    if is_lying:
        open_every_wave(monkeypatch)
    values = {"model": "2", "site": {"a": {"model": "1"}}}
    process = start_deploy(world, rollout, values, infer=infer, ui=app(2))
    assert hosts(world.run_for(120), 2, ever=True) == {"n2"}
    assert has_refused(world, "n3") == is_lying
    set_idle(world, is_idle=False)
    if not is_lying:
        finish(world, process)
        assert hosts(world, 2) == {"n2", "n3"}


@long
@fleet(a=1, b=1)
def test_idle_site_of_the_last_wave_keeps_deploy_waiting_but_blocks_no_release(world) -> None:
    rollout = BY_SITE | {"window": {"opens": "@{opens}", "lasts": "1h"}}
    values = {"opens": "0 * * * *"}
    finish(world, start_deploy(world, rollout, values, infer=model(1, GOOD)))
    world.nodes["n2"].containers.is_idle = True
    process = start_deploy(world, rollout, values, infer=model(2, GOOD))
    status = rollout_status(world.run_for(120))
    assert (status["phase"], status["awaits_only_sites"]) == ("rolling", True)
    assert process.exit_code is None
    assert run(world, "rollout undo shop --now --yes --timeout 2m") == ExitCode.OK
    assert hosts(world, 1) == {"n1", "n2"}


@long
@fleet(a=2)
@pytest.mark.parametrize("fault", ["owner", "site"])
def test_standby_does_not_judge_a_revision_that_has_passed(world, monkeypatch, fault) -> None:
    infer = model(2, GOOD)
    infer["env"][FAULT_VARIABLE] = "readings"
    monkeypatch.setattr(readings, "FAULT_FACTOR", 1.0)
    deploy(world, ROLLOUT, infer=model(1, GOOD))
    deploy(world, ROLLOUT, infer=infer)
    (owner,) = hosts(world.run_for(10), 2)
    (standby,) = world.nodes.keys() - {owner}
    world.nodes[owner].cut_power()
    if fault == "site":
        world.nodes[standby].cut_power()
        world.nodes[standby].boot()
    monkeypatch.setattr(readings, "FAULT_FACTOR", BAD / GOOD)  # a batch of bad parts
    assert hosts(world.run_for(150), 2) == {standby}
    assert rollout_status(world)["phase"] == "done"
    monkeypatch.setattr(readings, "FAULT_FACTOR", 1.0)
    finish(world, start_deploy(world, ROLLOUT, infer=model(3, BAD)), ExitCode.ROLLOUT_FAILED)


@long
@fleet(a=2, b=1)
def test_failover_on_an_idle_line_does_not_pass_an_untested_model(world) -> None:
    deploy(world, BY_SITE, infer=model(1, GOOD))
    set_idle(world, is_idle=True)
    process = start_deploy(world.run_for(20), BY_SITE, infer=model(2, BAD))
    canary = wait_for_canary(world)
    world.run_for(2 * BAKE_TIME).nodes[canary].cut_power()
    assert hosts(world.run_for(90), 2) == {"n1", "n2"} - {canary}
    set_idle(world, is_idle=False)
    finish(world, process, ExitCode.ROLLOUT_FAILED)
    assert "n3" not in hosts(world, 2, ever=True)


@long
@fleet(a=1, b=1)
@pytest.mark.parametrize("later", ["deploy", "together", "stop"])
def test_later_revision_does_not_end_the_test_at_an_idle_site(world, monkeypatch, later) -> None:
    rollout = BY_SITE | {"window": {"opens": "@{opens}", "lasts": "1h"}}

    def release(infer: Table, ui: int) -> None:
        settings = {"values": {"opens": "0 * * * *"}, "together": later == "together"}
        submit(world, {"infer": infer, "ui": app(ui)}, rollout=rollout, **settings)
        world.run_for(100)

    release(model(1, GOOD), 1)
    world.nodes["n2"].containers.is_idle = True
    infer = model(2, GOOD)
    infer["env"][FAULT_VARIABLE] = "readings"
    monkeypatch.setattr(readings, "FAULT_FACTOR", 1.0)
    release(infer, 1)
    if later == "stop":
        commands.sign_stops_as_revisions(monkeypatch)
        run(world, "stop shop/ui --yes --timeout 60s")
    else:
        release(infer, 2)
    status = rollout_status(world)
    assert status["version"] == 3
    assert hosts(world, 2) == {"n1", "n2"}
    monkeypatch.setattr(readings, "FAULT_FACTOR", BAD / GOOD)
    set_idle(world, is_idle=False)
    assert hosts(world.run_for(120), 1) == {"n2"}
    assert status["awaits_only_sites"] or later == "stop"


@long
@fleet(a=1, b=1)
def test_change_of_busy_alone_needs_neither_window_nor_readings(world) -> None:
    def infer(build: int, rejects: int, at_most: str) -> Table:
        return model(build, rejects) | {"busy": {"tcp": ":81", "at_most": at_most, "updates": True}}

    deploy(world, BY_SITE, infer=infer(1, GOOD, "1h"))
    finish(world, start_deploy(world, BY_SITE, infer=infer(2, BAD, "1h")), ExitCode.ROLLOUT_FAILED)
    set_idle(world.run_for(15), is_idle=True)
    starts = len(world.container_runs)
    closed = BY_SITE | {"window": {"opens": "0 2 * * *", "lasts": "1h"}}
    process = start_deploy(world, closed, infer=infer(1, GOOD, "2h"))
    assert rollout_status(world.run_for(40))["phase"] == "done"
    finish(world, process)
    assert len(world.container_runs) == starts


@long
@fleet(pilot=1, north=1)
def test_compose_example_of_the_guide_deploys(world) -> None:
    (example,) = manual.code_blocks("guides/update-windows.md", "yaml")
    Path("compose.yaml").write_text(example)
    assert run(world, "deploy compose.yaml --yes --timeout 60s") == ExitCode.OK
    revision = world.hub.state.ledger.deployments["depot"]
    assert revision.rollout.fail_on == ("sorter/misroutes",)
    assert revision.rollout.window.templates
    assert revision.workloads[0].can_delay_updates
