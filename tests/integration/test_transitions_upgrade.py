"""A `strict` PostgreSQL at a site whose devices change between release 0.4.0 and this one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.lab.layout import HUB_MACHINE_NAME
from tests.support import labs, mixed_releases, writer_log
from tests.support.labs import Lab
from tests.support.mixed_releases import Mixed
from tests.support.mixed_replication import wait_for_answer
from tests.support.release_commits import RELEASE_0_4
from tests.support.strict_shop import (
    NODES,
    REPLICATED,
    TILL,
    begin_rollout,
    checked_writers,
    deploy,
    wait_for_replicas,
)

release = mixed_releases.release
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.parametrize("release", [RELEASE_0_4], indirect=True),
]


@pytest.fixture
def mixed(release: Path, tmp_path: Path) -> Iterator[Mixed]:
    """Three devices of the release, and a current hub."""
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        fleet = Mixed(lab=lab, old=release)
        options = ("--subnet", f"10.{octet}.0.0/24", "--nodes", "3", "--no-dashboard")
        try:
            fleet.before("lab", "up", "--name", lab.name, *options)
            fleet.before("node", "approve", *NODES)
            fleet.upgrade(HUB_MACHINE_NAME)
            writer_log.push_releases(lab)
            for node in NODES:
                wait_for_answer(lab, node)
            yield fleet
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)


def test_mixed_site_drains_renames_and_fails_over_between_releases(mixed: Mixed) -> None:
    lab = mixed.lab
    deploy(lab, REPLICATED)
    with checked_writers(lab) as log:
        new = log.wait_for_write().node
        old = log.database.standby()
        lab.edgectl("node", "cordon", *(set(NODES) - {new, old}))
        mixed.upgrade(new)
        for source, target in ((new, old), (old, new)):
            wait_for_answer(lab, new)
            lab.edgectl("node", "drain", source, "--wait", "--timeout=3m")
            assert log.wait_for_write().node == target
            lab.edgectl("node", "uncordon", source)
        deploy(lab, REPLICATED, name="store")
        assert not log.database.missing_rows()
        for source, target in ((new, old), (old, new)):
            assert log.database.standby() == target
            lab.lab("kill", source)
            assert log.wait_for_write(besides=source).node == target
            lab.lab("boot", source)
            wait_for_answer(lab, source)


def test_devices_upgrade_and_roll_back_in_the_middle_of_a_rollout(mixed: Mixed) -> None:
    lab = mixed.lab
    deploy(lab, REPLICATED + TILL)
    with checked_writers(lab) as log:
        canary = log.wait_for_write().node
        begin_rollout(lab, canary)
        server = log.wait_for_write(release=2)
        standby = log.database.standby()
        steps = [(mixed.upgrade, node) for node in NODES]
        steps += [(mixed.downgrade, standby), (mixed.downgrade, canary)]
        for change, node in steps:
            change(node)
            wait_for_answer(lab, node)
            wait_for_replicas(lab, {("db", 2), ("till", 1), ("till", 2)})
            assert log.wait_for_write().node == server.node
        lab.edgectl("rollout", "promote", "shop")
        wait_for_replicas(lab, {("db", 2), ("till", 2)})
        assert not log.database.missing_rows()
