"""The oracle counts its exemptions, and a fault excuses only the sites that it can affect."""

import pytest
from msgspec.structs import replace

from edge.tools.sim import network
from edge.tools.sim.device import runtime
from edge.tools.sim.network import BROKER, HUB
from tests.sim.combined import convergence, scenario, script
from tests.sim.combined.convergence import Cause
from tests.sim.combined.failures import Allowance, Limit, Rule, rule_of
from tests.sim.combined.script import Command, Fault, Wait
from tests.sim.enumeration.cases import FLEET, TWO_SITES
from tests.sim.enumeration.transitions import (
    BACK,
    FRONT,
    NEW,
    OLD,
    PER_SITE,
    PINNED,
    SITE_WAVES,
    deploy,
)
from tests.sim.mutations import takeover_starts_failed_revision

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SITE_A = {"sites": ["a"]}
SLOW = {"healthy_for": "40s"}


def cut_uplink(host: str, at: float, seconds: float) -> Fault:
    return Fault(at=at, kind="cut", seconds=seconds, pairs=network.links_of_host(host, [BROKER]))


@pytest.mark.parametrize(("host", "is_excused"), [("n4", False), ("n3", True), (HUB, True)])
@pytest.mark.parametrize(
    ("placement", "rollout"),
    [
        pytest.param(PER_SITE, SITE_WAVES["rollout"] | SLOW, id="later wave"),
        pytest.param({"replicas": 2} | SITE_A, {"strategy": "canary"} | SLOW, id="unused site"),
    ],
)
def test_only_a_fault_at_its_sites_excuses_a_rollout(placement, rollout, host, is_excused) -> None:
    """n4 is the only device of site b."""
    update = replace(deploy({"rollout": rollout}, db=NEW | placement), at=20.0)
    steps = (deploy(db=OLD | placement), update, cut_uplink(host, 22.0, 2.0), Wait(at=30.0))
    with scenario.started(replace(TWO_SITES, steps=steps)) as run:
        gaps = convergence.find_gaps(run.facts)
    assert gaps
    assert any(Cause.ROLLOUT_HALTED in each.causes for each in gaps) == is_excused


@pytest.mark.parametrize(("host", "is_excused"), [("n4", False), ("n1", True), (HUB, True)])
def test_only_a_fault_at_its_sites_excuses_a_move(monkeypatch, host, is_excused) -> None:
    steps = (deploy(db=OLD | PINNED | PER_SITE | BACK | SITE_A), Wait(at=20.0))
    with scenario.started(replace(TWO_SITES, steps=steps)) as run:
        monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (40.0, 40.0))
        run.perform(deploy(db=OLD | PINNED | PER_SITE | FRONT | SITE_A))
        run.perform(cut_uplink(host, 30.0, 25.0))
        result = run.finish()
    assert (Limit.MOVING.name in result.exemptions) == is_excused
    assert (Rule.DOWNTIME in map(rule_of, result.problems)) != is_excused


def test_a_plain_update_needs_no_exemption() -> None:
    result = scenario.play(replace(FLEET, steps=(deploy(db=OLD), replace(deploy(db=NEW), at=20.0))))
    assert not result.problems
    assert not result.exemptions


def test_cordoned_device_is_counted() -> None:
    steps = (Command(line="node cordon n3"), deploy(db=OLD | {"every": "*"}))
    assert scenario.play(replace(FLEET, steps=steps)).exemptions == {Allowance.CORDONED.name}


@pytest.mark.parametrize(
    ("name", "allowance"),
    [
        ("added-member-blocks-data", Allowance.CLOCK_RESTARTED),
        ("failed-rename-without-hub", Limit.ROLLBACK_NEEDS_HUB),
        ("failover-to-former-primary", Allowance.STARTS_EMPTY),
        ("job-on-a-device-that-missed-its-drain", Allowance.JOB_MOVED),
        ("move-to-device-that-has-just-failed", Allowance.STALE_REPORT),
        ("pause-at-only-working-revision", Allowance.EARLIER_REVISION),
        ("port-moves-to-a-dependency", Allowance.PORT_MOVED),
    ],
    ids=lambda each: getattr(each, "name", each),
)
def test_allowance_is_counted(name: str, allowance: Allowance | Limit) -> None:
    assert allowance.name in scenario.play(script.load_stored(name)).exemptions


def test_regression_after_a_rollout_command_is_counted(monkeypatch) -> None:
    takeover_starts_failed_revision(monkeypatch)
    with scenario.started(script.load_stored("takeover-starts-failed-revision")) as run:
        run.facts.controls["shop", run.facts.newest["shop"].version].append("resume")
        assert Allowance.ROLLOUT_COMMAND.name in run.finish().exemptions
