"""A ``strict`` replica never runs beside its successor, whatever happens during the edit."""

from functools import partial
from itertools import groupby, pairwise
from pathlib import Path

import pytest

from edge import envelope
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from hub.intake import decision
from hub.upgrades.inputs import has_short_lease
from tests.sim import commands
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, run

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
STRICT = SERVICE | {"failover": "strict"}
DATA = {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "5s"}}
NEW_IMAGE = {"image": "registry.example/app:2"}
with_and_without_rollout = pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}])


def deploy(world, workloads, settings, timeout=90, options="") -> int:
    manifest = {"name": "shop", "workload": workloads} | settings
    Path("shop.toml").write_text(toml.format_manifest(manifest))
    return run(world, f"deploy shop.toml --yes --timeout {timeout}s {options}")


def on(world, node: str) -> dict:
    """Return the settings that keep a workload on one device."""
    assert run(world, f"node label {node} host={node}") == ExitCode.OK
    return {"require": {"host": node}}


def isolate(world, node: str, seconds: float) -> None:
    others = [*sorted(world.nodes.keys() - {node}), network.BROKER]
    cut(world, [node], others, seconds)


def cut(world, first, second, seconds: float) -> None:
    links = network.links_between_groups(first, second)
    world.network.cut_links(links)
    world.kernel.after(seconds, lambda: world.network.restore_links(links))


def assert_one_at_a_time(world, survivor: str) -> float:
    """Return the longest time between two containers, apart from those of ``web``."""
    runs = [each for each in world.container_runs if "/web" not in each.slot]
    gaps = [(e.began_at - last.ended_at) if last.ended_at else -1 for last, e in pairwise(runs)]
    history = [(each.slot, each.node, each.began_at, each.ended_at) for each in runs]
    assert min(gaps, default=0) >= 0, history
    assert (runs[-1].slot, runs[-1].is_running) == (f"shop/{survivor}", True), history
    return max(gaps, default=0)


@with_and_without_rollout
@pytest.mark.parametrize(
    ("name", "every", "slot"), [("new", {}, "new.1"), ("db", {"every": "site"}, "db~a")]
)
def test_successor_outlasts_the_lease_of_an_isolated_owner(world, settings, name, every, slot):
    moved = STRICT | every | on(world, "n2")
    assert deploy(world, {"db": STRICT | on(world, "n1")}, settings) == ExitCode.OK
    isolate(world, "n1", 40)
    deploy(world, {name: moved}, settings, timeout=20, options="--now")
    assert_one_at_a_time(world, slot)
    assert_one_at_a_time(world.run_for(50), slot)


@with_and_without_rollout
@pytest.mark.parametrize("target", ["n1", "n2"])
def test_predecessor_serves_during_a_slow_pull(world, monkeypatch, settings, target):
    assert deploy(world, {"db": STRICT | on(world, "n1")}, settings) == ExitCode.OK
    monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (30.0, 30.0))
    assert deploy(world, {"new": STRICT | NEW_IMAGE | on(world, target)}, settings) == ExitCode.OK
    assert assert_one_at_a_time(world, "new.1") < 3
    assert world.container_runs[0].was_stopped


@pytest.mark.parametrize("together", [True, False])
def test_successor_stays_with_the_data_during_a_slow_pull(world, monkeypatch, together):
    web = {"web": STRICT}
    assert deploy(world, {"db": STRICT | DATA} | web, {"together": together}) == ExitCode.OK
    world.run_for(15)
    monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (30.0, 30.0))
    renamed = {"new": STRICT | DATA | NEW_IMAGE} | web
    assert deploy(world, renamed, {"together": together}) == ExitCode.OK
    assert assert_one_at_a_time(world, "new.1") < 5
    assert len({each.node for each in world.container_runs if each.volumes}) == 1


