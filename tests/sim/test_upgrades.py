"""The simulation of upgrades holds its invariants, and notices when a rule is broken."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.rollout.shapes import Limit, Wave
from edge.tools.ctl.waiting.upgrade import FleetUpgrade
from edge.tools.sim.device.updater import SimInstaller
from edge.upgrades import debian_releases
from hub.upgrades import planner
from hub.upgrades.models import UpgradeFleet
from tests.sim import upgrade_scenarios
from tests.sim.upgrade_invariants import UpgradeMonitor
from tests.sim.upgrade_scenarios import UpgradeScenario, release

type Distortion = Callable[[UpgradeFleet], UpgradeFleet]


def with_devices(change: Callable[[Any], dict[str, Any]]) -> Distortion:
    return lambda f: replace(f, devices=tuple(replace(e, **change(e)) for e in f.devices))


def with_upgrade(change: Callable[[Any], dict[str, Any]]) -> Distortion:
    return lambda fleet: replace(fleet, upgrade=replace(fleet.upgrade, **change(fleet.upgrade)))


def with_rollout(**changes: Any) -> Distortion:
    return with_upgrade(lambda each: {"rollout": replace(each.rollout, **changes)})


DISTORTIONS = {
    "waves": with_upgrade(lambda _: {"wave": 9}),
    "max-unavailable": with_rollout(max_unavailable=Limit(count=9)),
    "one-per-site": with_devices(lambda each: {"site": each.name}),
    "majority": lambda fleet: replace(fleet, voters={}),
    "gateway": with_devices(lambda _: {"must_move_gateway": False}),
    "route-last": with_devices(lambda _: {"is_only_route": False}),
    "revert": with_rollout(on_failure="rollback"),
    "termination": with_devices(lambda each: {"offline_since": each.offline_since and 1e10}),
    "outcome": with_upgrade(lambda each: {"skipped": (*each.skipped, "n1")}),
}
"""For each invariant, a falsified input that makes the planner break it."""
TWO_SITES = {"a": 1, "b": 1}
TWO_CANARIES = (Wave(nodes=("n1", "n2")),)
FAILING = UpgradeScenario(
    sites=TWO_SITES,
    early_waves=TWO_CANARIES,
    releases=(release(defect="no-containers", on="n1"),),
    on_failure="pause",
)
SCENARIOS = {
    "waves": UpgradeScenario(sites=TWO_SITES),
    "max-unavailable": UpgradeScenario(sites=TWO_SITES, early_waves=TWO_CANARIES),
    "one-per-site": UpgradeScenario(sites={"a": 2}, early_waves=TWO_CANARIES, max_unavailable=2),
    "majority": UpgradeScenario(sites={"a": 3}, absent="n3", systems={"n1": "shop"}),
    "gateway": UpgradeScenario(sites={"a": 2, "b": 1}, systems={"n1": "shop"}),
    "route-last": UpgradeScenario(sites={"a": 1, "b": 2}, without_uplink=("n3",)),
    "revert": FAILING,
    "termination": UpgradeScenario(sites=TWO_SITES, absent="n2"),
    "outcome": FAILING,
    "halt": FAILING,
}
"""For each invariant, a fleet in which it matters."""


def is_noticed(rule: str) -> bool:
    problems = upgrade_scenarios.play(SCENARIOS[rule]).monitor.violations
    return [each.split()[0] for each in problems] == [rule]


@pytest.mark.parametrize("system", upgrade_scenarios.SYSTEMS)
@pytest.mark.parametrize(("options", "phase"), [({}, "committed"), ({"defect": "crash"}, "failed")])
def test_only_a_working_release_stays(system: str, options: dict[str, str], phase: str) -> None:
    new = release(system, **options)
    scenario = UpgradeScenario(sites={"a": 1}, systems={"n1": system}, releases=(new,))
    simulation = upgrade_scenarios.play(scenario)
    assert simulation.monitor.violations == []
    assert simulation.hub.state.upgrade_plan.progress.devices[0].state == phase
    assert simulation.nodes["n1"].updater.installer.running == (None if options else new)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_invariants_hold(seed: int) -> None:
    assert upgrade_scenarios.find_problems(seed) == ()


@pytest.mark.long
@pytest.mark.parametrize("rule", DISTORTIONS)
def test_notices_a_broken_rule(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    real = planner.plan_upgrade
    monkeypatch.setattr(planner, "plan_upgrade", lambda f, now: real(DISTORTIONS[rule](f), now))
    assert is_noticed(rule)


@pytest.mark.long
def test_notices_a_rollout_that_does_not_halt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planner._Planner, "_find_problem", lambda _: "")  # noqa: SLF001
    assert is_noticed("halt")


@pytest.mark.long
def test_a_revert_ends_although_a_device_cannot_go_back(monkeypatch) -> None:
    problem = debian_releases.downgrade_reason(13, 12)
    real_inspect = SimInstaller.inspect

    def refuse(_) -> None:
        raise ConfigError(problem)

    monkeypatch.setattr(SimInstaller, "stage_previous", refuse)
    monkeypatch.setattr(
        SimInstaller, "inspect", lambda self: replace(real_inspect(self), revert_problem=problem)
    )
    monkeypatch.setattr(UpgradeMonitor, "check_outcome", lambda _: None)  # n1 keeps the release
    scenario = UpgradeScenario(
        sites={"a": 1, "b": 1, "c": 1},
        early_waves=(Wave(nodes=("n1",)), Wave(nodes=("n2",))),
        releases=(release(defect="no-containers", on="n2"),),
    )
    simulation = upgrade_scenarios.play(scenario)
    assert simulation.monitor.violations == []
    progress = simulation.hub.state.upgrade_plan.progress
    assert progress.phase == "reverted"
    assert [each.state for each in progress.devices][:2] == ["committed", "failed"]
    outcome = FleetUpgrade(target=1, is_abort=True).progress(progress, 0.0)
    assert outcome.state == "failed"
    assert f"n1: {problem}" in outcome.summary
