"""Clients with different DNS resolvers reach a service by name, also after a failover."""

import os
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.support import container_network, labs
from tests.support.labs import Lab, wait

SOURCES = Path(__file__).parent / "clients"
SHOP = """
name = "shop"

[workload.db]
image = "REGISTRY/web:1"
serves = [80]

[workload.web]
image = "REGISTRY/web:1"
every = "*"
"""
NODE = "fetch('http://db/').then(a => a.text()).then(t => process.stdout.write(t))"


@pytest.fixture(scope="module")
def clients(tmp_path_factory) -> Mapping[str, str]:
    """Return, for each client, the command that sends a request to ``db``."""
    folder = tmp_path_factory.mktemp("clients")
    musl, go = str(folder / "musl"), str(folder / "go")
    environment = {**os.environ, "CGO_ENABLED": "0", "GOCACHE": str(folder / "cache")}
    for command in (
        ("musl-gcc", "-static", "-o", musl, str(SOURCES / "get.c")),
        ("go", "build", "-o", go, str(SOURCES / "get.go")),
    ):
        subprocess.run(command, check=True, env=environment)
    return {
        "curl": "curl --silent --max-time 5 http://db/",
        "musl": f"{musl} db",
        "go": f"{go} db",
        "node": f'node -e "{NODE}"',
        "dig": "curl --silent http://$(dig +short +search db.shop.internal)/",
    }


@pytest.fixture(scope="module")
def shop(tmp_path_factory) -> Iterator[Lab]:
    """Three devices, one of which runs the service."""
    with labs.lab(tmp_path_factory.mktemp("shop"), "--nodes", "3") as lab:
        lab.edgectl("deploy", lab.manifest("shop", SHOP), "--yes")
        yield lab


def test_all_clients_reach_a_service_before_and_after_failover(
    shop: Lab, clients: Mapping[str, str]
) -> None:
    """The service runs on another device, and fails over without the hub or the broker."""
    (holder,) = (e["node"] for e in shop.rows("ps") if e["replica"] == "db.1")
    caller = min({"n1", "n2", "n3"} - {holder})

    def reaches_service(client: str) -> bool:
        command = f"{clients[client]} || true"
        output = container_network.run(shop, caller, f"shop/web@{caller}", command)
        return "web 1 on db-1" in output

    for each in clients:
        wait(lambda e=each: reaches_service(e), each)
    for each in ("hub", "broker"):
        shop.lab("cut", each)
    shop.lab("kill", holder)
    for each in clients:
        wait(lambda e=each: reaches_service(e), f"{each}, after the failover")
