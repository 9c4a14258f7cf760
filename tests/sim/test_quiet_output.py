"""Commands print what changes, and advise a restore only where data may be damaged."""

import json
from pathlib import Path

import pytest

from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from tests.sim import commands
from tests.sim.commands import (
    AVAILABLE,
    CRASH,
    REPLICATED,
    ROLLOUT,
    SERVICE,
    deploy,
    last_output,
    run,
)
from tests.sim.leader_site import BACKUP

pytestmark = pytest.mark.long
world = commands.world
TWO_SITES = pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
DB = REPLICATED | AVAILABLE | {"every": "site", "serves": [5432]}
WEB = SERVICE | {"every": "site", "needs": ["db"]}
NEW_IMAGE = {"image": "registry.example/app:2"}


def write_shop(workloads: dict, **settings: object) -> None:
    manifest = {"name": "shop", "workload": workloads, **settings}
    Path("shop.toml").write_text(toml.format_manifest(manifest))


def output_of(world, line: str, code: ExitCode = ExitCode.OK) -> str:
    assert run(world, line) == code, last_output(world)
    return last_output(world)


@TWO_SITES
@pytest.mark.parametrize(
    "command", ["plan shop.toml", "deploy shop.toml --yes", "rollout undo shop --yes"]
)
def test_old_notes_need_wide_output_but_host_access_and_unprotected_data_do_not(world, command):
    web = WEB | {"volumes": ["/srv/images:/images"], "failover": "available"}
    assert deploy(world, {"db": DB, "web": web}) == ExitCode.OK
    old_notes = ("fails over", "network policy", "network split", "not a backup", "unchanged ")
    for number, option in enumerate(("", "-o wide")):
        write_shop({"db": DB, "web": web | {"env": {"BUILD": str(number)}}})
        if "undo" in command:
            output_of(world.run_for(20), "deploy shop.toml --yes")
        output = output_of(world.run_for(20), f"{command} {option}")
        assert [each in output for each in old_notes] == [bool(option)] * len(old_notes), output
        assert all(each in output for each in ("env", "/srv/images", "unprotected")), output


def test_plan_shows_a_note_that_the_change_makes_true_and_keeps_all_in_json(world):
    assert deploy(world, {"db": REPLICATED | AVAILABLE}) == ExitCode.OK
    write_shop({"db": REPLICATED | AVAILABLE, "web": SERVICE | {"failover": "strict"}})
    output = output_of(world.run_for(20), "plan shop.toml")
    assert ("lease" in output, "not a backup" in output) == (True, False)
    plan = json.loads(output_of(world, "plan shop.toml -o json"))
    assert any("not a backup" in each for each in plan["prospects"])
    assert {each["kind"] for each in plan["changes"]} == {"new", "unchanged"}


def write_project(settings: str) -> None:
    service = "image: registry.example/app:1, healthcheck: {disable: true}, x-edge: {every: site}"
    Path("compose.yaml").write_text(f"name: shop\nservices:\n  web: {{{service}, {settings}}}")


def test_plan_repeats_the_notes_of_a_compose_file_only_in_wide_output(world):
    write_project("privileged: true")
    assert all("privileged" in output_of(world, each) for each in ("plan", "plan", "deploy --yes"))
    assert "privileged" not in output_of(world, "plan")
    assert "privileged" in output_of(world, "plan -o wide")


@pytest.mark.parametrize("setting", ["init: false", "init: true", "pids_limit: 100"])
def test_hold_and_undo_do_not_warn_of_the_defaults_of_compose(world, setting):
    for build in (1, 2):
        write_project(f"{setting}, environment: [BUILD={build}]")
        assert "warning" not in output_of(world, "deploy --yes")
    assert "warning" not in output_of(world, "rollout hold shop --site a --yes")
    assert "warning" not in output_of(world, "rollout undo shop --to 1 --yes")


@pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}])
def test_a_timeout_while_a_job_runs_advises_no_restore(world, monkeypatch, settings):
    workloads = {"db": DB, "gate": {"image": SERVICE["image"], "every": "site", "run": {}}}
    web = WEB | {"needs": ["db", "gate"]}
    assert deploy(world, workloads | {"web": web}, **settings) == ExitCode.OK
    monkeypatch.setattr(runtime, "JOB_DURATION_SECONDS", (600.0, 600.0))
    write_shop(workloads | {"web": web | NEW_IMAGE}, **settings)
    output = output_of(
        world.run_for(20), "deploy shop.toml --yes --timeout 60s", ExitCode.TIMED_OUT
    )
    assert "volumes" not in output


@TWO_SITES
@pytest.mark.parametrize("changed", ["web", "db"])
def test_a_rollback_is_healthy_and_restores_nothing_at_an_offline_site(world, changed):
    workloads = {"db": DB, "web": WEB}
    assert deploy(world, workloads) == ExitCode.OK
    world.run_for(20).nodes["n3"].cut_power()
    workloads[changed] = workloads[changed] | CRASH
    rollout = ROLLOUT | {"waves": ["site=a", "100%"]}
    assert deploy(world.run_for(60), workloads, rollout=rollout) == ExitCode.ROLLOUT_FAILED
    for output in (last_output(world), output_of(world, "rollout status shop")):
        assert "revision 1 is healthy" in output
        assert "restore a backup" not in output
        assert ("warning: the data" in output) == (changed == "db"), output


@pytest.mark.parametrize("settings", [{}, {"together": True}, {"rollout": ROLLOUT}])
def test_failures_of_a_stateless_service_give_no_warning_about_data(world, settings):
    assert deploy(world, {"db": REPLICATED, "web": SERVICE}, **settings) == ExitCode.OK
    for attempt in ("1", "2"):
        web = SERVICE | {"env": CRASH["env"] | {"ATTEMPT": attempt}}
        code = deploy(world.run_for(20), {"db": REPLICATED, "web": web}, **settings)
        assert code == ExitCode.ROLLOUT_FAILED
        assert "warning: the data" not in last_output(world)


@TWO_SITES
def test_only_a_wide_ps_explains_the_restore_of_an_offline_site(world):
    assert deploy(world, {"db": DB}) == ExitCode.OK
    world.run_for(20).nodes["n3"].cut_power()
    assert "promote" not in output_of(world.run_for(60), "ps")
    assert "promote" in output_of(world, "ps -o wide")
    assert "promote" not in output_of(world, "status", ExitCode.FAILURE)


def test_a_deploy_to_an_offline_site_advises_no_restore_and_no_new_device(world):
    assert deploy(world, {"db": REPLICATED, "web": SERVICE}) == ExitCode.OK
    for node in world.run_for(30).nodes.values():
        node.cut_power()
    write_shop({"db": REPLICATED, "web": SERVICE | NEW_IMAGE})
    command = "deploy shop.toml --yes --timeout 30s"
    output = output_of(world.run_for(120), command, ExitCode.TIMED_OUT)
    assert "promote" not in output
    assert "add a" not in output


@TWO_SITES
def test_an_offline_site_hides_no_other_fault_in_status(world):
    assert deploy(world, {"db": DB}) == ExitCode.OK
    for name in ("n1", "n2"):
        world.nodes[name].cut_power()
    world.nodes["n3"].containers.find_fault = lambda _: "unhealthy"
    status = json.loads(output_of(world.run_for(120), "status -o json", ExitCode.FAILURE))
    assert "db~b" in status["deployments"][0]["detail"]


@pytest.mark.parametrize(("failover", "is_due"), [("available", True), ("none", False)])
def test_status_says_when_a_failover_is_due(world, failover, is_due):
    settings = {"failover": failover, "replicate": {"every": "10s", "failover_after": "77s"}}
    assert deploy(world, {"db": REPLICATED | settings}) == ExitCode.OK
    world.nodes[world.run_for(30).container_runs[-1].node].cut_power()
    assert ("77 s" in output_of(world.run_for(10), "status", ExitCode.FAILURE)) == is_due


