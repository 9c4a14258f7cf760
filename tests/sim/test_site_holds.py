"""`edgectl rollout hold` keeps one site on a revision, whatever is deployed elsewhere."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import documents
from edge.documents import schemas
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.upgrade import downgrades
from edge.tools.sim import fleet
from edge.trust import Ledger
from tests.sim import commands
from tests.sim.commands import deploy, run
from tests.sim.sites import (
    BY_SITE,
    QUICK,
    app,
    as_operator_who_leaves,
    builds,
    deploy_app,
    hold,
    newest,
    output_of,
    phase,
    sites,
    starts_at,
    submit,
    three_sites,
)
from tests.support.stored_holds import with_stored_hold

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
DATABASE = {"volumes": ["data:/data"], "failover": "strict", "replicate": {"every": "10s"}}
SLOW = BY_SITE | {"waves": ["site=b", "100%"], "healthy_for": "2m", "progress_deadline": "10m"}


def holds(world) -> dict[str, int]:
    return world.hub.state.ledger.holds.get("shop", {})


def running(world) -> dict[str, str]:
    return {e.slot: e.workload.env["BUILD"] for e in world.container_runs if e.is_running}


@three_sites
def test_held_site_keeps_its_container_and_catches_up(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert deploy_app(world, 2) == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "1", "c": "2"}
    assert starts_at(world, "b") == 1
    held = json.loads(output_of(world, "status -o json"))["held_sites"]
    assert held == [{"deployment": "shop", "site": "b", "revision": 1}]
    assert newest(world).version == 2
    assert "held on revision 1" in output_of(world, "ps shop")
    assert run(world.run_for(400), "doctor") == ExitCode.OK
    assert json.loads(output_of(world, "get deployments -o json"))[0]["healthy"] == 3
    assert hold(world, "b", "--off") == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "2", "c": "2"}
    assert [starts_at(world, each) for each in "abc"] == [2, 2, 2]


@long
@three_sites
@pytest.mark.parametrize(
    "rollout",
    [QUICK, BY_SITE, QUICK | {"waves": ["1", "100%"]}, QUICK | {"waves": ["40%", "100%"]}],
    ids=["rolling", "sites", "count", "share"],
)
@pytest.mark.parametrize("site", "abc")
def test_held_site_passes_no_broken_revision_on(world, rollout, site) -> None:
    assert deploy_app(world, 1, rollout=rollout) == ExitCode.OK
    assert hold(world, site) == ExitCode.OK
    assert deploy_app(world, 2, fault="crash", rollout=rollout) == ExitCode.ROLLOUT_FAILED
    broken = {e.node for e in world.container_runs if e.workload.env["BUILD"] == "2"}
    assert len(broken) == 1
    assert builds(world.run_for(20)) == {"a": "1", "b": "1", "c": "1"}
    assert deploy_app(world, 3, rollout=rollout) == ExitCode.OK
    assert builds(world) == {"a": "3", "b": "3", "c": "3", site: "1"}


@long
@three_sites
def test_held_device_never_vouches_for_a_revision(world) -> None:
    """A hostile hub could forward its report to open the next wave."""
    assert deploy_app(world, 1) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert deploy_app(world, 2) == ExitCode.OK
    reports = (each.report for each in world.hub.state.reports.values())
    proved = {e.slot for each in reports for e in each.replicas if e.proved and e.version == 2}
    assert proved == {"shop/web~a", "shop/web~c"}


@long
@three_sites
def test_wave_that_names_only_a_held_site_is_refused(world) -> None:
    rollout = BY_SITE | {"waves": ["site=b", "100%"]}
    assert deploy_app(world, 1, rollout=rollout) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert deploy_app(world, 2, rollout=rollout) == ExitCode.FAILURE
    assert newest(world).version == 1


@long
@three_sites
@pytest.mark.parametrize("settings", [{"rollout": BY_SITE}, {}], ids=["waves", "default"])
def test_deploy_succeeds_while_every_site_is_held(world, settings) -> None:
    assert deploy(world, {"web": app(1)}, **settings) == ExitCode.OK
    assert [hold(world, each) for each in "abc"] == [ExitCode.OK] * 3
    assert deploy(world, {"web": app(2)}, **settings) == ExitCode.OK
    assert set(builds(world).values()) == {"1"}
    assert hold(world, "c", "--off") == ExitCode.OK
    assert builds(world) == {"a": "1", "b": "1", "c": "2"}


@long
@three_sites
def test_hold_after_a_rollback_keeps_the_working_revision(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    assert deploy_app(world, 2, fault="crash") == ExitCode.ROLLOUT_FAILED
    assert hold(world.run_for(20), "b") == ExitCode.OK
    assert holds(world) == {"b": 1}
    assert set(builds(world).values()) == {"1"}


@long
@three_sites
def test_hold_returns_one_site_to_an_earlier_revision_with_its_values(world) -> None:
    for build in (1, 2):
        values = {"rate": "default", "site": {"b": {"rate": f"b{build}"}}}
        web = app(build)
        web["env"]["RATE"] = "@{rate}"
        assert deploy(world, {"web": web}, rollout=BY_SITE, values=values) == ExitCode.OK
    assert hold(world, "b", "--to 1") == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "1", "c": "2"}
    assert builds(world, "RATE") == {"a": "default", "b": "b1", "c": "default"}
    assert [starts_at(world, each) for each in "abc"] == [2, 3, 2]
    assert hold(world, "b", "--to 9") == ExitCode.NOT_FOUND


@long
@three_sites
def test_undo_and_apply_keep_a_hold(world) -> None:
    assert deploy_app(world, 1) == deploy_app(world, 2) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert run(world, "rollout undo shop --yes --timeout 90s") == ExitCode.OK
    assert builds(world) == {"a": "1", "b": "2", "c": "1"}
    assert run(world, "rollout undo shop --to 1 --yes --timeout 90s") == ExitCode.OK
    Path("fleet").mkdir()
    table = {"name": "shop", "workload": {"web": app(3)}, "rollout": BY_SITE}
    Path("fleet/shop.toml").write_text(toml.format_manifest(table))
    assert run(world, "apply fleet --yes --timeout 90s") == ExitCode.OK
    assert builds(world) == {"a": "3", "b": "2", "c": "3"}
    version = newest(world).version
    assert run(world, "apply fleet --yes --timeout 90s") == ExitCode.OK
    assert newest(world).version == version


@long
@three_sites
def test_hold_moves_to_a_revision_that_was_deployed_during_it(world) -> None:
    assert deploy_app(world, 1) == hold(world, "b") == ExitCode.OK
    assert deploy_app(world, 2) == deploy_app(world, 3) == ExitCode.OK
    assert hold(world, "b", "--to 2") == ExitCode.OK
    assert builds(world) == {"a": "3", "b": "2", "c": "3"}
    assert holds(world) == {"b": 2}


@long
@pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
@pytest.mark.parametrize("command", ["rollout hold", "stop"])
def test_pin_refuses_an_image_that_only_held_or_stopped_sites_have(world, command) -> None:
    table = {"name": "shop", "workload": {"web": app(2)}}
    for folder in ("staging", "production"):
        Path(folder).mkdir()
        Path(folder, "shop.toml").write_text(toml.format_manifest(table))
    Path("production/fleet.toml").write_text('images_from = "../staging"')
    assert deploy(world, {"web": app(1)}) == ExitCode.OK
    assert run(world, f"{command} shop --site a --yes --timeout 90s") == ExitCode.OK
    assert run(world, "apply staging --yes --timeout 90s") == ExitCode.OK
    assert run(world, "pin production") == ExitCode.ROLLOUT_FAILED
    undo = "start shop" if command == "stop" else "rollout hold shop --off"
    assert run(world, f"{undo} --site a --yes --timeout 90s") == ExitCode.OK
    assert run(world, "pin production") == ExitCode.OK


@long
@pytest.mark.parametrize("world", [{"a": 1, "b": 3}], indirect=True, ids=[""])
def test_failover_and_restore_points_ignore_revisions_at_a_held_site(world) -> None:
    def deploy_database(build: int) -> int:
        data = {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "0s"}}
        return deploy(world, {"web": app(build) | data | {"failover": "strict"}}, rollout=BY_SITE)

    assert deploy_database(1) == ExitCode.OK
    assert hold(world.run_for(30), "b") == ExitCode.OK
    assert deploy_database(2) == deploy_database(3) == ExitCode.OK
    assert starts_at(world, "b") == 1
    owner = next(each.node for each in world.container_runs if each.slot == "shop/web~b")
    world.run_for(20).nodes[owner].cut_power()
    assert builds(world.run_for(60)) == {"a": "3", "b": "1"}


@long
@three_sites
@pytest.mark.parametrize("rollout", [BY_SITE, None], ids=["waves", "at-once"])
def test_hold_waits_only_for_its_own_offline_site(world, rollout) -> None:
    settings = {"rollout": rollout} if rollout else {}
    assert deploy(world, {"web": app(1)}, **settings) == ExitCode.OK
    assert deploy(world, {"web": app(2)}, **settings) == ExitCode.OK
    world.nodes["n3"].cut_power()
    assert hold(world.run_for(120), "b") == ExitCode.OK
    assert hold(world, "b", "--off") == ExitCode.OK
    assert hold(world, "b", "--to 1") == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "1"}
    assert hold(world, "c") == ExitCode.TIMED_OUT


@long
@three_sites
def test_hold_survives_the_rollback_of_its_revision(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    submit(world, {"web": app(2)}, rollout=SLOW)
    assert hold(world.run_for(20), "b") == ExitCode.OK
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert phase(world.run_for(20)) == "aborted"
    assert builds(world) == {"a": "1", "b": "2", "c": "1"}
    assert hold(world, "b", "--off") == ExitCode.OK
    assert set(builds(world).values()) == {"1"}


@long
@three_sites
def test_holds_during_a_rollout_let_it_finish(world) -> None:
    """The canary is held on the revision that it tests, and a later site on the old one."""
    assert deploy_app(world, 1) == ExitCode.OK
    submit(world, {"web": app(2)}, rollout=SLOW)
    assert hold(world.run_for(20), "b") == hold(world, "c") == ExitCode.OK
    assert phase(world.run_for(300)) == "done"
    assert builds(world) == {"a": "2", "b": "2", "c": "1"}
    assert holds(world) == {"b": 2, "c": 1}


@long
@sites(a=1, b=2)
@pytest.mark.parametrize("edit", [{}, DATABASE], ids=["update", "switch"])
def test_devices_keep_a_hold_that_the_hub_ignores(world, monkeypatch, edit) -> None:
    assert deploy_app(world, 1) == hold(world, "b") == ExitCode.OK
    honest = Ledger.holds.fget
    ignoring = property(lambda each: {} if each is world.hub.state.ledger else honest(each))
    monkeypatch.setattr(Ledger, "holds", ignoring)
    submit(world, {"web": app(2) | edit}, rollout=BY_SITE)
    world.run_for(120)
    assigned = (e for each in world.hub.state.assignments.values() for e in each.replicas)
    assert {each.version for each in assigned} == {2}
    assert builds(world) == {"a": "2", "b": "1"}
    assert starts_at(world, "b") == 1


@long
@sites(a=3, b=3)
def test_held_site_switches_its_layout_only_on_request(world) -> None:
    def deploy_as(name: str, build: int) -> int:
        return deploy(world, {name: app(build) | DATABASE}, rollout=BY_SITE)

    assert deploy_as("db", 1) == hold(world, "b") == deploy_as("pg", 2) == ExitCode.OK
    assert running(world) == {"shop/pg~a": "2", "shop/db~b": "1"}
    assert hold(world, "b", "--off") == deploy_as("pg", 3) == ExitCode.OK
    assert running(world) == {"shop/pg~a": "3", "shop/pg~b": "3"}
    assert hold(world, "b", "--to 1") == ExitCode.OK
    assert running(world) == {"shop/pg~a": "3", "shop/db~b": "1"}
    assert hold(world, "b", "--to 2") == ExitCode.OK
    assert running(world) == {"shop/pg~a": "3", "shop/pg~b": "2"}
    assert hold(world, "b", "--off") == ExitCode.OK
    assert running(world) == {"shop/pg~a": "3", "shop/pg~b": "3"}


@long
@sites(a=1, b=3)
def test_site_fails_over_on_the_earlier_revision_of_its_hold(world) -> None:
    assert deploy(world, {"db": app(1) | DATABASE}) == ExitCode.OK
    for build in (2, 3):
        assert deploy(world, {"db": app(build) | DATABASE, "web": app(build)}) == ExitCode.OK
    assert hold(world, "b", "--to 1") == ExitCode.OK
    owner = next(e.node for e in world.container_runs if e.is_running and e.slot == "shop/db~b")
    world.run_for(30).nodes[owner].cut_power()
    assert running(world.run_for(120)) == {"shop/db~a": "3", "shop/web~a": "3", "shop/db~b": "1"}


@long
@sites(a=1, b=2)
def test_held_site_is_drained_stopped_and_replaced_after_many_deploys(world) -> None:
    assert deploy_app(world, 1) == hold(world, "b") == ExitCode.OK
    for build in range(2, 13):
        assert deploy(world, {"api": app(build)}) == ExitCode.OK
    expected = {"shop/api~a": "12", "shop/web~b": "1"}
    owner = next(e.node for e in world.container_runs if e.slot == "shop/web~b")
    assert run(world, f"node drain {owner} --wait --timeout 90s") == ExitCode.OK
    assert running(world) == expected
    assert run(world, "stop shop --site b --yes") == ExitCode.OK
    assert running(world) == {"shop/api~a": "12"}
    assert run(world, "start shop --site b --yes") == ExitCode.OK
    assert running(world) == expected
    world.replace_device(({"n2", "n3"} - {owner}).pop())
    assert running(world.run_for(120)) == expected


@long
@sites(a=1, b=1)
def test_held_numbered_replica_never_runs_beside_its_successor(world) -> None:
    def database(build: int, site: str) -> dict[str, object]:
        numbered = {key: value for key, value in app(build).items() if key != "every"}
        return numbered | {"failover": "strict", "sites": [site]}

    assert deploy(world, {"db": database(1, "b")}) == hold(world, "b") == ExitCode.OK
    assert deploy(world, {"pg": database(2, "a")}) != ExitCode.OK
    assert running(world) == {"shop/db.1": "1"}
    assert hold(world, "b", "--off") == ExitCode.OK
    assert running(world.run_for(60)) == {"shop/pg.1": "2"}


@long
@three_sites
def test_site_that_fails_to_catch_up_returns_to_its_held_revision(world) -> None:
    values = {"fault": "none", "site": {"b": {"fault": "crash"}}}
    assert deploy_app(world, 1) == hold(world, "b") == deploy_app(world, 2) == ExitCode.OK
    assert deploy(world, {"web": app(3, "@{fault}")}, rollout=BY_SITE, values=values) == ExitCode.OK
    assert hold(world, "b", "--off") == ExitCode.ROLLOUT_FAILED
    assert builds(world.run_for(30)) == {"a": "3", "b": "1", "c": "3"}
    assert hold(world, "b") == ExitCode.OK
    assert holds(world) == {"b": 1}


@long
@three_sites
def test_repeated_hold_still_waits_for_its_site(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    world.nodes["n2"].cut_power()
    assert hold(world.run_for(120), "b") == hold(world, "b") == ExitCode.TIMED_OUT


@long
@three_sites
def test_removed_operators_hold_stays_in_force(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    with as_operator_who_leaves(world):
        assert hold(world, "b") == ExitCode.OK
    assert deploy_app(world, 2) == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "1", "c": "2"}


def store_hold_in_revision(world, site: str) -> None:
    """Hold a site as `edgectl` 0.6.0 does."""
    before = newest(world)
    after = replace(
        with_stored_hold(before, before, site),
        version=before.version + 1,
        parent=world.hub.state.ledger.head(before.stream).digest,
    )
    assert not world.hub.submit(documents.sign(after, fleet.signing_key("operator")))
    world.run_for(20)


@long
@three_sites
@pytest.mark.parametrize("is_renewed", [False, True], ids=["stored", "renewed"])
def test_hold_in_a_stored_revision_lasts_until_it_is_ended(world, is_renewed) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    store_hold_in_revision(world, "b")
    assert deploy_app(world, 2) == ExitCode.OK
    assert builds(world) == {"a": "2", "b": "1", "c": "2"}
    if is_renewed:
        assert hold(world, "b") == ExitCode.OK
    outcome = deploy(world, {"web": app(2) | {"user": "1000"}}, rollout=BY_SITE)
    assert outcome == (ExitCode.OK if is_renewed else ExitCode.FAILURE)
    assert starts_at(world, "b") == 1
    assert hold(world, "b", "--off") == ExitCode.OK
    assert set(builds(world).values()) == {"2"}


@long
@three_sites
def test_hold_names_the_device_that_is_on_trial(world) -> None:
    assert deploy_app(world, 1) == ExitCode.OK
    world.nodes["n2"].daemon.agent.intake.schema_limit = schemas.OLDEST_SCHEMA
    assert run(world, "node label n2 role=any") == ExitCode.OK  # makes it report
    assert hold(world.run_for(30), "b") == ExitCode.FAILURE
    assert hold(world, "c") == ExitCode.OK
    assert holds(world) == {"c": 1}
    assert any(downgrades.find_ignored(world.hub.state.ledger, ()))
    assert hold(world, "c", "--off") == ExitCode.OK
    assert not any(downgrades.find_ignored(world.hub.state.ledger, ()))


@long
@sites(a=1, b=1)
def test_held_site_gets_the_secrets_that_the_newest_revision_has_dropped(world) -> None:
    def set_secret(name: str, value: str) -> int:
        Path("value").write_text(value)
        return run(world, f"secret set shop/{name} --from-file value --yes --timeout 90s")

    def values_at_b() -> set[bytes]:
        (web,) = (e for e in world.container_runs if e.is_running and e.slot == "shop/web~b")
        return set(web.secrets.values())

    assert set_secret("old", "one") == set_secret("kept", "same") == ExitCode.OK
    assert (
        deploy(world, {"web": app(1) | {"secrets": {"old": "$OLD", "kept": "$KEPT"}}})
        == ExitCode.OK
    )
    assert hold(world, "b") == ExitCode.OK
    assert deploy(world, {"web": app(2) | {"secrets": {"kept": "$KEPT"}}}) == ExitCode.OK
    assert run(world, "secret remove shop/old --yes") == ExitCode.FAILURE
    assert set_secret("kept", "new") == ExitCode.OK
    assert values_at_b() == {b"one", b"new"}
    set_secret("old", "two")  # it cannot wait for a secret that the newest revision lacks
    world.run_for(60)
    assert values_at_b() == {b"two", b"new"}
    world.replace_device("n2")
    assert run(world.run_for(30), "secret sync --yes") == ExitCode.OK
    world.run_for(60)
    assert values_at_b() == {b"two", b"new"}


@long
@three_sites
def test_hold_starts_no_job_and_the_plan_leaves_the_site_out(world) -> None:
    def workloads(build: int) -> dict[str, object]:
        job = {key: value for key, value in app(build).items() if key != "health"} | {"run": {}}
        return {"migrate": job, "web": app(build) | {"needs": ["migrate"]}}

    assert deploy(world, workloads(1), rollout=BY_SITE) == ExitCode.OK
    starts = len(world.container_runs)
    assert hold(world, "b") == ExitCode.OK
    assert len(world.run_for(30).container_runs) == starts
    Path("next.toml").write_text(toml.format_manifest({"name": "shop", "workload": workloads(2)}))
    changes = json.loads(output_of(world, "plan next.toml -o json"))["changes"]
    assert {each["node"] for each in changes} == {"n1", "n3"}
    assert deploy(world, workloads(2), rollout=BY_SITE) == ExitCode.OK
    assert starts_at(world, "b") == 2
    assert hold(world, "b", "--off") == ExitCode.OK
    assert starts_at(world, "b") == 4


@long
@sites(a=2, b=2)
def test_move_is_refused_only_at_the_held_site(world) -> None:
    def move(site: str, nodes: set[str]) -> int:
        slot = f"shop/web~{site}"
        (target,) = nodes - {e.node for e in world.container_runs if e.is_running}
        return run(world, f"move {slot} --to {target} --yes --timeout 60s")

    assert deploy_app(world, 1) == hold(world, "b") == deploy_app(world, 2) == ExitCode.OK
    assert move("b", {"n3", "n4"}) == ExitCode.FAILURE
    assert move("a", {"n1", "n2"}) == ExitCode.OK
    assert starts_at(world, "b") == 1


@long
@sites(a=2, b=2)
def test_stop_start_and_scale_reach_a_held_site(world) -> None:
    assert deploy_app(world, 1) == hold(world, "b") == deploy_app(world, 2) == ExitCode.OK
    assert run(world, "stop shop --yes") == ExitCode.OK
    assert not running(world)
    assert run(world, "start shop --yes") == run(world, "scale shop/web 2 --yes") == ExitCode.OK
    assert sorted(running(world).values()) == ["1", "1", "2", "2"]
