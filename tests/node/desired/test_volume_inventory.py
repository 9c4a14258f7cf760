"""The volumes that a device reports."""

import asyncio

from edge.errors import RuntimeFailure
from edge.model import VolumeStatus
from edge.placement import NodeView, left_behind
from node.containers.stored_volumes import StoredVolume
from node.desired import volume_inventory
from node.desired.volume_inventory import VolumeInventory
from node.device.state_files import StateFolder
from tests.support import builders
from tests.support.replicas import a_container, a_replica
from tests.support.stateful import backup, database

NOTES = {"notes": builders.deployment("notes", workloads=(backup(), database()))}
DATA = StoredVolume("notes", "data")
USED = VolumeStatus(deployment="notes", volume="data", slot="notes/db.1", since_term=1)


class Podman:
    """Lists volumes, and counts how often it was asked."""

    def __init__(self, *stored):
        self.stored, self.calls, self.removed = stored, 0, []

    async def volumes(self):
        """Return the volumes, or fail if there is no list."""
        self.calls += 1
        if self.stored is None:
            raise RuntimeFailure("cannot reach Podman")
        return self.stored

    def inventory(self, folder):
        return VolumeInventory(StateFolder(folder), self.volumes, self.removed.append)


def read(inventory, *slots, activity=0):
    return asyncio.run(inventory.read(NOTES, dict.fromkeys(slots, 1), activity=activity, now=0.0))


def test_the_last_user_is_remembered_after_it_left_and_after_a_restart(tmp_path):
    podman = Podman(DATA)
    assert read(podman.inventory(tmp_path), "notes/backup.1", "notes/db.1") == (USED,)
    assert read(podman.inventory(tmp_path), "notes/backup.1") == (USED,)


def test_podman_is_only_asked_after_a_change(tmp_path):
    podman = Podman(DATA)
    inventory = podman.inventory(tmp_path)
    read(inventory)
    read(inventory)
    assert podman.calls == 1
    read(inventory, activity=1)
    inventory.invalidate()
    read(inventory, activity=1)
    assert podman.calls == 3


def test_a_broken_podman_does_not_make_volumes_disappear(tmp_path):
    podman = Podman(DATA)
    read(podman.inventory(tmp_path), "notes/db.1")
    podman.stored = None
    assert read(podman.inventory(tmp_path)) == (USED,)
    assert read(podman.inventory(tmp_path / "new")) is None
    assert podman.removed == []


def test_a_removed_volume_is_noticed(tmp_path):
    podman = Podman(DATA)
    inventory = podman.inventory(tmp_path)
    read(inventory, "notes/db.1")
    podman.stored = ()
    assert read(inventory, activity=1) == ()
    assert [(each.volume, each.slot) for each in podman.removed] == [(USED.volume, USED.slot)]


def test_a_damaged_file_only_loses_the_last_user(tmp_path):
    (tmp_path / volume_inventory.VOLUME_USAGE_FILE.name).write_text("{")
    (status,) = read(Podman(DATA).inventory(tmp_path))
    assert (status.volume, status.slot) == ("data", "")


def test_an_image_volume_that_a_manifest_names_counts_as_named():
    stored = [StoredVolume("notes", name, "notes/old.1") for name in ("data", "other")]
    named, other = volume_inventory.volume_statuses(stored, (), NOTES, ["notes/db.1"])
    assert named == VolumeStatus(deployment="notes", volume="data", slot="notes/db.1")
    assert (other.slot, other.from_image) == ("notes/old.1", True)


def test_a_volume_that_a_fresh_one_replaced_is_reported_and_detached():
    old = StoredVolume("notes", "db-1-old", "notes/db.1", adopted="0" * 64)
    new = StoredVolume("notes", "db-1-new", "notes/db.1")
    for mounted, unmounted in ((old, new), (new, old)):
        running = a_container(a_replica("notes/db.1"), volumes=(mounted.podman_volume_name,))
        reported = volume_inventory.volume_statuses([old, new], (), NOTES, [], [running])
        node = NodeView(name="n1", site="home", volumes=reported)
        assert left_behind.unused_image_volumes(NOTES, [node]) == (f"notes/{unmounted.volume}@n1",)
