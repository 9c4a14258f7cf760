"""``needs`` across the devices of a site, with the real commands in a simulated fleet."""

from pathlib import Path

import pytest

from edge.health.problems import Kind
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.volumes import failed_update
from node.failover.readiness import DEPENDENCY_WAIT, READINESS_FILE
from tests.sim import north_and_south
from tests.sim.combined import diagnosis
from tests.sim.commands import CRASH, SERVICE, run
from tests.sim.north_and_south import (
    APP,
    FIRST_SITE_FIRST,
    NORTH,
    ORDER,
    PER_SITE,
    ROLLOUT,
    SOUTH,
    device_of,
    disconnect,
    run_until,
    runs,
    serving,
    two_sites,
)

world = north_and_south.world
pytestmark = pytest.mark.long
SHOP = {
    "db": PER_SITE | {"require": {"role": "db"}, "volumes": ["data:/data"]},
    "migrate": APP
    | {"every": "site", "failover": "strict", "run": {"retries": 0}, "needs": ["db"]},
    "web": PER_SITE | APP | {"replicas": 2, "needs": ["db", "migrate"]},
    "till": SERVICE | {"every": "role=app", "needs": ["db", "web"]},
}
REPLICATED = {
    "require": {},
    "prefer": {"role": "db"},
    "failover": "strict",
    "replicate": {"every": "1m"},
}


def deploy(world, tag: int, options: str = "--timeout 200s", rollout=ROLLOUT, **changes) -> int:
    image = {"image": f"registry.example/app:{tag}"}
    workloads = {name: each | image | changes.get(name, {}) for name, each in SHOP.items()}
    manifest = {"name": "shop", "workload": workloads} | ({"rollout": rollout} if rollout else {})
    Path("shop.toml").write_text(toml.format_manifest(manifest))
    return run(world, f"deploy shop.toml --yes {options}")


def all_at(revision: int) -> dict[str, list[int]]:
    return {"db": [revision], "web": [revision] * 2, "till": [revision] * 2}


def assert_order(world, since: float, names=ORDER, nodes=NORTH) -> None:
    ready_at = since
    for name in names:
        first = runs(world, name, since, nodes)[0]
        assert first.began_at >= ready_at, name
        ready_at = first.ended_at if first.attempt else first.began_at


def assert_rolled_back_in_order(world) -> None:
    new_web, new_db = ([e for e in runs(world, name) if e.version == 2] for name in ("web", "db"))
    assert max(each.ended_at for each in new_web) <= new_db[0].ended_at
    assert [each.version for each in runs(world, "migrate")] == [1, 2]


def cut_site_power(world, returning=NORTH) -> float:
    for name in NORTH:
        world.nodes[name].cut_power()
    disconnect(world)
    for name in returning:
        world.nodes[name].boot()
    return world.kernel.now


@pytest.mark.parametrize(
    "rollout",
    [{}, ROLLOUT | {"max_unavailable": 1}, ROLLOUT | {"strategy": "canary"}],
    ids=["implied", "one-place-in-the-budget", "canary"],
)
def test_first_start_and_update_follow_the_needs(world, rollout) -> None:
    for revision in (1, 2):
        since = world.kernel.now
        assert deploy(world, revision, rollout=rollout) == ExitCode.OK
        assert_order(world, since)
        assert serving(world.run_for(10)) == all_at(revision)
    assert runs(world, "till", since)[0].began_at > runs(world, "web", since)[-1].ready_at


