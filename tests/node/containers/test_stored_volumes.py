"""Volumes as Podman lists them, and which one a new container gets."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge import names
from node.containers import stored_volumes
from node.containers.stored_volumes import (
    ImageVolume,
    PodmanVolume,
    SiblingContainer,
    StoredVolume,
    VolumeListing,
)
from tests.support.replicas import a_replica

SLOT = "web/web.1"
ANONYMOUS = "f" * 64


def volume(revision: int, generation: int = 0) -> ImageVolume:
    """Return the volume that was created for a revision."""
    return ImageVolume(
        slot=SLOT,
        path="/data",
        name=f"v{revision}",
        data=f"tutti-web_v{revision}",
        generation=generation or revision,
        revision=revision,
    )


def sibling(version: int, mounted: ImageVolume, *, is_replaced: bool) -> SiblingContainer:
    """Return a running container of the same slot."""
    volumes = frozenset({mounted.data})
    return SiblingContainer(
        version=version, volumes=volumes, is_running=True, is_replaced=is_replaced
    )


def chosen(version, volumes, *siblings, **changes):
    """Return the volume that a new container of a revision gets."""
    replica = a_replica(version=version, **changes)
    return stored_volumes.choose_image_volume(replica, volumes, siblings)


def test_named_image_and_adopted_volumes_are_listed_and_nothing_else():
    """Records and the volumes of other programs are not data of a deployment."""
    own = volume(1)
    adopted = replace(volume(2), data=ANONYMOUS)
    listed = [
        PodmanVolume("tutti-web_files"),
        PodmanVolume(own.data, own.labels),
        PodmanVolume(ANONYMOUS),
        PodmanVolume(adopted.record, adopted.labels),
        PodmanVolume("e" * 64),
        PodmanVolume("theirs", {stored_volumes.DATA_LABEL: "theirs"}),
    ]
    assert VolumeListing(listed).deployment_volumes() == (
        StoredVolume("web", "files"),
        StoredVolume("web", "v1", SLOT),
        StoredVolume("web", "v2", SLOT, ANONYMOUS),
    )


def test_a_record_whose_data_was_removed_is_not_a_volume():
    """`podman volume rm` must not leave an entry that claims to hold data."""
    adopted = replace(volume(1), data=ANONYMOUS)
    assert VolumeListing([PodmanVolume(adopted.record, adopted.labels)]).deployment_volumes() == ()


def test_a_new_volume_does_not_take_the_name_of_an_existing_one():
    """A manifest may use any name."""
    taken = VolumeListing([]).new(SLOT, "/data", 1).data
    assert VolumeListing([PodmanVolume(taken)]).new(SLOT, "/data", 1).data != taken


@given(st.from_regex(names.NAME_PATTERN, fullmatch=True), st.sampled_from(".@~"), st.text())
def test_every_image_volume_has_a_name_that_commands_accept(workload, mark, path):
    """`edgectl cp` and `volumes remove` take DEPLOYMENT/VOLUME@NODE."""
    slot = f"web/{workload}{mark}1"
    name = VolumeListing([]).new(slot, f"/{path}", 1).name
    assert names.is_name(name)
    assert stored_volumes.belongs_to(name, slot)
    assert not stored_volumes.belongs_to(name, f"{slot}0")


def test_a_replacement_gets_the_volume_of_the_container_it_replaces():
    """Not the newer one that a failed rollout left."""
    used, failed = volume(1), volume(2)
    assert chosen(3, [used, failed], sibling(1, used, is_replaced=True)) == used


def test_without_a_container_the_highest_generation_is_taken():
    """After scaling to 0, or a delete."""
    used = volume(1, generation=3)
    assert chosen(5, [used, volume(2)]) == used


def test_a_second_copy_gets_neither_the_used_volume_nor_a_stale_one():
    """Two databases would corrupt one folder; stale rows would pass for current."""
    stale, used = volume(1), volume(2)
    assert chosen(3, [stale, used], sibling(2, used, is_replaced=False)) is None


def test_a_repaired_second_copy_gets_its_own_volume_again():
    """Its container is gone, and the older copy still serves."""
    old, own = volume(1), volume(2)
    assert chosen(2, [old, own], sibling(1, old, is_replaced=False)) == own


def test_a_repaired_blue_copy_gets_its_own_volume_again():
    """It runs beside a newer one."""
    own, green = volume(1), volume(2)
    beside = sibling(2, green, is_replaced=False)
    assert chosen(1, [own, green], beside, is_blue=True) == own


def test_a_rollback_returns_to_the_volume_of_that_revision():
    """The failed revision started on a fresh one."""
    old, failed = volume(1), volume(2)
    assert chosen(1, [old, failed], sibling(2, failed, is_replaced=True)) == old
