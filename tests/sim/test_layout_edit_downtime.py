"""An edit that each device makes alone keeps to its rollout, and a plan predicts the restarts."""

import json
from itertools import combinations

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands
from tests.sim.commands import DATA, SERVICE, deploy, last_output, run, write

pytestmark = pytest.mark.long
world = commands.world
STRICT = SERVICE | {"failover": "strict"}
ONE_AT_A_TIME = {"healthy_for": "5s", "waves": ["100%"], "max_unavailable": 1}


@pytest.mark.parametrize(
    ("world", "spread", "together"),
    [
        ({"a": 3}, {"every": "*"}, False),
        ({"a": 1, "b": 1, "c": 1}, {"every": "site"}, False),
        ({"a": 1, "b": 1, "c": 1}, {"every": "site"}, True),
    ],
    indirect=["world"],
)
def test_rename_with_a_volume_keeps_to_max_unavailable(world, spread, together) -> None:
    assert deploy(world, {"db": DATA | spread}, together=together) == ExitCode.OK
    old = list(world.run_for(10).container_runs)
    renamed = {"store": DATA | spread}
    assert deploy(world, renamed, together=together, rollout=ONE_AT_A_TIME) == ExitCode.OK
    new = {each.node: each for each in world.container_runs if each.is_running}
    outages = sorted((each.ended_at, new[each.node].ready_at) for each in old)
    assert len(outages) == len(new) == 3
    assert all(first[1] < second[0] for first, second in combinations(outages, 2))


@pytest.mark.parametrize("has_moved", [[], ["web"], ["db", "web"]], ids=str)
def test_plan_names_the_strict_replicas_that_a_new_group_restarts(world, has_moved) -> None:
    workloads = {"db": STRICT, "web": STRICT}
    assert deploy(world, workloads) == ExitCode.OK
    for name in has_moved:
        running = {e.slot: e.node for e in world.run_for(15).container_runs if e.is_running}
        node = running[f"shop/{name}.1"]
        assert run(world, f"node drain {node} --wait") == ExitCode.OK
        assert run(world, f"node uncordon {node}") == ExitCode.OK
    before = [each for each in world.run_for(15).container_runs if each.is_running]
    write(workloads, together=True)
    assert run(world, "plan shop.toml -o json") == ExitCode.OK
    changes = json.JSONDecoder().raw_decode(last_output(world))[0]["changes"]
    assert deploy(world, workloads, together=True) == ExitCode.OK
    world.run_for(20)
    kept = {each.slot for each in before if each.is_running}
    assert {each["slot"] for each in changes if each["kind"] == "unchanged"} == kept