def test_returning_owner_does_not_start_the_old_name_again(world):
    assert deploy(world, {"db": STRICT | DATA}, {}) == ExitCode.OK
    isolate(world, world.run_for(20).container_runs[0].node, 40)
    deploy(world.run_for(0.3), {"new": STRICT | DATA}, {}, options="--now")
    assert_one_at_a_time(world.run_for(60), "new.1")
    assert [each.slot for each in world.container_runs].count("shop/db.1") == 1


@pytest.mark.parametrize("fault", [CRASH, {"env": {"SIM_FAULT": "unhealthy"}}])
def test_rollback_of_a_rename_runs_one_copy(world, fault):
    canary = {"rollout": ROLLOUT | {"strategy": "canary", "progress_deadline": "20s"}}
    assert deploy(world, {"db": STRICT}, {}) == ExitCode.OK
    assert deploy(world, {"new": STRICT | fault}, canary) == ExitCode.ROLLOUT_FAILED
    assert_one_at_a_time(world.run_for(20), "db.1")


def fail_rename_offline(world, old: dict, seconds: float) -> None:
    """Cut site a off as a broken successor starts there. Only the hub can switch the site back."""
    assert deploy(world, {"db": old}, {}) == ExitCode.OK
    broken = STRICT | NEW_IMAGE | {"env": {"SIM_FAULT": "unhealthy"}, "sites": ["a"]}
    deploy(world, {"new": broken}, {"rollout": ROLLOUT}, timeout=1)
    for _ in range(120):
        if world.run_for(0.5).container_runs[-1].slot == "shop/new.1":
            break
    cut(world, ["n1", "n2", "n3"], [network.BROKER], seconds)
    assert {each.slot for each in world.run_for(60).container_runs[1:]} == {"shop/new.1"}


def test_failed_rename_rolls_back_when_the_hub_returns(world):
    fail_rename_offline(world, STRICT, 70)
    assert_one_at_a_time(world.run_for(90), "db.1")
    assert deploy(world, {"new": STRICT}, {"rollout": ROLLOUT}) == ExitCode.OK
    assert_one_at_a_time(world, "new.1")


@pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True)
@pytest.mark.parametrize("name", ["new", "db", "third"])
def test_other_site_waits_for_a_site_with_a_failed_rename(world, monkeypatch, name):
    fail_rename_offline(world, STRICT | {"sites": ["a"]}, 70)
    monkeypatch.setattr(runtime, "CONTAINER_STOP_SECONDS", (9.0, 9.0))
    monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (0.1, 0.1))
    deploy(world, {name: STRICT | {"sites": ["b"]}}, {})
    assert_one_at_a_time(world.run_for(30), f"{name}.1")
    assert world.container_runs[-1].node in {"n4", "n5", "n6"}


@pytest.mark.parametrize(("options", "seconds"), [("--now", 60), ("", 150)], ids=["now", "gate"])
@pytest.mark.parametrize("is_deleted", [True, False])
def test_owner_that_misses_several_revisions_still_excludes_the_last(
    world, is_deleted, options, seconds
):
    moved = STRICT | on(world, "n2")
    assert deploy(world, {"db": STRICT | {"lease": "40s"} | on(world, "n1")}, {}) == ExitCode.OK
    isolate(world, "n1", 90)
    if is_deleted:
        run(world, "delete shop --yes --timeout 1s")
    else:
        deploy(world, {"second": moved}, {}, timeout=1, options=options)
    deploy(world, {"third": moved}, {}, timeout=1, options=options)
    assert_one_at_a_time(world.run_for(seconds), "third.1")


@with_and_without_rollout
def test_takeover_that_the_hub_has_missed_yields_to_the_successor(world, settings):
    assert deploy(world, {"db": STRICT}, settings) == ExitCode.OK
    cut(world.run_for(5), sorted(world.nodes), [network.BROKER], 30)
    isolate(world, world.container_runs[0].node, 20)
    deploy(world.run_for(15), {"new": STRICT}, settings)
    assert_one_at_a_time(world.run_for(60), "new.1")