def test_stop_and_start_name_the_workload_that_they_affect(world):
    web = SERVICE | {"every": "site"}
    assert deploy(world, {"web": web, "debug": web}) == ExitCode.OK
    for target in ("shop/debug", "shop"):
        for command in ("stop", "start"):
            result = output_of(world, f"{command} {target} --site a --yes").splitlines()[-1]
            assert result.partition(":")[0] == target


def test_ps_lists_one_workload_or_replica(world):
    assert deploy(world, {"db": SERVICE, "web": SERVICE | {"replicas": 2}}) == ExitCode.OK
    for target, names in {"web": ["web.1", "web.2"], "web.2": ["web.2"]}.items():
        rows = json.loads(output_of(world, f"ps shop/{target} -o json"))
        assert [each["replica"] for each in rows] == names
    assert "shop/web" in output_of(world, "ps shop/wbe")
    assert "'shop/web'" in output_of(world, "rollout status shop/web", ExitCode.NOT_FOUND)


@pytest.mark.parametrize("world", [{"a": 2}], indirect=True)
@pytest.mark.parametrize(
    "command", ["deploy shop.toml --yes", "node drain {0} --wait", "move shop/db.1 --to {1}"]
)
def test_a_standby_is_not_called_offline_just_after_a_restart_of_the_hub(world, command):
    assert deploy(world, {"db": REPLICATED | AVAILABLE}) == ExitCode.OK
    primary = world.run_for(30).container_runs[-1].node
    (standby,) = world.nodes.keys() - {primary}
    write_shop({"db": REPLICATED | AVAILABLE | NEW_IMAGE})
    world.hub.broker.reconnect(world.hub.broker.sessions[standby])
    world.network.cut_links([(standby, network.BROKER)])
    world.kernel.after(6.0, lambda: world.network.restore_links([(standby, network.BROKER)]))
    world.hub.restart()
    world.hub.state.broker_since = world.hub.now  # as the real hub's client sets it
    world.run_for(1)
    output = output_of(world, command.format(primary, standby))
    assert ("offline" in output, "warning: db" in output) == (False, False), output


@TWO_SITES
def test_a_job_for_an_offline_site_waits_for_it(world):
    world.nodes["n3"].cut_power()
    job = {"image": SERVICE["image"], "every": "site", "run": {}}
    assert deploy(world.run_for(60), {"fix": job}, sites=["b"]) == ExitCode.OK, last_output(world)
    assert "partly deployed" in last_output(world)
    world.nodes["n3"].boot()
    assert [each.node for each in world.run_for(90).container_runs] == ["n3"]


@TWO_SITES
def test_single_devices_and_prepared_sites_are_warned_of_once(world):
    def deploy_build(build, *sites):
        workloads = {"db": DB | {"backup": BACKUP, "env": {"BUILD": build}}}
        assert deploy(world.run_for(20), workloads, sites=["a", "b", *sites]) == ExitCode.OK
        return commands.warnings(world)

    output_of(world, "secret generate shop/password --yes")
    for build, is_first in (("1", True), ("2", False)):
        warnings = deploy_build(build, "later")
        assert ("site b can hold" in warnings, "later" in warnings) == (is_first, is_first)
    assert "typo" in deploy_build("3", "later", "typo")
    assert "site b can hold" in output_of(world, "plan shop.toml -o wide")


@TWO_SITES
def test_a_site_whose_devices_are_revoked_is_not_unknown(world):
    output_of(world, "node revoke n3 --yes")
    output = output_of(world, "secret generate shop/password --site b --yes")
    assert ("revoked" in output, "no site" in output) == (True, False)


@TWO_SITES
def test_the_hold_of_a_revoked_site_refuses_no_deploy(world):
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    output_of(world, "rollout hold shop --site b --yes")
    output_of(world, "node revoke n3 --yes")
    assert deploy(world.run_for(20), {"db": DB | NEW_IMAGE}) == ExitCode.OK, last_output(world)
