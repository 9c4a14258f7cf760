"""The values in a site's record reach its replicas, and a change spreads site by site."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.documents import SiteRecord, schemas
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from edge.tools.sim.operator import DEPLOY_TIME
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation, simulation_with_files
from hub.fleet.devices import ReceivedReport
from tests.sim.closing import Pager
from tests.sim.combined import diagnosis, edgectl
from tests.sim.combined.facts import Facts
from tests.sim.commands import (
    AVAILABLE,
    REPLICATED,
    ROLLOUT,
    SERVICE,
    deploy,
    last_output,
    run,
    write,
)
from tests.sim.sites import output_of

pytestmark = pytest.mark.long
PER_SITE = SERVICE | {"every": "site"}
WEB = PER_SITE | {"env": {"SIM_FAULT": "@{mode}"}}
NIGHTLY = {"image": SERVICE["image"], "every": "site", "run": {"at": "0 2 * * *"}}


@pytest.fixture
def world(request: pytest.FixtureRequest) -> Iterator[Simulation]:
    scenario = Scenario(seed=1, sites=request.param, deployments={}, duration=0.0)
    with (
        simulation_with_files(scenario) as simulation,
        edgectl.workstation(simulation, Facts(simulation).record),
    ):
        yield simulation.run(DEPLOY_TIME)


def sites(**counts: int) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("world", [counts], indirect=True, ids=[""])


def import_values(world: Simulation, column: str = "mode", **texts: str) -> int:
    rows = "".join(f"{site},{text}\n" for site, text in texts.items())
    Path("sites.csv").write_text(f"site,{column}\n{rows}")
    return run(world, "site import sites.csv --yes")


def modes(world: Simulation, prefix: str = "shop/web") -> list[str]:
    """Return the value with which each replica was last started."""
    newest = {each.slot: each for each in world.container_runs if each.slot.startswith(prefix)}
    return [newest[slot].workload.env["SIM_FAULT"] for slot in sorted(newest)]


def start_count(world: Simulation, prefix: str = "shop/") -> int:
    return sum(each.slot.startswith(prefix) for each in world.container_runs)


def records_on(world: Simulation, node: str) -> dict[str, int]:
    records = world.nodes[node].daemon.agent.ledger.newest(SiteRecord)
    return {site: each.version for site, each in records.items()}


def problems() -> str:
    current = (each for each in diagnosis.current_problems() if each.needs_attention)
    return "\n".join(f"{each.summary}; {each.advice}" for each in current)


@sites(a=2, b=1)
def test_values_reach_only_their_own_site_and_its_standby(world) -> None:
    assert import_values(world, a="one", b="two") == ExitCode.OK
    assert deploy(world, {"web": WEB | {"failover": "available"}}) == ExitCode.OK
    assert modes(world) == ["one", "two"]
    assert [records_on(world, node) for node in ("n1", "n2", "n3")] == [{"a": 1}] * 2 + [{"b": 1}]
    (first,) = (each for each in world.container_runs if each.slot == "shop/web~a")
    world.nodes[first.node].cut_power()
    assert modes(world.run_for(120)) == ["one", "two"]
    assert start_count(world, "shop/web~a") == 2


@sites(a=1, b=1)
def test_replica_waits_for_its_first_value_and_names_it(world) -> None:
    assert run(world, "site set a mode=one") == ExitCode.OK
    assert deploy(world, {"web": WEB}) != ExitCode.OK
    assert "edgectl site set b mode=VALUE" in last_output(world)
    assert deploy(world, {"web": WEB}, "--allow-unplaced") == ExitCode.OK
    assert modes(world) == ["one"]
    assert "edgectl site set b mode=VALUE" in problems()
    assert run(world, "site set b mode=two") == ExitCode.OK
    assert modes(world.run_for(15)) == ["one", "two"]
    assert not problems()


@sites(a=1, b=1)
def test_mistyped_key_signs_nothing(world) -> None:
    assert import_values(world, a="one", b="two") == ExitCode.OK
    assert deploy(world, {"web": PER_SITE | {"env": {"MODE": "@{mdoe}"}}}) != ExitCode.OK
    assert "@{mode}" in last_output(world)
    assert not world.monitor.signed


@sites(a=1, b=1)
def test_label_and_manifest_take_precedence(world) -> None:
    assert import_values(world, a="one", b="two") == ExitCode.OK
    assert run(world, "node label n1 mode=label") == ExitCode.OK
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    assert run(world, "site set a mode=crash") == ExitCode.OK
    assert modes(world.run_for(15)) == ["label", "two"]
    assert deploy(world, {"web": WEB}, values={"mode": "default"}) == ExitCode.OK
    assert modes(world) == ["label", "default"]


@sites(a=1, b=1)
def test_key_that_is_only_a_label_still_selects_devices(world) -> None:
    assert run(world, "node label n1 mode=label") == ExitCode.OK
    assert deploy(world, {"web": WEB | {"every": "*"}}) == ExitCode.OK
    assert modes(world) == ["label"]


@sites(a=1, b=1, c=1)
@pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}], ids=["default", "rollout"])
def test_bad_value_stops_at_the_first_site_until_it_is_fixed(world, settings) -> None:
    assert import_values(world, a="old", b="old", c="old") == ExitCode.OK
    assert deploy(world, {"web": WEB}, **settings) == ExitCode.OK
    assert import_values(world, a="crash", b="crash", c="crash") == ExitCode.ROLLOUT_FAILED
    assert sorted(modes(world.run_for(60))) == ["crash", "old", "old"]
    assert "edgectl site set" in problems()
    assert import_values(world, a="crash", b="crash", c="crash") == ExitCode.ROLLOUT_FAILED
    assert import_values(world, a="new", b="new", c="new") == ExitCode.OK
    assert modes(world) == ["new"] * 3
    assert json.loads(output_of(world, "status -o json"))["ok"]


@sites(a=1, b=1)
def test_restarts_of_hub_and_device_release_no_value(world) -> None:
    assert import_values(world, a="old", b="old") == ExitCode.OK
    web = WEB | {"replicas": 2}
    assert deploy(world, {"web": web}, rollout=ROLLOUT) == ExitCode.OK
    assert import_values(world, a="crash", b="crash") == ExitCode.ROLLOUT_FAILED
    for node in world.nodes.values():
        node.cut_power()
    world.run_for(10).hub.restart()
    for node in world.nodes.values():
        node.boot()
    assert sorted(modes(world.run_for(400))) == ["crash", "old", "old", "old"]


@sites(a=1, b=1, c=1)
def test_slow_failure_in_one_deployment_stops_the_value_for_the_other(world) -> None:
    assert import_values(world, a="old", b="old", c="old") == ExitCode.OK
    assert deploy(world, {"web": WEB}, rollout={"healthy_for": "20s"}) == ExitCode.OK
    tolerant = PER_SITE | {"env": {"MODE": "@{mode}"}}
    for name in ("aaa", "zzz"):
        assert deploy(world, {"web": tolerant}, name=name, rollout=ROLLOUT) == ExitCode.OK
    assert import_values(world, a="crash", b="crash", c="crash") == ExitCode.ROLLOUT_FAILED
    assert sorted(modes(world.run_for(300))) == ["crash", "old", "old"]
    started = world.kernel.now
    assert import_values(world, a="new", b="new", c="new") == ExitCode.OK
    assert modes(world) == ["new"] * 3
    assert world.kernel.now - started < 200


@sites(a=1, b=1)
def test_only_users_of_a_changed_value_restart(world) -> None:
    assert import_values(world, a="old", b="old") == ExitCode.OK
    once = {"image": SERVICE["image"], "every": "site", "run": {}, "env": {"MODE": "@{mode}"}}
    assert deploy(world, {"web": WEB, "db": PER_SITE, "migrate": once}) == ExitCode.OK
    before = start_count(world.run_for(15))
    assert run(world, "site set a phone=1 timezone=Asia/Tokyo") == ExitCode.OK
    assert run(world, "site set a phone=2 timezone=UTC") == ExitCode.OK
    assert start_count(world.run_for(15)) == before
    assert run(world, "site set a mode=new") == ExitCode.OK
    assert start_count(world.run_for(30)) == before + 1
    assert modes(world) == ["new", "old"]


@sites(a=1, b=1)
def test_failure_holds_back_no_unused_value(world) -> None:
    assert import_values(world, "mode,phone", a="old,1", b="old,1") == ExitCode.OK
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    assert run(world, "site set a mode=crash") == ExitCode.ROLLOUT_FAILED
    assert run(world, "site set b phone=2") == ExitCode.OK
    assert records_on(world.run_for(5), "n2") == {"b": 2}


@sites(a=1)
def test_busy_application_delays_a_changed_value(world) -> None:
    assert run(world, "site set a mode=old") == ExitCode.OK
    busy = {"busy": {"tcp": ":81", "at_most": "1h", "updates": True}}
    assert deploy(world, {"web": WEB | busy}) == ExitCode.OK
    (container,) = world.container_runs
    container.is_busy = True
    assert run(world, "site set a mode=new --timeout 60s") == ExitCode.TIMED_OUT
    assert container.is_running
    container.is_busy = False
    assert modes(world.run_for(60)) == ["new"]


@sites(a=1)
def test_changed_value_does_not_interrupt_or_repeat_a_running_job(world, monkeypatch) -> None:
    monkeypatch.setattr(runtime, "JOB_DURATION_SECONDS", (120.0, 120.0))
    assert run(world, "site set a mode=old") == ExitCode.OK
    env = {"MODE": "@{mode}"}
    write({"migrate": {"image": SERVICE["image"], "every": "site", "run": {}, "env": env}})
    assert run(world, "deploy shop.toml --yes --timeout 5s") == ExitCode.TIMED_OUT
    (container,) = world.run_for(15).container_runs
    assert container.is_running
    assert run(world, "site set a mode=new") == ExitCode.OK
    assert world.run_for(200).container_runs == [container]
    assert container.exit_code == 0


@sites(a=1, b=1)
def test_value_that_would_stop_a_replica_is_refused(world) -> None:
    columns = "mode,hour,timezone"
    assert import_values(world, columns, a="x,2,Asia/Tokyo", b="x,25,UTC") == ExitCode.OK
    job = NIGHTLY | {"run": {"at": "0 @{hour} * * *", "zone": "@{timezone}"}}
    assert deploy(world, {"web": WEB, "job": job}) == ExitCode.FAILURE
    assert not world.monitor.signed
    assert run(world, "site set b hour=3") == ExitCode.OK
    assert deploy(world, {"web": WEB, "job": job}) == ExitCode.OK
    for change in ("hour=25", "--unset hour", "--unset mode", "--unset timezone"):
        assert run(world, f"site set a {change}") == ExitCode.FAILURE
    assert records_on(world.run_for(5), "n1") == {"a": 1}
    replicas = world.nodes["n1"].daemon.agent.replicas()
    (schedule,) = (each.workload.run for each in replicas if each.workload.run)
    assert (schedule.at, schedule.zone) == ("0 2 * * *", "Asia/Tokyo")


@sites(a=1, b=1)
def test_each_site_updates_in_the_window_of_its_record(world) -> None:
    assert import_values(world, "values.opens", a="* * * * *", b="0 0 29 2 *") == ExitCode.OK
    rollout = ROLLOUT | {
        "window": {"opens": "@{opens}", "lasts": "1h"},
        "waves": ["site=a", "100%"],
    }
    for mode in ("old", "new"):
        deploy(world, {"web": PER_SITE | {"env": {"SIM_FAULT": mode}}}, rollout=rollout)
    assert modes(world.run_for(60)) == ["new", "old"]
    assert import_values(world, "values.opens", b="* * * * *") == ExitCode.OK
    assert modes(world.run_for(120)) == ["new", "new"]


@sites(a=1)
def test_apply_signs_values_together_with_their_first_use(world) -> None:
    folder = Path("fleet")
    folder.mkdir()
    manifest = toml.format_manifest({"name": "shop", "workload": {"web": WEB}})
    (folder / "shop.toml").write_text(manifest)
    for mode in ("one", "two"):
        (folder / "fleet.toml").write_text(f'[site.a]\nvalues.mode = "{mode}"\n')
        assert run(world, "apply fleet --yes") == ExitCode.OK
        assert modes(world) == [mode]
    assert list(world.monitor.signed) == [("shop", 1)]


@sites(a=1)
def test_compose_file_takes_a_value_without_declaring_it(world) -> None:
    assert run(world, "site set a mode=one") == ExitCode.OK
    web = {"image": SERVICE["image"], "environment": {"SIM_FAULT": "@{mode}"}}
    project = {"name": "shop", "services": {"web": web}, "x-edge": {"every": "site"}}
    Path("compose.yaml").write_text(json.dumps(project))
    assert run(world, "deploy compose.yaml --yes") == ExitCode.OK
    assert modes(world) == ["one"]


@sites(a=2)
def test_device_of_the_previous_release_gets_the_record_after_its_upgrade(
    world, monkeypatch
) -> None:
    old = {"n2"}
    reported = ReceivedReport.schema.fget

    def schema(latest: ReceivedReport) -> int:
        return schemas.OLDEST_SCHEMA if latest.report.node in old else reported(latest)

    monkeypatch.setattr(ReceivedReport, "schema", property(schema))
    assert run(world, "site set a mode=one") == ExitCode.OK
    assert deploy(world, {"db": SERVICE | {"every": "*"}}, name="other") == ExitCode.OK
    deploy(world, {"web": WEB | {"every": "*"}}, "--allow-unplaced")
    assert (records_on(world.run_for(60), "n1"), records_on(world, "n2")) == ({"a": 1}, {})
    assert not start_count(world, "shop/web@n2")
    old.clear()
    world.nodes["n2"].restart_daemon()
    assert records_on(world.run_for(30), "n2") == {"a": 1}
    assert deploy(world, {"web": WEB | {"every": "*"}}) == ExitCode.OK
    assert modes(world) == ["one", "one"]


@sites(a=2, b=1)
@pytest.mark.parametrize("route", ["bundle", "neighbour"])
def test_changed_value_reaches_an_offline_device(world, tmp_path, route) -> None:
    assert import_values(world, a="old", b="old") == ExitCode.OK
    assert deploy(world, {"web": WEB | {"every": "*"}}) == ExitCode.OK
    cut = ["n1", "n2"] if route == "bundle" else ["n2"]
    world.run_for(30).network.cut_links(network.links_of_host(network.BROKER, cut))
    run(world.run_for(120), "site set a mode=new")
    if route == "bundle":
        world.nodes["n1"].import_bundle(world.operator.export_bundle("a", tmp_path))
    assert modes(world.run_for(180)) == ["new", "new", "old"]
    assert records_on(world, "n2") == {"a": 2}


@sites(a=2, b=1)
def test_values_follow_a_group_to_its_standby(world) -> None:
    assert import_values(world, a="old", b="old") == ExitCode.OK
    workloads = {"web": WEB | AVAILABLE, "db": REPLICATED | PER_SITE | AVAILABLE}
    assert deploy(world, workloads, together=True) == ExitCode.OK, last_output(world)
    assert run(world, "site set a mode=new") == ExitCode.OK, last_output(world)
    assert modes(world) == ["new", "old"]
    assert start_count(world, "shop/db~a") == 1
    (first,) = (each for each in world.container_runs if each.slot == "shop/db~a")
    world.run_for(30).nodes[first.node].cut_power()
    assert modes(world.run_for(120)) == ["new", "old"]
    assert [start_count(world, each) for each in ("shop/db~a", "shop/web~a")] == [2, 3]


@sites(a=3)
@pytest.mark.timeout(600)
def test_bad_value_stops_at_one_standby_of_a_leader(world) -> None:
    assert run(world, "site set a mode=old") == ExitCode.OK
    web = WEB | {"every": "*", "leader": True, "volumes": ["data:/data"]}
    assert deploy(world, {"web": web}) == ExitCode.OK, last_output(world)
    assert run(world, "site set a mode=new") == ExitCode.OK, last_output(world)
    assert modes(world) == ["new"] * 3
    before = len(world.container_runs)
    assert run(world, "site set a mode=crash") == ExitCode.ROLLOUT_FAILED, last_output(world)
    assert sorted(modes(world.run_for(60))) == ["crash", "new", "new"]
    assert len({each.slot for each in world.container_runs[before:]}) == 1


@sites(a=1, b=1)
def test_missing_value_raises_an_alert_until_it_is_set(world) -> None:
    assert run(world, "site set a mode=one") == ExitCode.OK
    assert deploy(world, {"web": WEB}, "--allow-unplaced") == ExitCode.OK
    pager = Pager(world)
    pager.wait(7)
    assert pager.alerts.firing
    assert run(world, "site set b mode=two") == ExitCode.OK
    pager.wait(7)
    assert not pager.alerts.firing