@with_and_without_rollout
@pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True)
def test_successor_at_another_site_waits_for_the_old_site(world, settings):
    assert deploy(world, {"db": STRICT | {"sites": ["a"]}}, settings) == ExitCode.OK
    cut(world, ["n1", "n2", "n3"], [network.BROKER], 20)
    deploy(world, {"new": STRICT | {"sites": ["b"]}}, settings)
    assert_one_at_a_time(world.run_for(10), "new.1")


@pytest.mark.parametrize("mode", ["available", "none"])
def test_update_from_strict_stops_first(world, mode):
    assert deploy(world, {"db": STRICT}, {}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE | {"failover": mode}}, {"rollout": ROLLOUT}) == ExitCode.OK
    assert_one_at_a_time(world, "db.1")


def test_update_from_strict_that_moves_waits_for_the_isolated_owner(world):
    moved = SERVICE | on(world, "n2")
    assert deploy(world, {"db": STRICT | on(world, "n1")}, {}) == ExitCode.OK
    isolate(world, "n1", 20)
    assert deploy(world, {"db": moved}, {}) == ExitCode.OK
    assert_one_at_a_time(world, "db.1")


@with_and_without_rollout
@pytest.mark.parametrize("options", ["", "--now"], ids=["gate", "now"])
def test_change_to_strict_waits_until_the_former_owner_confirms(world, settings, options):
    assert deploy(world, {"db": SERVICE}, settings) == ExitCode.OK
    isolate(world, world.run_for(5).container_runs[0].node, 60)
    assert deploy(world.run_for(10), {"db": STRICT}, settings, 30, options) == ExitCode.TIMED_OUT
    *old, new = world.run_for(80).container_runs
    assert (new.is_strict, new.is_running) == (True, True)
    assert all(not each.is_strict and each.ended_at <= new.began_at for each in old)


@pytest.mark.parametrize("world", [{"a": 5}], indirect=True)
def test_rename_of_several_replicas_stops_all_old_ones_first(world):
    three = STRICT | {"replicas": 3}
    assert deploy(world, {"db": three}, {}) == ExitCode.OK
    assert deploy(world, {"new": three | NEW_IMAGE}, {"rollout": ROLLOUT}) == ExitCode.OK
    stops = [each.ended_at for each in world.container_runs if "/db" in each.slot]
    starts = [each.began_at for each in world.container_runs if "/new" in each.slot]
    assert len(starts) == 3
    assert max(stops) <= min(starts) <= max(starts) < min(stops) + 3


@pytest.mark.parametrize("was_together", [True, False])
def test_rename_that_also_changes_the_group_runs_one_copy(world, was_together):
    assert deploy(world, {"db": STRICT, "web": STRICT}, {"together": was_together}) == ExitCode.OK
    settings = {"together": not was_together, "rollout": ROLLOUT}
    assert deploy(world, {"new": STRICT | NEW_IMAGE, "web": STRICT}, settings) == ExitCode.OK
    assert_one_at_a_time(world.run_for(10), "new.1")


@pytest.mark.parametrize(("lease", "is_short"), [("8s", True), ("30s", False)])
def test_hub_knows_which_restart_needs_an_extended_lease(world, lease, is_short):
    assert deploy(world, {"db": STRICT | {"lease": lease}}, {}) == ExitCode.OK
    state = world.hub.state
    reports = (each.report for each in state.reports.values())
    at_risk = [each.node for each in reports if has_short_lease(each, state.cache.history)]
    assert at_risk == ([world.container_runs[0].node] if is_short else [])


