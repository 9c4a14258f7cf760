"""A hub that lies cannot open a wave, or make a site run two layouts.

For a wave, it offers the reports of devices on which nothing changes.
"""

import pytest
from msgspec.structs import replace

from edge import documents
from edge.documents import schemas
from edge.model.switches import Switch
from edge.rollout.waves import lot
from edge.tools.ctl.deploy.revisions import rule_canaries
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import fleet as simulated
from edge.tools.sim.device import runtime
from edge.tools.sim.simulation import Simulation
from edge.trust import evidence
from hub.placement import switches
from hub.rollouts import state_machine
from tests.sim import commands
from tests.sim.combined.manifests import Table
from tests.sim.commands import SERVICE, deploy, run
from tests.sim.inspection_lines import GOOD, finish, fleet, hosts, model, start_deploy
from tests.sim.sites import app, builds_of, has_refused, newest, open_every_wave
from tests.support import deploy_keys

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
BAKE = {"healthy_for": "15s", "progress_deadline": "40s", "max_unavailable": "100%"}
FAIL_ON = {"fail_on": ["infer/rejects"]}
with_and_without_rules = pytest.mark.parametrize("rules", [{}, FAIL_ON], ids=["plain", "fail_on"])


def waves_of_three(world: Simulation, kind: str) -> tuple[Table, list[str]]:
    """Return settings whose first wave has three of four devices, and the devices in order."""
    nodes = sorted(world.nodes, key=lambda name: lot("shop", name))
    if kind == "percentage":
        return {"waves": [f"{lot('shop', nodes[2]) // 100 + 1}%", "100%"]}, nodes
    for node in nodes[:3]:
        assert run(world, f"node label {node} ring=first") == ExitCode.OK
    return {"waves_by": "site", "waves": ["ring=first", "100%"]}, nodes


