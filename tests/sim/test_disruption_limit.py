"""A rollout keeps to ``max_unavailable`` while its replicas are renamed, moved or fail over."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands
from tests.sim.canaries import CANARY, NEW
from tests.sim.commands import SERVICE, deploy, run

pytestmark = pytest.mark.long
world = commands.world
LIMIT = {"healthy_for": "3s", "max_unavailable": 1}
NOTICED_AFTER = 5.0
"""Seconds in which nobody can know of a power cut, so that an update may still begin."""


def serving_after_each_stop(world, since: float) -> list[int]:
    runs = world.container_runs
    stops = [e.ended_at for e in runs if e.was_stopped and e.ended_at >= since]
    return [
        sum(e.ready_at <= at and (e.ended_at is None or at < e.ended_at) for e in runs)
        for at in stops
    ]


def three_replicas(shape: str, label: str) -> dict:
    if shape == "numbered":
        return SERVICE | {"replicas": 3, "require": {label: "1"}}
    return SERVICE | {"every": f"{label}=1"}


@pytest.mark.parametrize(
    "world", [{"a": 6}, dict.fromkeys("abcdef", 1)], indirect=True, ids=["one-site", "six-sites"]
)
@pytest.mark.parametrize("settings", [{"ports": ["8080:80"]}, {"order": "stop-first"}])
@pytest.mark.parametrize("shape", ["numbered", "label"])
@pytest.mark.parametrize("targets", ["n4 n5 n6", "n2 n3 n4"])
def test_a_rename_that_also_moves_the_replicas_keeps_the_limit(world, settings, shape, targets):
    for label, nodes in (("old", "n1 n2 n3"), ("new", targets)):
        for node in nodes.split():
            assert run(world, f"node label {node} {label}=1") == ExitCode.OK
    old = three_replicas(shape, "old") | settings
    assert deploy(world, {"web": old}, rollout=LIMIT) == ExitCode.OK
    began_at = world.run_for(10).kernel.now
    new = three_replicas(shape, "new") | settings | NEW
    assert deploy(world, {"api": new}, rollout=LIMIT) == ExitCode.OK
    assert min(serving_after_each_stop(world.run_for(20), began_at)) >= 2


@pytest.mark.parametrize("delay", [5, 20])
@pytest.mark.parametrize("failing", ["n1", "n2", "n3"])
def test_replicas_that_fail_over_during_a_rollout_keep_the_limit(world, delay, failing):
    web = SERVICE | {"replicas": 6, "order": "stop-first"}
    rollout = CANARY | LIMIT | {"healthy_for": "10s"}
    assert deploy(world, {"web": web}, rollout=rollout) == ExitCode.OK
    deploy(world.run_for(20), {"web": web | NEW}, "--timeout", "1s", rollout=rollout)
    cut_at = world.run_for(delay).kernel.now
    world.nodes[failing].cut_power()
    assert min(serving_after_each_stop(world.run_for(200), cut_at + NOTICED_AFTER)) >= 5