def test_site_restarts_in_order_without_the_hub_or_a_second_migration(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    since = cut_site_power(world, returning=("n2", "n3"))
    assert not serving(world.run_for(20))
    world.nodes["n1"].boot()
    assert serving(world.run_for(25)) == all_at(1)
    assert_order(world, since, ("db", "web", "till"))
    assert len(runs(world, "migrate")) == 1


@pytest.mark.parametrize("is_damaged", [False, True])
def test_site_starts_after_the_wait_if_the_database_stays_dead(world, is_damaged) -> None:
    assert deploy(world, 1) == ExitCode.OK
    if is_damaged:
        for node in world.nodes.values():
            node.disk.write_synced(READINESS_FILE.name, b"{")
    cut_site_power(world, returning=("n2", "n3"))
    assert not serving(world.run_for(DEPENDENCY_WAIT - 5))
    assert serving(world.run_for(20)) == {"web": [1, 1], "till": [1, 1]}


def test_dependants_wait_for_the_failover_of_a_replicated_database(world) -> None:
    assert deploy(world, 1, db=REPLICATED) == ExitCode.OK
    since = cut_site_power(world.run_for(70), returning=("n2", "n3"))
    run_until(world, lambda: serving(world) == all_at(1))
    assert_order(world, since, ("db", "web", "till"))


def test_migration_is_not_repeated_if_its_device_stays_dead(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    cut_site_power(world, returning=sorted(set(NORTH) - {device_of(world, "migrate").name}))
    assert serving(world.run_for(45)) == all_at(1) | {"till": [1]}
    assert len(runs(world.run_for(300), "migrate")) == 1


@two_sites
@pytest.mark.parametrize("budget", [1, "100%"])
def test_dead_database_holds_up_only_its_own_site(world, budget) -> None:
    rollout = ROLLOUT | {"waves": ["100%"], "max_unavailable": budget, "progress_deadline": "60s"}
    assert deploy(world, 1) == ExitCode.OK
    world.nodes["n4"].cut_power()
    assert deploy(world.run_for(60), 2, "--timeout 200s --allow-unplaced", rollout) == ExitCode.OK
    assert serving(world.run_for(70)) == all_at(2)
    assert serving(world, SOUTH) == {"web": [1, 1], "till": [1, 1]}
    assert Kind.ROLLOUT_STALLED not in {each.kind for each in diagnosis.current_problems()}
    since = world.kernel.now
    world.nodes["n4"].boot()
    run_until(world, lambda: serving(world, SOUTH) == all_at(2))
    assert_order(world, since, nodes=SOUTH)


@two_sites
def test_unschedulable_database_holds_up_only_its_own_site(world) -> None:
    assert run(world, "node label n4 role=spare") == ExitCode.OK
    for revision in (1, 2):
        assert (
            deploy(world, revision, "--timeout 200s --allow-unplaced", FIRST_SITE_FIRST)
            == ExitCode.OK
        )
        assert (serving(world.run_for(10)), serving(world, SOUTH)) == (all_at(revision), {})
    assert run(world, "node label n4 role=db") == ExitCode.OK
    run_until(world, lambda: serving(world, SOUTH) == all_at(2))


@two_sites
def test_half_updated_site_does_not_open_the_next_wave(world) -> None:
    pinned = {"require": {"role": "app"}, "failover": "none"}
    changes = {"web": pinned | {"replicas": 1}, "migrate": {"require": {"role": "db"}}}
    assert deploy(world, 1, **changes) == ExitCode.OK
    device_of(world, "web").cut_power()
    rollout = FIRST_SITE_FIRST | {"progress_deadline": "60s"}
    assert deploy(world.run_for(60), 2, "--timeout 60s", rollout, **changes) == ExitCode.TIMED_OUT
    assert serving(world)["db"] == [2]
    assert serving(world, SOUTH) == all_at(1) | {"web": [1]}


def test_unschedulable_second_replica_holds_up_nothing(world) -> None:
    web = {"require": {"role": "db"}, "ports": ["80:80"]}
    for revision in (1, 2):
        assert deploy(world, revision, "--timeout 200s --allow-unplaced", web=web) == ExitCode.OK
        assert serving(world.run_for(10)) == all_at(revision) | {"web": [revision]}


def test_rollback_reverts_dependants_first(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    assert deploy(world, 2, till=CRASH) == ExitCode.ROLLOUT_FAILED
    run_until(world, lambda: serving(world) == all_at(1))
    assert_rolled_back_in_order(world)


def test_failed_migration_leaves_web_untouched_and_has_a_restore_point(world) -> None:
    db = REPLICATED | {"image": SERVICE["image"]}
    assert deploy(world, 1, db=db) == ExitCode.OK
    since = world.run_for(80).kernel.now
    assert deploy(world, 2, db=db, migrate=CRASH) == ExitCode.ROLLOUT_FAILED
    (migration,) = (each for each in world.run_for(10).container_runs if each.began_at > since)
    assert migration.node != device_of(world, "db").name
    stored = (each for node in world.nodes.values() for each in node.storage.points.values())
    (copy,) = (each for each in stored if each.point.reason == "update")
    assert copy.point.revision == 2
    assert since < copy.taken_at < migration.began_at
    assert serving(world) == all_at(1)
    # `deploy` looks for the points of the revision that the original reports.
    with open_fleet() as fleet:
        reported = failed_update.reported_data("shop", fleet.hub.nodes())
    (data,) = (data for _, data in reported if data.role == "primary")
    assert (data.marked_revision, data.marked_lag) == (2, 0)


@pytest.mark.parametrize("is_drain", [False, True])
def test_replica_that_moves_during_a_blocked_update_keeps_the_old_revision(world, is_drain) -> None:
    slow = {"health": SERVICE["health"] | {"start_period": "300s"}}
    changes = {"rollout": {}, "db": slow, "migrate": {"require": {"role": "db"}}}
    assert deploy(world, 1, **changes) == ExitCode.OK
    runtime = world.nodes["n1"].containers
    runtime.find_fault = lambda each: "unhealthy" if each.version == 2 else ""
    assert deploy(world, 2, "--timeout 30s", **changes) == ExitCode.TIMED_OUT
    if is_drain:
        assert run(world, "node drain n2") == ExitCode.OK
    else:
        world.nodes["n2"].cut_power()
    assert serving(world.run_for(30), ("n1", "n3")) == {"db": [2], "web": [1, 1], "till": [1]}
    runtime.find_fault = lambda _: ""
    run_until(world, lambda: serving(world, ("n1", "n3")) == all_at(2) | {"till": [2]})


@pytest.mark.parametrize("world", [{"shop-7": 3}], indirect=True)
def test_shop_with_values_secrets_and_a_published_port(world) -> None:
    text = Path(__file__).with_name("shop.toml").read_text()
    Path("key").write_text("secret")
    for line in (
        "node label n3 role=till",
        "secret generate shop/db-password --site shop-*",
        "secret set shop/terminal-key --node n3 --from-file key",
    ):
        assert run(world, line) == ExitCode.OK
    for tag, started in ((2, ORDER), (3, ORDER[1:])):
        since = world.kernel.now
        Path("shop.toml").write_text(text.replace(':2"', f':{tag}"'))
        assert run(world, "deploy shop.toml --yes --timeout 200s") == ExitCode.OK
        assert_order(world, since, started)
    assert serving(world.run_for(10)) == {"db": [1], "web": [2, 2], "till": [2]}


@pytest.mark.parametrize("till", [{}, CRASH], ids=["good", "bad"])
def test_offline_bundle_updates_in_the_same_order(world, tmp_path, till) -> None:
    assert deploy(world, 1) == ExitCode.OK
    disconnect(world)
    since = world.kernel.now
    assert deploy(world, 2, "--timeout 1s", till=till) == ExitCode.TIMED_OUT
    bundle = world.operator.export_bundle("north", tmp_path)
    for name in reversed(NORTH):
        world.run_for(10).nodes[name].import_bundle(bundle)
    assert serving(world.run_for(150)) == all_at(1 if till else 2)
    assert_order(world, since)
    if till:
        assert_rolled_back_in_order(world)


@two_sites
def test_status_names_a_mixed_site_and_a_new_till_starts_there(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    links = disconnect(world, SOUTH)
    deploy(world, 2, rollout=FIRST_SITE_FIRST)
    for name in SOUTH:
        world.nodes[name].containers.find_fault = lambda e: (
            "crash" * ("/web" in e.slot and e.version == 2)
        )
    world.network.restore_links(links)
    assert serving(world.run_for(120), SOUTH) == all_at(1) | {"db": [2]}
    world.replace_device("n6")
    world.nodes["n6"].containers.find_fault = world.nodes["n5"].containers.find_fault
    assert serving(world.run_for(90), SOUTH) == all_at(1) | {"db": [2]}
    (problem,) = (e for e in diagnosis.current_problems() if e.kind is Kind.ROLLOUT_INCOMPLETE)
    assert "south" in problem.summary
    assert "north" not in problem.summary


def test_new_device_learns_from_its_neighbours_that_a_dead_need_was_ready(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    world.nodes["n1"].cut_power()
    world.run_for(30).replace_device("n3")
    assert serving(world.run_for(DEPENDENCY_WAIT + 20))["till"] == [1, 1]


@pytest.mark.parametrize(
    ("need", "db", "starts"),
    [
        ("db", {"env": {"SIM_FAULT": "unhealthy"}}, False),
        ("db:started", {"env": {"SIM_FAULT": "unhealthy"}}, True),
        ("db:optional", CRASH, True),
        ("db:started", {"require": {"role": "absent"}}, False),
        ("db:optional", {"require": {"role": "absent"}}, True),
    ],
)
def test_condition_decides_whether_a_broken_need_blocks(world, need, db, starts) -> None:
    deploy(world, 1, "--timeout 1s --allow-unplaced", db=db, web={"needs": [need]})
    assert bool(runs(world.run_for(DEPENDENCY_WAIT + 20), "web")) == starts


def test_scale_stop_start_and_a_new_deployment_of_the_same_name(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    for count in (3, 1):
        assert run(world, f"scale shop/web {count} --yes --timeout 200s") == ExitCode.OK
        assert len(serving(world.run_for(15))["web"]) == count
    assert run(world, "stop shop/db --yes --timeout 200s") != ExitCode.OK
    for end, begin, names in (
        ("stop shop", "start shop", ("db", "web", "till")),
        ("delete shop", "deploy shop.toml", ORDER),
    ):
        assert run(world, f"{end} --yes --timeout 200s") == ExitCode.OK
        assert not serving(world.run_for(15))
        since = world.kernel.now
        assert run(world, f"{begin} --yes --timeout 200s") == ExitCode.OK
        assert_order(world, since, names)
        assert bool(runs(world, "migrate", since)) == ("migrate" in names)


def test_secret_rotation_and_drain_repeat_no_migration(world) -> None:
    set_secret = "secret set shop/token --from-file value --yes --timeout 200s"
    Path("value").write_text("secret")
    assert run(world, set_secret) == ExitCode.OK
    users = {name: {"secrets": {"token": "$TOKEN"}} for name in ORDER}
    assert deploy(world, 1, **users) == ExitCode.OK
    since = world.kernel.now
    assert run(world, set_secret) == ExitCode.OK
    assert_order(world, since, ("db", "web", "till"))
    drained = device_of(world, "migrate").name
    assert run(world, f"node drain {drained} --wait --timeout 200s") == ExitCode.OK
    assert serving(world.run_for(15))["web"] == [1, 1]
    assert len(runs(world, "migrate")) == 1


def test_takeover_after_a_boot_keeps_the_old_revision_during_a_blocked_update(world) -> None:
    assert deploy(world, 1) == ExitCode.OK
    retrying = CRASH | {"run": {"retries": 10}}
    assert deploy(world, 2, "--timeout 30s", migrate=retrying) == ExitCode.TIMED_OUT
    lost = device_of(world, "migrate").name
    cut_site_power(world, returning=[each for each in NORTH if each != lost])
    assert serving(world.run_for(30))["web"] == [1, 1]


def test_start_during_a_slow_stop_follows_the_needs(world, monkeypatch) -> None:
    assert deploy(world, 1) == ExitCode.OK
    monkeypatch.setattr(type(world.nodes["n1"].containers), "_stop_duration", lambda *_, **__: 8.0)
    since = world.kernel.now
    assert run(world, "stop shop --yes --timeout 1s") == ExitCode.TIMED_OUT
    run_until(world, lambda: runs(world, "db")[-1].was_stopped)  # after its dependants
    assert run(world, "start shop --yes --timeout 100s") == ExitCode.OK
    assert serving(world) == all_at(1)
    assert_order(world, since, names=("db", "web", "till"))


@pytest.mark.parametrize("world", [{"north": 2}], indirect=True, ids=[""])
@pytest.mark.parametrize("timeout", ["1s", "20s"], ids=["skipped", "never-healthy"])
def test_migration_waits_if_the_database_was_not_ready_in_its_revision(world, timeout) -> None:
    slow = {"health": SERVICE["health"] | {"start_period": "300s"}}
    changes = {
        "db": slow | {"require": {}, "volumes": [], "failover": "strict"},
        "migrate": {"require": {}, "replicas": 2, "image": "registry.example/app:1"},
    }
    assert deploy(world, 1, **changes) == ExitCode.OK
    since = world.run_for(5).kernel.now
    device_of(world, "db").containers.find_fault = lambda each: (
        "unhealthy" if each.version == 2 else ""
    )
    assert deploy(world, 2, f"--timeout {timeout}", **changes) == ExitCode.TIMED_OUT
    assert deploy(world, 3, **changes) == ExitCode.OK
    assert runs(world, "migrate", since)[0].began_at >= runs(world, "db")[-1].ready_at
