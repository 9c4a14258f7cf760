"""The devices' stored terms tell a temporary duplicate's volume from a replica's own data."""

import asyncio

import pytest

from edge.placement import NodeView
from edge.placement.left_behind import find_left_behind_volumes
from node.containers.stored_volumes import StoredVolume
from node.desired.volume_inventory import VolumeInventory
from node.device.state_files import StateFolder
from tests.support import builders
from tests.support.stateful import database

DB = "notes/db.1"
NOTES = {"notes": builders.deployment("notes", workloads=(database(failover="available"),))}


def device(root, name, terms):
    """Report once for each term, 0 meaning unassigned, and restart the daemon in between."""
    stored = set()

    async def list_volumes():
        return stored

    async def report(term):
        inventory = VolumeInventory(StateFolder(root / name), list_volumes, print)
        if not stored:
            await inventory.read(NOTES, {}, activity=0, now=0.0)
        stored.add(StoredVolume("notes", "data"))
        return await inventory.read(NOTES, {DB: term} if term else {}, activity=1, now=0.0)

    (root / name).mkdir()
    reports = [asyncio.run(report(term)) for term in terms]
    return NodeView(name=name, site="shop", volumes=reports[-1])


@pytest.mark.parametrize(
    ("running", "left", "is_duplicate"),
    [
        pytest.param([1, 3], [2, 0], True, id="one stall"),
        pytest.param([1, 3, 5], [2, 0, 4, 0], True, id="two stalls"),
        pytest.param([1, 3, 0, 3], [2, 0], True, id="then a stop and a start"),
        pytest.param([2], [1, 0], False, id="a failover"),
        pytest.param([2, 4], [1, 0, 3, 0], False, id="a duplicate on the first volume"),
        pytest.param([1, 3], [0], False, id="unknown history"),
    ],
)
def test_a_duplicates_volume_is_not_reattached(tmp_path, running, left, is_duplicate):
    nodes = [device(tmp_path, "n1", running), device(tmp_path, "n2", left)]
    (volume,) = find_left_behind_volumes(NOTES, nodes, {DB: "n1"})
    assert ("reattach" not in volume.command) == is_duplicate
    assert is_duplicate or volume.reattach_warning in volume.remedies


def test_a_standby_is_not_called_a_duplicate_as_the_owner_may_have_been_off(tmp_path):
    nodes = [device(tmp_path, "n1", [1, 3]), device(tmp_path, "n2", [2, 0])]
    (volume,) = find_left_behind_volumes(NOTES, nodes, {DB: "n1"})
    texts = (volume.summary, volume.reason, volume.remedies, volume.reattach_warning)
    assert not any("duplicate" in each for each in texts)


def test_a_volume_that_is_younger_than_the_running_one_is_not_reattached(tmp_path):
    """After a failover and back, the replica has its first data again."""
    nodes = [device(tmp_path, "n1", [1, 0, 3]), device(tmp_path, "n2", [2, 0])]
    (volume,) = find_left_behind_volumes(NOTES, nodes, {DB: "n1"})
    assert not volume.is_duplicate
    assert "reattach" not in volume.command