def shrink_large_waves(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a wave of three too large to ask all of its devices."""
    monkeypatch.setattr(evidence, "ABSTENTIONS_MAX", 2)
    monkeypatch.setattr(rule_canaries, "HOSTS_MAX", 2)


def announce_first_schema(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(schemas, "encode_schema_announcement", lambda _: b'{"schema":1,"hub":1}')


def deploy_models(world: Simulation, rollout: Table, *changed: str):
    infer = model(1, GOOD) | {"every": "*"}
    infer["env"]["BUILD"] = "@{model}"
    sites = {world.nodes[each].spec.site: {"model": "2"} for each in changed}
    return start_deploy(world, BAKE | rollout, {"model": "1", "site": sites}, infer=infer)


@fleet(a=1, b=1, c=1, d=1)
@with_and_without_rules
@pytest.mark.parametrize("kind", ["large", "percentage", "first-schema"])
def test_unchanged_sites_do_not_vouch_for_the_rest_of_their_wave(
    world, monkeypatch, rules, kind
) -> None:
    if kind == "large":
        shrink_large_waves(monkeypatch)
    waves, (*_, canary, last) = waves_of_three(world, kind)
    finish(world, deploy_models(world, waves | rules))
    if kind == "first-schema":
        announce_first_schema(monkeypatch)
        world.hub.restart()
        world.run_for(10)
    open_every_wave(monkeypatch)
    deploy_models(world, waves | rules, canary, last)
    assert hosts(world.run_for(12), 2, ever=True) == {canary}
    assert has_refused(world, last)
    assert hosts(world.run_for(30), 2) == {canary, last}


@fleet(a=1, b=1, c=1, d=1, e=1)
@with_and_without_rules
def test_large_wave_without_a_change_holds_nothing_up(world, monkeypatch, rules) -> None:
    shrink_large_waves(monkeypatch)
    for node in ("n2", "n3", "n4"):
        assert run(world, f"node label {node} ring=second") == ExitCode.OK
    rollout = rules | {"waves_by": "site", "waves": ["site=a", "ring=second", "100%"]}
    finish(world, deploy_models(world, rollout))
    finish(world, deploy_models(world, rollout, "n1", "n5"))
    assert hosts(world, 2) == {"n1", "n5"}


@fleet(a=1, b=1)
@with_and_without_rules
def test_withheld_replica_opens_a_wave_only_without_fail_on(world, monkeypatch, rules) -> None:
    """Only a revision with ``fail_on`` says where its numbered replicas are expected."""
    rollout = BAKE | rules | {"waves_by": "site", "waves": ["site=a", "100%"]}

    def deploy_api(build: int):
        api = app(build) | {"replicas": 2}
        del api["every"]
        return start_deploy(world, rollout, infer=model(1, GOOD), api=api)

    finish(world, deploy_api(1))
    assert builds_of(world, "api") == {"n1": "1", "n2": "1"}

    def withhold(inputs, unit, _budget) -> int:
        return 0 if unit.node == "n1" and "api" in unit.slot else inputs.scope.version

    open_every_wave(monkeypatch)
    monkeypatch.setattr(state_machine, "_forward_revision", withhold)
    deploy_api(2)
    assert builds_of(world.run_for(30), "api") == {"n2": "1" if rules else "2"}


@fleet(a=1, b=1)
@pytest.mark.parametrize("released", ["ui", "infer"])
def test_release_needs_readings_only_if_it_changes_the_watched_workload(
    world, monkeypatch, released
) -> None:
    now = world.hub.now
    keys = deploy_keys.key_list(expires_at=now + deploy_keys.LIFETIME)
    keys = replace(keys, fleet=simulated.FLEET_NAME, issued_at=now, keys=keys.keys[:1])
    assert not world.hub.submit(documents.sign(keys, simulated.signing_key("root")))
    rollout = BAKE | FAIL_ON | {"waves_by": "site", "waves": ["site=a", "100%"]}
    key = {"deploy_keys": ["ci"]}
    finish(world, start_deploy(world, rollout, infer=model(1, GOOD) | key, ui=app(1) | key))
    world.nodes["n1"].containers.is_idle = True
    if released == "infer":
        open_every_wave(monkeypatch)
    before = newest(world)
    image = replace(before.workloads_by_name[released].image, tag="new")
    parent = world.hub.state.ledger.heads[before.stream].digest
    revision = deploy_keys.release(before, images={released: image}, parent=parent, fallback=1)
    assert not world.hub.submit(documents.sign(revision, deploy_keys.CI))
    places = world.run_for(45).nodes["n2"].daemon.agent.assigned.values()
    assert {each.version for each in places} == {2 if released == "ui" else 1}


def strict_on(world: Simulation, node: str) -> Table:
    assert run(world, f"node label {node} host={node}") == ExitCode.OK
    return SERVICE | {"failover": "strict", "require": {"host": node}}


def falsify_switches(monkeypatch: pytest.MonkeyPatch, **changes: object) -> None:
    begin = switches._begin  # noqa: SLF001
    monkeypatch.setattr(switches, "_begin", lambda *args: replace(begin(*args), **changes))


def started(world: Simulation) -> list[tuple[str, bool]]:
    return [(each.slot, each.is_running) for each in world.container_runs]


def test_assignment_without_a_switch_starts_no_new_layout(world, monkeypatch) -> None:
    assert deploy(world, {"db": strict_on(world, "n1")}) == ExitCode.OK
    monkeypatch.setattr(switches.Switches, "by_site", lambda _: {})
    assert deploy(world, {"store": strict_on(world, "n2")}) == ExitCode.TIMED_OUT
    assigned = world.nodes["n2"].daemon.agent.ledger.assigned_replicas
    assert [each.slot for each in assigned] == ["shop/store.1"]
    assert [slot for slot, _ in started(world)] == ["shop/db.1"]


@pytest.mark.parametrize(
    "settings", [{}, {"rollout": commands.ROLLOUT}], ids=["default", "rollout"]
)
def test_switch_to_an_older_revision_needs_a_failure(world, monkeypatch, settings) -> None:
    assert deploy(world, {"db": strict_on(world, "n1")}) == ExitCode.OK
    assert deploy(world, {"store": strict_on(world, "n2")}, **settings) == ExitCode.OK
    back = Switch(deployment="shop", number=2, revision=1, newest=2, sources=(2,))
    monkeypatch.setattr(switches.Switches, "by_site", lambda _: {"a": (back,)})
    strict_on(world, "n3")  # makes the hub sign a new plan
    assert world.run_for(30).nodes["n2"].daemon.agent.ledger.plan.switches == (back,)
    assert started(world) == [("shop/db.1", False), ("shop/store.1", True)]


@pytest.mark.parametrize("mode", ["strict", "available", "none"])
def test_switch_without_sources_still_stops_the_old_layout_first(world, monkeypatch, mode) -> None:
    assert deploy(world, {"db": strict_on(world, "n1") | {"failover": mode}}) == ExitCode.OK
    falsify_switches(monkeypatch, sources=(), owners=())
    monkeypatch.setattr(runtime, "CONTAINER_STOP_SECONDS", (9.0, 9.0))
    assert deploy(world, {"store": strict_on(world, "n2")}) == ExitCode.OK
    old, new = world.container_runs
    assert old.ended_at <= new.began_at
