"""Helpers for the tests of held and stopped sites, which run real `edgectl` commands."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from edge import documents
from edge.ctl.home import credentials, trust_store
from edge.ctl.home.contexts import Context
from edge.documents import Deployment, codec
from edge.sim import fleet
from edge.sim.device.runtime import FAULT_VARIABLE
from edge.sim.simulation import Simulation
from tests.sim.combined import edgectl
from tests.sim.combined.hub_api import HUB_URL
from tests.sim.combined.manifests import Table
from tests.sim.test_commands import deploy

QUICK = {"healthy_for": "3s", "progress_deadline": "40s"}
BY_SITE = QUICK | {"waves_by": "site", "waves": ["1", "100%"]}
three_sites = pytest.mark.parametrize("world", [{"a": 1, "b": 1, "c": 1}], indirect=True, ids=[""])


def app(build: int, fault: str = "") -> Table:
    return {
        "image": f"registry.example/app:{build}",
        "every": "site",
        "env": {"BUILD": str(build)} | ({FAULT_VARIABLE: fault} if fault else {}),
        "health": {"tcp": ":80", "every": "2s"},
    }


def deploy_app(world: Simulation, build: int, fault: str = "", rollout: Table = BY_SITE) -> int:
    return deploy(world, {"web": app(build, fault)}, rollout=rollout)


def newest(world: Simulation) -> Deployment:
    return world.hub.state.ledger.deployments["shop"]


def builds(world: Simulation, variable: str = "BUILD") -> dict[str, str]:
    """Return a variable of the container that runs at each site."""
    running = (each for each in world.container_runs if each.is_running)
    return {world.nodes[e.node].spec.site: e.workload.env[variable] for e in running}


def starts_at(world: Simulation, site: str) -> int:
    return sum(world.nodes[each.node].spec.site == site for each in world.container_runs)


def output_of(world: Simulation, line: str) -> str:
    process = edgectl.Process(world, line, lambda _: None)
    process.start()
    process.resume()
    while process.exit_code is None:
        world.run_for(1.0)
    return process.output


def set_operators(world: Simulation, *names: str) -> None:
    """Replace the fleet's operators, as the root key does."""
    before = world.hub.state.ledger.trust
    (template,) = codec.parse_unverified(fleet.signed_trust_document()).operators
    operators = tuple(
        replace(
            template, name=e, key=fleet.signing_key(e).public, seal=fleet.decryption_key(e).public
        )
        for e in names
    )
    after = replace(before, version=before.version + 1, operators=operators)
    assert not world.hub.submit(documents.sign(after, fleet.signing_key("root")))
    world.run_for(5.0)


@contextmanager
def on_new_machine(world: Simulation, operator: str) -> Iterator[None]:
    """Run commands with an operator's key, on a machine that has seen no document."""
    context = Context(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), hub=HUB_URL)
    seeds = fleet.private_seeds(operator)
    key = credentials.Credential(name=operator, seeds=seeds, context=context, trust=1)
    variable = credentials.OPERATOR_KEY_VARIABLE
    with (
        TemporaryDirectory() as home,
        patch.dict(os.environ, {"EDGE_HOME": home, variable: credentials.encode(key, variable)}),
    ):
        store = trust_store.load(key.folder, context.fleet, context.anchor)
        for each in world.hub.state.cache.trust:
            store.verify_and_store_document(each.envelope, world.hub.now)
        store.save()
        yield


@contextmanager
def as_operator_who_leaves(world: Simulation) -> Iterator[None]:
    """Run commands as the operator ``leaver``, who is removed afterwards."""
    set_operators(world, "operator", "leaver")
    with on_new_machine(world, "leaver"):
        yield
    set_operators(world, "operator")
