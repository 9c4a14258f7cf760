"""Podman's volume list, and which image volume a new container gets."""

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
    volumes = frozenset({mounted.data})
    return SiblingContainer(
        version=version, volumes=volumes, is_running=True, is_replaced=is_replaced
    )


def chosen(version, volumes, *siblings, **changes):
    """Return the volume that a new container of a revision gets."""
    replica = a_replica(version=version, **changes)
    return stored_volumes.choose_image_volume(replica, volumes, siblings)


def test_lists_only_named_image_and_adopted_volumes():
    """Records and the volumes of other programs are not data of a deployment."""
    own = volume(1)
    adopted = replace(volume(2), data=ANONYMOUS)
    listed = [
        PodmanVolume("tutti-web_files"),
        PodmanVolume(own.data, own.labels),
        PodmanVolume(ANONYMOUS),
        PodmanVolume(adopted.metadata_volume_name, adopted.labels),
        PodmanVolume("e" * 64),
        PodmanVolume("theirs", {stored_volumes.DATA_LABEL: "theirs"}),
    ]
    assert VolumeListing(listed).deployment_volumes() == (
        StoredVolume("web", "files"),
        StoredVolume("web", "v1", SLOT),
        StoredVolume("web", "v2", SLOT, ANONYMOUS),
    )


def test_record_without_its_data_is_not_a_volume():
    """`podman volume rm` must not leave an entry that claims to hold data."""
    adopted = replace(volume(1), data=ANONYMOUS)
    assert (
        VolumeListing(
            [PodmanVolume(adopted.metadata_volume_name, adopted.labels)]
        ).deployment_volumes()
        == ()
    )


def test_new_volume_avoids_existing_names():
    """A manifest may use any name."""
    taken = VolumeListing([]).new(SLOT, "/data", 1).data
    assert VolumeListing([PodmanVolume(taken)]).new(SLOT, "/data", 1).data != taken


@given(st.from_regex(names.NAME, fullmatch=True), st.sampled_from(".@~"), st.text())
def test_image_volume_names_are_valid_in_commands(workload, mark, path):
    """`edgectl cp` and `volumes remove` take DEPLOYMENT/VOLUME@NODE."""
    slot = f"web/{workload}{mark}1"
    name = VolumeListing([]).new(slot, f"/{path}", 1).name
    assert names.is_name(name)
    assert stored_volumes.is_image_volume_of_replica(name, slot)
    assert not stored_volumes.is_image_volume_of_replica(name, f"{slot}0")


def test_replacement_gets_the_volume_of_the_replaced_container():
    """Not the newer one that a failed rollout left."""
    used, failed = volume(1), volume(2)
    assert chosen(3, [used, failed], sibling(1, used, is_replaced=True)) == used


def test_highest_generation_is_used_without_a_container():
    """After scaling to 0, or a delete."""
    used = volume(1, generation=3)
    assert chosen(5, [used, volume(2)]) == used


def test_second_container_gets_neither_the_used_nor_a_stale_volume():
    """Two databases would corrupt one folder; stale rows would pass for current."""
    stale, used = volume(1), volume(2)
    assert chosen(3, [stale, used], sibling(2, used, is_replaced=False)) is None


def test_recreated_second_container_gets_its_own_volume_again():
    """Its container is gone, and the older copy still serves."""
    old, own = volume(1), volume(2)
    assert chosen(2, [old, own], sibling(1, old, is_replaced=False)) == own


def test_recreated_blue_container_gets_its_own_volume_again():
    own, green = volume(1), volume(2)
    running_green = sibling(2, green, is_replaced=False)
    assert chosen(1, [own, green], running_green, is_blue=True) == own


def test_rollback_returns_to_the_volume_of_that_revision():
    """The failed revision started on a fresh one."""
    old, failed = volume(1), volume(2)
    assert chosen(1, [old, failed], sibling(2, failed, is_replaced=True)) == old