def deliver_by_bundle(world, monkeypatch, workloads, settings) -> None:
    """Deploy to a site without an uplink, and hand each device its documents."""
    state = world.hub.state
    cut(world, sorted(world.nodes), [network.BROKER], 1000)
    decide = partial(decision.compute_scheduling_decision, exported=frozenset(state.reports))
    monkeypatch.setattr(decision, "compute_scheduling_decision", decide)
    deploy(world, workloads, settings, timeout=1)
    for daemon in (each.daemon for each in world.nodes.values()):
        streams = ("deployment/shop", "plan/a", f"assignment/{daemon.agent.ledger.me}")
        daemon.agent.receive(envelope.bundle([state.cache.get(each).envelope for each in streams]))
        daemon.wakeup.site.set()
    world.run_for(3)
    for daemon in (each.daemon for each in world.nodes.values()):
        daemon.agent.rollouts.is_catching_up = False  # the simulator has no bundle service
        daemon.agent.recompute_desired_state()
        daemon.wakeup.site.set()
        daemon.wakeup.request_replan()


def test_offline_bundle_does_not_switch_a_site(world, monkeypatch):
    assert deploy(world, {"db": STRICT}, {}) == ExitCode.OK
    deliver_by_bundle(world, monkeypatch, {"new": STRICT}, {"rollout": ROLLOUT})
    assert [each.is_running for each in world.run_for(40).container_runs] == [True]


renames_that_pause = pytest.mark.parametrize(
    ("kind", "settings"),
    [
        (STRICT, {}),
        (STRICT | {"ports": ["8080:80"]}, {"rollout": ROLLOUT}),
        (commands.DATA, {"rollout": ROLLOUT}),
    ],
    ids=["default", "port", "volume"],
)
OUTCOMES = {
    "passes": ({}, {}, ["db~a", "new~a"]),
    "fails": (CRASH, {}, ["db~a", "new~a", "db~a"]),
    "waits": ({}, {"window": {"opens": "0 3 1 6 *", "lasts": "1h"}}, ["db~a"]),
}


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
@pytest.mark.parametrize("is_bundled", [False, True], ids=["hub", "bundle"])
@pytest.mark.parametrize("kind", [STRICT, commands.DATA], ids=["strict", "volume"])
@pytest.mark.parametrize("outcome", OUTCOMES)
def test_only_device_of_a_site_renames_alone(world, monkeypatch, is_bundled, kind, outcome):
    fault, window, started = OUTCOMES[outcome]
    monkeypatch.setattr(runtime, "CONTAINER_STOP_SECONDS", (9.0, 9.0))
    old = kind | {"every": "site"}
    assert deploy(world, {"db": old}, {}) == ExitCode.OK
    edit = ({"new": old | fault}, {"rollout": ROLLOUT | window})
    if is_bundled:
        deliver_by_bundle(world, monkeypatch, *edit)
    else:
        deploy(world, *edit, timeout=1)
    assert_one_at_a_time(world.run_for(90), started[-1])
    names = [each.slot.removeprefix("shop/") for each in world.container_runs]
    assert [name for name, _ in groupby(names)] == started
    assert names.count("db~a") == started.count("db~a")
    assert world.container_runs[0].was_stopped or window


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
@pytest.mark.parametrize("needs", [{}, {"needs": ["new"]}], ids=["alone", "needs"])
def test_only_device_of_a_site_gives_a_name_to_another_program(world, monkeypatch, needs):
    monkeypatch.setattr(runtime, "CONTAINER_STOP_SECONDS", (9.0, 9.0))
    old = STRICT | {"every": "site"}
    assert deploy(world, {"db": old}, {}) == ExitCode.OK
    assert deploy(world, {"db": old | NEW_IMAGE | needs, "new": old}, {}) == ExitCode.OK
    first, *later = world.container_runs
    assert sorted(each.slot for each in later if each.is_running) == ["shop/db~a", "shop/new~a"]
    assert all(first.ended_at <= each.began_at for each in later)


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
@renames_that_pause
def test_only_device_of_a_site_pulls_before_a_rename(world, monkeypatch, settings, kind):
    old = kind | {"every": "site"}
    assert deploy(world, {"db": old}, {}) == ExitCode.OK
    monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (30.0, 30.0))
    assert deploy(world, {"new": old | NEW_IMAGE}, settings) == ExitCode.OK
    assert assert_one_at_a_time(world, "new~a") < 3


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
@renames_that_pause
def test_only_device_of_a_site_rolls_a_rename_back_without_the_hub(world, settings, kind):
    old = kind | {"every": "site"}
    assert deploy(world, {"db": old}, {}) == ExitCode.OK
    deploy(world, {"new": old | CRASH}, settings, timeout=1)
    cut(world, ["n1"], [network.BROKER], 300)
    assert_one_at_a_time(world.run_for(200), "db~a")
    assert "shop/new~a" in {each.slot for each in world.container_runs}


