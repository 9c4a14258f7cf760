"""A lab of an earlier release with two devices and PostgreSQL, and its upgrade."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import labs, postgres_image
from tests.support.labs import Lab, wait
from tests.support.mixed_releases import Mixed
from tests.support.replicated_databases import NODES, TIMEOUT


@pytest.fixture
def mixed(release: Path, tmp_path: Path) -> Iterator[Mixed]:
    """Two devices and a hub of the release."""
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        fleet = Mixed(lab=lab, old=release)
        options = ("--subnet", f"10.{octet}.0.0/24", "--nodes", "2", "--no-dashboard")
        try:
            fleet.before("lab", "up", "--name", lab.name, *options)
            postgres_image.push(lab)
            fleet.before("node", "approve", *NODES)
            yield fleet
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def upgrade(mixed: Mixed, *machines: str) -> None:
    for machine in machines:
        mixed.upgrade(machine)
    for node in NODES:
        wait_for_answer(mixed.lab, node)


def wait_for_answer(lab: Lab, node: str) -> None:
    def answers() -> bool:
        listing = lab.rows_or_none("volumes", "--on", node)
        return bool(listing) and not listing["unheard"]

    wait(answers, f"{node} to answer", within=TIMEOUT, every=1)


def received_bytes(lab: Lab, node: str) -> int:
    lines = lab.run(node, "cat /proc/net/dev").splitlines()
    return next(int(each.split()[1]) for each in lines if each.split()[0] == "eth0:")
