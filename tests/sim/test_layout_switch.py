"""A layout switch is brief, and the oracle notices a site with two layouts."""

from copy import copy

import pytest
from msgspec.structs import replace

from edge.placement import layouts
from edge.tools.sim.device.runtime import ContainerRun
from node.desired.site_layouts import SiteLayouts
from node.failover import barrier
from tests.sim.combined import scenario, script, switches
from tests.sim.combined.facts import Facts
from tests.sim.combined.succession import is_same_replica
from tests.sim.enumeration.cases import FLEET
from tests.sim.enumeration.transitions import OLD, STRICT, WEB, deploy

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
MAX_DOWNTIME_SECONDS = {
    "time-add-member": 1.0,
    "time-add-replicate": 1.0,
    "time-add-volume": 1.8,
    "time-available-to-none": 1.8,
    "time-dissolve-group": 2.1,
    "time-none-to-strict": 1.8,
    "time-rename": 3.5,
    "time-rename-and-image": 2.0,
    "time-rename-three": 1.4,
}
"""The limit for a new image is less than a pull, which must precede the stop."""


def downtime(facts: Facts, old: ContainerRun) -> float:
    """Return the seconds from a container's end until the replica's last container serves."""
    if old.ended_at is None:
        return 0.0
    (new,) = (e for e in facts.running() if is_same_replica(facts, old, e.slot, e.workload))
    return new.ready_at - old.ended_at


@pytest.mark.parametrize("name", [e for e in script.stored_names() if e.startswith("time-")])
def test_layout_edit_is_down_only_briefly(name: str) -> None:
    with scenario.started(script.load_stored(name)) as run:
        before = run.facts.running()
        assert not run.finish().problems
    assert max(downtime(run.facts, each) for each in before) < MAX_DOWNTIME_SECONDS[name]


def renamed_fleet() -> Facts:
    """Return a site after a correct edit, whose history a test may then falsify."""
    new_web = WEB | {"image": "registry.example/app:2"}
    edit = replace(deploy(store=OLD | STRICT, web=new_web), at=20.0)
    steps = (deploy(db=OLD | STRICT, web=WEB), edit)
    with scenario.started(replace(FLEET, steps=steps)) as run:
        assert not run.finish().problems
    return run.facts


@pytest.mark.parametrize("slot", ["shop/db.1", "shop/web.1"], ids=["renamed", "only updated"])
def test_oracle_notices_an_old_container_that_outlives_the_switch(slot: str) -> None:
    facts = renamed_fleet()
    old = next(each for each in facts.runs("shop") if each.slot == slot)
    old.ended_at = min(each.began_at for each in facts.running()) + 0.001
    assert any(f"while {slot}" in each for each in switches.find_violations(facts))


def test_oracle_notices_a_device_that_returns_to_the_old_layout() -> None:
    facts = renamed_fleet()
    for each in facts.running():
        each.ended_at = facts.now
    first, *_, last = facts.runs("shop")
    again = copy(first)
    again.node = last.node
    again.began_at = facts.now
    again.ended_at = None
    facts.simulation.container_runs.append(again)
    (violation,) = switches.find_violations(facts)
    assert "after the layout of revision 2" in violation


def site_runs_two_layouts(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(layouts, "needs_switch", lambda *_, **__: False)


def new_starts_before_old_has_stopped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(barrier, "awaited_devices", lambda *_: {})


def device_rolls_back_without_a_switch(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SiteLayouts, "is_at_layout", lambda *_, **__: True)
    patch.setattr(SiteLayouts, "adapt_replicas", lambda _, places: dict(places))


@pytest.mark.parametrize(
    ("mutate", "name"),
    [
        (site_runs_two_layouts, "two-rename-and-reuse"),
        (new_starts_before_old_has_stopped, "strict-replica-leaves-for-a-new-group"),
        (device_rolls_back_without_a_switch, "rollback-unmounts-replicated-volume"),
    ],
)
def test_oracle_notices_a_broken_invariant(monkeypatch, mutate, name: str) -> None:
    """`test_stored_script_passes` plays the same scripts without the mutation."""
    mutate(monkeypatch)
    problems = scenario.play(replace(script.load_stored(name), expect=())).problems
    assert any(each.startswith(("two layouts", "two copies")) for each in problems), problems