def test_replicas_are_listed_while_one_that_became_strict_has_no_device(world):
    per_site = {"every": "site"}
    assert deploy(world, {"db": SERVICE | per_site}, {}) == ExitCode.OK
    assert deploy(world, {"db": STRICT | per_site | on(world, "n1")}, {}) == ExitCode.OK
    assert run(world, "node drain n1") == ExitCode.OK
    assert run(world.run_for(20), "ps") == ExitCode.OK
    assert not any(each.is_running for each in world.container_runs)


@pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True)
def test_successor_that_has_started_moves_without_the_old_site(world):
    assert deploy(world, {"db": STRICT | {"sites": ["a"]}}, {}) == ExitCode.OK
    assert deploy(world, {"new": STRICT | on(world, "n4")}, {}) == ExitCode.OK
    cut(world, ["n1", "n2", "n3"], [network.BROKER], 1000)
    on(world, "n1")  # the old site cannot confirm its new plan
    assert deploy(world, {"new": STRICT | on(world, "n5")}, {}, timeout=20) == ExitCode.OK
    assert_one_at_a_time(world, "new.1")


@pytest.mark.parametrize(
    "workloads",
    [
        {"web": STRICT},
        {"store": STRICT, "db": STRICT | {"command": ["third"]}},
        {"store": SERVICE | NEW_IMAGE},
    ],
    ids=["name-of-another", "name-reused", "mode-and-image-changed"],
)
def test_rename_that_looks_like_another_edit_stops_the_old_containers_first(world, workloads):
    assert deploy(world, {"db": STRICT, "web": STRICT | {"command": ["other"]}}, {}) == ExitCode.OK
    old = list(world.container_runs)
    assert deploy(world, workloads, {}) == ExitCode.OK
    new = world.container_runs[len(old) :]
    assert sorted(each.workload.name for each in new if each.is_running) == sorted(workloads)
    assert max(each.ended_at for each in old) <= min(each.began_at for each in new)


@pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True)
@pytest.mark.parametrize("sites", ["b", "ab"])
def test_stopped_successor_starts_without_the_old_site(world, sites):
    assert deploy(world, {"db": STRICT | {"sites": ["a"]}}, {}) == ExitCode.OK
    for site in sites:
        assert deploy(world, {"new": STRICT | {"sites": [site]}}, {}) == ExitCode.OK
    assert run(world, "stop shop --yes") == ExitCode.OK
    cut(world, ["n1", "n2", "n3"], [network.BROKER], 1000)
    on(world, "n1")  # the old site cannot confirm its new plan
    world.hub.restart()
    assert run(world.run_for(10), "start shop --yes --timeout 20s") == ExitCode.OK
    assert_one_at_a_time(world, "new.1")


@pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True)
def test_successor_waits_again_for_a_predecessor_that_has_returned(world):
    old = {"db": STRICT | {"sites": ["a"]}}
    new = {"new": STRICT | {"sites": ["b"]}}
    for workloads in (old, new, old):
        assert deploy(world, workloads, {}) == ExitCode.OK
    cut(world, ["n1", "n2", "n3"], [network.BROKER], 40)
    deploy(world, new, {}, timeout=20)
    assert_one_at_a_time(world, "db.1")
    assert_one_at_a_time(world.run_for(60), "new.1")
