"""`edgectl stop`, `start` and `scale` sign an order beside the revision, which rollouts keep."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import documents
from edge.documents import SiteStop
from edge.tools.ctl.actions import stops
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import fleet, network
from edge.tools.sim.simulation import Simulation
from tests.sim import canaries, commands
from tests.sim.commands import DATA, REPLICATED, SERVICE, deploy, last_output, run
from tests.sim.sites import (
    BY_SITE,
    QUICK,
    app,
    as_operator_who_leaves,
    builds_of,
    newest,
    output_of,
    phase,
    submit,
    three_sites,
)

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
MIGRATION = {"image": "registry.example/app:1", "run": {}}
SLOW = BY_SITE | {"healthy_for": "30s", "progress_deadline": "200s"}


def numbered(build: int, fault: str = "", **settings: object) -> dict:
    return {key: e for key, e in app(build, fault).items() if key != "every"} | settings


def command(world: Simulation, line: str) -> int:
    return run(world, f"{line} --yes --timeout 60s")


def running(world: Simulation, workload: str = "") -> list[str]:
    slots = (each.slot.removeprefix("shop/") for each in world.container_runs if each.is_running)
    return sorted(each for each in slots if each.startswith(workload))


def starts(world: Simulation, workload: str) -> int:
    return sum(each.workload.name == workload for each in world.container_runs)


def apply(world: Simulation, workloads: dict) -> int:
    Path("fleet").mkdir(exist_ok=True)
    Path("fleet/fleet.toml").write_text("")
    text = toml.format_manifest({"name": "shop", "workload": workloads})
    Path("fleet/shop.toml").write_text(text)
    return command(world, "apply fleet")


def test_commands_sign_no_revision_and_repeat_no_job(world) -> None:
    assert deploy(world, {"web": SERVICE, "migrate": MIGRATION}) == ExitCode.OK
    steps = {
        "scale shop/web 3": ["web.1", "web.2", "web.3"],
        "scale shop/web 2": ["web.1", "web.2"],
        "stop shop/web": [],
        "start shop/web": ["web.1", "web.2"],
        "stop shop": [],
        "start shop": ["web.1", "web.2"],
        "scale shop/web 0": [],
        "scale shop/web 1": ["web.1"],
    }
    for line, replicas in steps.items():
        for _ in range(2):
            assert command(world, line) == ExitCode.OK
            assert running(world) == replicas
        assert run(world, "status") == ExitCode.OK
    assert (newest(world).version, starts(world, "migrate")) == (1, 1)
    order = world.hub.state.ledger.fleet_order("shop")
    assert order.is_empty
    assert order.version == len(steps)


@long
def test_a_stop_interrupts_a_running_job_and_a_start_repeats_it(world) -> None:
    submit(world, {"migrate": MIGRATION | {"run": {"timeout": "1h", "retries": 1}}})
    while not running(world):
        world.run_for(0.1)
    assert running(world) == ["migrate.1"]
    assert command(world, "stop shop") == ExitCode.OK
    (attempt,) = world.container_runs
    assert attempt.was_stopped
    world.run_for(120.0)
    assert run(world, "status") == command(world, "start shop") == ExitCode.OK
    assert [each.exit_code == 0 for each in world.container_runs] == [False, True]


def test_a_stop_removes_the_containers_and_is_shown(world) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    result = json.loads(output_of(world, "stop shop --yes -o json").partition("again\n")[2])
    assert result == {"name": "shop", "version": 1, "replicas": []}
    assert not any(each.daemon.agent.observed.containers for each in world.nodes.values())
    status = json.loads(output_of(world, "status -o json"))
    assert (status["deployments"][0]["state"], status["stopped_sites"]) == ("stopped", [])
    assert json.loads(output_of(world, "get deployments -o json"))[0]["stopped"] == ["web"]


@three_sites
@pytest.mark.parametrize("ending", ["rollout abort shop", "rollout undo shop --yes"])
def test_orders_work_in_a_paused_rollout_and_survive_its_rollback(world, ending) -> None:
    assert deploy(world, {"web": app(1), "db": app(1)}, rollout=BY_SITE) == ExitCode.OK
    submit(world, {"web": app(2), "db": app(2)}, rollout=SLOW)
    world.run_for(10.0)
    assert run(world, "rollout pause shop") == ExitCode.OK
    assert command(world, "stop shop/db") == command(world, "scale shop/web 2") == ExitCode.OK
    assert (len(running(world, "web")), running(world, "db")) == (6, [])
    first = (e for e in world.container_runs if e.is_running and "." not in e.slot)
    assert sorted(each.workload.env["BUILD"] for each in first) == ["1", "1", "2"]
    assert phase(world) == "paused"
    before = starts(world, "db")
    assert run(world, ending) == ExitCode.OK
    world.run_for(90.0)
    assert (len(running(world, "web")), starts(world, "db")) == (6, before)
    assert set(builds_of(world, "web").values()) == {"1"}
    assert command(world, "start shop") == ExitCode.OK
    world.run_for(90.0)
    assert list(builds_of(world, "db").values()) == ["1"] * 3


@long
@pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
def test_orders_survive_a_rollback_without_the_hub(world) -> None:
    assert deploy(world, {"web": numbered(1), "db": numbered(1)}, rollout=QUICK) == ExitCode.OK
    submit(world, {"web": numbered(2, "unhealthy"), "db": numbered(1)}, rollout=QUICK)
    assert command(world, "stop shop/db") == ExitCode.OK
    run(world, "scale shop/web 2 --yes --timeout 3s")
    world.network.cut_links(network.links_of_host("n1", [network.BROKER]))
    world.run_for(90.0)
    world.nodes["n1"].reboot()
    world.run_for(90.0)
    assert running(world) == ["web.1", "web.2"]
    assert {e.workload.env["BUILD"] for e in world.container_runs if e.is_running} == {"1"}


@long
def test_orders_apply_to_both_sides_of_a_blue_green_rollout(world) -> None:
    rollout = QUICK | {"strategy": "blue-green"}
    for build in (1, 2):
        assert deploy(world, {"web": numbered(build)}, rollout=rollout) == ExitCode.OK
    for line, count in (("stop shop", 0), ("start shop", 2), ("scale shop 2", 4)):
        assert command(world, line) == ExitCode.OK
        assert len(running(world) if not count else running(world.run_for(10.0))) == count
    assert run(world, "rollout abort shop") == ExitCode.OK
    assert running(world.run_for(30.0)) == ["web.1", "web.2"]
    assert set(builds_of(world, "web").values()) == {"1"}


@long
@three_sites
def test_orders_do_not_wait_for_an_update_window(world) -> None:
    assert deploy(world, {"web": app(1)}, rollout=BY_SITE) == ExitCode.OK
    window = {"opens": "0 0 29 2 *", "lasts": "1h"}
    submit(world, {"web": app(2)}, rollout=BY_SITE | {"window": window})
    for line, count in (("scale shop 2", 6), ("stop shop", 0), ("start shop", 6)):
        assert command(world, line) == ExitCode.OK
        assert len(running(world)) == count


@three_sites
@pytest.mark.parametrize("settings", [{}, {"rollout": BY_SITE}], ids=["default", "waves"])
def test_a_deploy_ends_the_orders_without_starting_the_old_revision(world, settings) -> None:
    assert deploy(world, {"web": app(1), "db": app(1)}, **settings) == ExitCode.OK
    assert command(world, "stop shop/db") == command(world, "scale shop/web 2") == ExitCode.OK
    before = len(world.container_runs)
    assert deploy(world, {"web": app(2), "db": app(2)}, **settings) == ExitCode.OK
    assert "was stopped" in commands.warnings(world)
    assert {each.workload.env["BUILD"] for each in world.container_runs[before:]} == {"2"}
    assert len(running(world, "db")) == 3
    world.run_for(20.0)
    assert len(running(world, "web")) == 3
    assert run(world, "status") == ExitCode.OK


@long
@three_sites
def test_a_failed_deploy_returns_to_the_stop(world) -> None:
    assert deploy(world, {"web": app(1)}, rollout=BY_SITE) == ExitCode.OK
    assert command(world, "stop shop") == ExitCode.OK
    assert deploy(world, {"web": app(2, "crash")}, rollout=BY_SITE) == ExitCode.ROLLOUT_FAILED
    world.run_for(30.0)
    assert not running(world)
    assert command(world, "start shop") == ExitCode.OK
    assert list(builds_of(world, "web").values()) == ["1"] * 3


def test_an_unchanged_deploy_ends_the_orders_but_an_unchanged_apply_does_not(world) -> None:
    workloads = {"web": SERVICE, "db": SERVICE}
    assert apply(world, workloads) == ExitCode.OK
    assert command(world, "stop shop/db") == command(world, "scale shop/web 3") == ExitCode.OK
    assert apply(world, workloads) == ExitCode.OK
    world.run_for(10.0)
    assert running(world) == ["web.1", "web.2", "web.3"]
    assert deploy(world, workloads) == ExitCode.OK
    assert (running(world), newest(world).version) == (["db.1", "web.1"], 1)
    assert command(world, "stop shop") == ExitCode.OK
    assert apply(world, workloads | {"web": numbered(2)}) == ExitCode.OK
    assert running(world) == ["db.1", "web.1"]


@long
@pytest.mark.parametrize("settings", [{}, {"rollout": QUICK}], ids=["default", "waves"])
@pytest.mark.parametrize(
    "line", ["release shop/web registry.example/app:2", "rollout undo shop", "key"]
)
@pytest.mark.parametrize("order", ["stop shop", "stop shop/web", "scale shop/web 1"])
def test_other_revisions_keep_the_orders(world, order, line, settings) -> None:
    canaries.add_deploy_key(world)
    for build in (3, 1):
        web = numbered(build, replicas=3, deploy_keys=["ci"])
        assert deploy(world, {"web": web, "db": SERVICE}, **settings) == ExitCode.OK
    assert command(world, order) == ExitCode.OK
    before = running(world)
    if line == "key":
        world.run_for(30.0)
        assert canaries.release(world, fallback=2) == ExitCode.OK
    elif line.startswith("release") and order.startswith("stop"):  # nothing could test it
        assert run(world, line) == ExitCode.FAILURE
        return
    else:
        assert run(world, f"{line} --timeout 60s") == ExitCode.OK
    assert (running(world), newest(world).version) == (before, 3)
    assert world.hub.state.ledger.signed_deployments["shop"].workloads_by_name["web"].replicas == 3
    assert command(world, "start shop") == ExitCode.OK
    world.run_for(60.0)
    assert {e.version for n in world.nodes.values() for e in n.daemon.agent.assigned.values()} == {
        3
    }
    assert run(world, "status") == ExitCode.OK


@long
def test_a_scaled_replica_can_be_moved_and_fails_over(world) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    assert command(world, "scale shop 2") == ExitCode.OK
    (free,) = world.nodes.keys() - {each.node for each in world.container_runs}
    assert command(world, f"move shop/web.2 --to {free}") == ExitCode.OK
    world.run_for(30.0)
    world.network.cut_links(network.links_of_host(network.BROKER, world.nodes))
    world.nodes[free].cut_power()
    world.run_for(90.0)
    assert running(world) == ["web.1", "web.2"]


@long
@pytest.mark.parametrize("workload", [DATA, REPLICATED], ids=["local", "replicated"])
def test_a_stopped_replica_starts_again_with_its_data(world, workload) -> None:
    assert deploy(world, {"db": workload}) == ExitCode.OK
    world.run_for(30.0)
    holders = {name for name, e in world.nodes.items() if e.storage.find_volumes("shop", ["data"])}
    assert command(world, "stop shop") == ExitCode.OK
    world.run_for(600.0)
    assert all(world.nodes[name].storage.find_volumes("shop", ["data"]) for name in holders)
    assert run(world, "status") == command(world, "start shop") == ExitCode.OK
    assert len({each.node for each in world.container_runs}) == 1


@long
def test_an_autoscaled_workload_stops_and_starts(world) -> None:
    web = SERVICE | {"replicas": {"min": 2, "max": 4}, "resources": {"cpus": 0.5}}
    assert deploy(world, {"web": web}) == ExitCode.OK
    assert command(world, "scale shop 3") == ExitCode.FAILURE
    assert command(world, "stop shop") == ExitCode.OK
    world.run_for(400.0)
    assert not running(world)
    assert command(world, "start shop") == ExitCode.OK
    assert running(world) == ["web.1", "web.2"]


@long
@pytest.mark.parametrize("line", ["stop shop", "scale shop 1"])
def test_an_offline_device_is_no_success_and_learns_from_a_neighbour(world, line) -> None:
    assert deploy(world, {"web": SERVICE | {"replicas": 3, "failover": "none"}}) == ExitCode.OK
    last = next(each.node for each in world.container_runs if each.slot == "shop/web.3")
    others = [*(world.nodes.keys() - {last}), network.BROKER]
    world.network.cut_links(network.links_of_host(last, others))
    world.run_for(120.0)
    for _ in range(2):
        assert command(world, line) == ExitCode.TIMED_OUT
    world.network.restore_links(network.links_of_host(last, others[:-1]))
    world.run_for(120.0)
    assert running(world) == ([] if line == "stop shop" else ["web.1"])


@long
@three_sites
def test_the_orders_for_one_site_and_for_all_are_independent(world) -> None:
    assert deploy(world, {"web": app(1)}) == ExitCode.OK
    assert command(world, "stop shop --site b") == command(world, "stop shop") == ExitCode.OK
    assert command(world, "start shop --site a") == ExitCode.FAILURE
    assert command(world, "start shop") == ExitCode.OK
    assert running(world) == ["web~a", "web~c"]
    assert command(world, "stop shop") == command(world, "start shop --site b") == ExitCode.OK
    assert not running(world)


@long
def test_a_new_deployment_of_the_same_name_has_no_orders(world) -> None:
    assert deploy(world, {"web": SERVICE, "db": SERVICE}) == ExitCode.OK
    assert command(world, "stop shop/db") == command(world, "scale shop/web 2") == ExitCode.OK
    assert command(world, "delete shop") == ExitCode.OK
    assert deploy(world, {"web": SERVICE, "db": SERVICE}) == ExitCode.OK
    assert running(world) == ["db.1", "web.1"]


@long
def test_the_orders_of_a_removed_operator_stay_and_can_be_countersigned(world) -> None:
    assert deploy(world, {"web": SERVICE, "db": SERVICE}) == ExitCode.OK
    with as_operator_who_leaves(world):
        assert command(world, "stop shop/db") == command(world, "scale shop/web 2") == ExitCode.OK
    world.hub.restart()
    world.run_for(30.0)
    assert running(world) == ["web.1", "web.2"]
    assert command(world, "scale shop/web 3") == ExitCode.NOT_ALLOWED
    assert run(world, "operator countersign leaver --yes") == ExitCode.OK
    assert command(world, "start shop/db") == ExitCode.OK
    assert running(world) == ["db.1", "web.1", "web.2"]


@long
def test_devices_ignore_an_order_that_only_the_hub_has_accepted(world) -> None:
    assert deploy(world, {"web": SERVICE, "db": SERVICE}) == ExitCode.OK
    order = SiteStop(
        fleet=fleet.FLEET_NAME,
        name="shop",
        site="",
        version=1,
        issued_at=world.hub.now,
        workloads=("db",),
        replicas={"web": 3},
    )
    data = documents.sign(order, fleet.signing_key("hub"))
    state = world.hub.state
    state.add_hub_signed_document(order, documents.identity(order), data)
    assert run(world, "node label n1 role=any") == ExitCode.OK  # makes the hub schedule again
    world.run_for(30.0)
    assert "shop/web.3" in state.placement.places
    assert running(world) == ["db.1", "web.1"]


@pytest.mark.parametrize(
    ("line", "replicas"),
    [("start shop", 3), ("scale shop 2", 2), ("scale shop 1", 1), ("deploy shop.toml", 1)],
)
def test_a_stored_revision_with_a_stop_and_a_count_keeps_working(world, line, replicas) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    (web,) = newest(world).workloads
    workloads = (overrides.stop_workload(overrides.scale_workload(web, 3)),)
    stored = replace(newest(world), version=2, parent="", workloads=workloads)
    assert not world.hub.submit(documents.sign(stored, fleet.signing_key("operator")))
    world.run_for(10.0)
    assert not running(world)
    assert command(world, line) == ExitCode.OK
    assert len(running(world)) == replicas


@long
def test_a_device_on_trial_gets_a_revision_and_no_count(world) -> None:
    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    world.nodes["n3"].daemon.agent.intake.schema_limit = stops.FLEET_ORDER_SCHEMA - 1
    assert run(world, "node label n3 role=any") == ExitCode.OK  # makes it report
    world.run_for(30.0)
    assert command(world, "scale shop 2") == ExitCode.FAILURE
    assert "n3" in last_output(world)
    assert command(world, "stop shop") == ExitCode.OK
    assert (running(world), newest(world).version) == ([], 2)
    assert command(world, "start shop") == ExitCode.OK
    assert (running(world), newest(world).version) == (["web.1"], 3)
    assert world.hub.state.ledger.fleet_order("shop") is None
