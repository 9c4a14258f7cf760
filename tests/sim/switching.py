"""Workloads and steps for the tests of commands around a layout switch."""

import json

import pytest

from edge.tools.sim.simulation import Simulation
from tests.sim.commands import REPLICATED, SERVICE, last_output, run, write

two_sites = pytest.mark.parametrize("world", [{"a": 3, "b": 3}], indirect=True, ids=[""])
DB = REPLICATED | {"failover": "strict", "every": "site"}
WEB = SERVICE | {"every": "site"}
SITE_A = {"n1", "n2", "n3"}


def running(world: Simulation) -> dict[str, str]:
    return {each.slot: each.node for each in world.container_runs if each.is_running}


def lose_idle_device(world: Simulation) -> str:
    """Switch off a device of site ``a`` that runs nothing, and return its name."""
    name = max(SITE_A - {*running(world.run_for(20)).values()})
    world.nodes[name].cut_power()
    world.run_for(40)
    return name


def output_json(world: Simulation, line: str) -> dict:
    run(world, f"{line} -o json")
    text = last_output(world)
    return json.JSONDecoder().raw_decode(text[text.index("{\n") :])[0]


def plan(world: Simulation, workloads: dict, **settings: object) -> dict:
    write(workloads, **settings)
    return output_json(world, "plan shop.toml")
