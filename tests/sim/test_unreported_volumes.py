"""A renamed workload does not start empty while its device may have volumes that nobody knows."""

import pytest

from tests.sim.combined import scenario
from tests.sim.combined.script import Command, Fault, Script

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

PROGRAM = {
    "image": "registry.example/app:1",
    "env": {"PROGRAM": "db", "BUILD": "1"},
    "health": {"tcp": ":80", "every": "2s"},
    "volumes": ["data:/data"],
}
REPLICATED = PROGRAM | {
    "failover": "available",
    "replicate": {"every": "10s", "failover_after": "0s"},
}
PINNED = PROGRAM | {"failover": "none"}
CANARY = {"rollout": {"strategy": "canary", "healthy_for": "3s"}}
ELSEWHERE = {"require": {"role": "front"}}
DURING_PULL = 4.03


def deploy(at, name, workload, **settings):
    manifest = {"name": "shop", "workload": {name: workload}, **settings}
    return Command(at=at, line="deploy shop.toml --yes --timeout 60s", manifest=manifest)


def starts(original, *edits):
    """Return the devices and revisions of all starts, if n1 loses its uplink during its pull."""
    pairs = (("broker", "n1"), ("n1", "broker"))
    cut = Fault(at=DURING_PULL, kind="cut", seconds=60, pairs=pairs)
    first = deploy(4.0, "db", original | {"require": {"role": "back"}})
    script = Script(
        seed=1,
        sites={"a": 1, "b": 2},
        roles={"n1": "back", "n2": "front", "n3": "front"},
        steps=tuple(sorted((first, cut, *edits), key=lambda each: each.at)),
    )
    with scenario.started(script) as run:
        run.simulation.run_for(90)
        return [(each.node, each.started_in) for each in run.facts.runs("shop")]


@pytest.mark.parametrize("workload", [REPLICATED, PINNED], ids=["replicated", "pinned"])
def test_successor_waits_for_the_device(workload):
    assert starts(workload, deploy(40.0, "store", workload)) == [("n1", 1), ("n1", 2)]


def test_canary_on_another_device_does_not_start_empty():
    """`edgectl` knows of no volume, and names n2 as the canary. The rollout needs a promotion."""
    rename = deploy(40.0, "store", REPLICATED, **CANARY)
    promote = Command(at=105.0, line="rollout promote shop --yes")
    assert starts(REPLICATED, rename, promote) == [("n1", 1), ("n1", 2)]


def test_second_rename_waits_too():
    renames = deploy(40.0, "store", REPLICATED), deploy(50.0, "shelf", REPLICATED)
    assert starts(REPLICATED, *renames) == [("n1", 1), ("n1", 3)]


def test_successor_at_another_site_does_not_start_empty():
    assert starts(REPLICATED, deploy(40.0, "store", REPLICATED | ELSEWHERE)) == [("n1", 1)]
