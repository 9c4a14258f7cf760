"""Masking of private folders in containers."""

from hypothesis import given
from hypothesis import strategies as st

from edge.trust.host_access import is_path_within_folder
from node.containers import masked_paths
from node.containers.masked_paths import ContainerMount

PRIVATE = ("/run/podman", "/run/tutti", "/run/tutti/secrets", "/var/lib/containers")


def test_root_mount_masks_the_outermost_private_folders():
    assert masked_paths.paths_to_mask([ContainerMount("/", "/host")], PRIVATE) == (
        "/host/run/podman",
        "/host/run/tutti",
        "/host/var/lib/containers",
    )


def test_unrelated_mounts_need_no_mask():
    mounts = [
        ContainerMount("/srv", "/s"),
        ContainerMount("", "/run"),
        ContainerMount("/run/tut", "/t"),
    ]
    assert masked_paths.paths_to_mask(mounts, PRIVATE) == ()


def test_folder_hidden_by_another_mount_is_not_masked():
    """Podman refuses two mounts at one path, and creates folders in the one below."""
    mounts = [
        ContainerMount("/", "/host"),
        ContainerMount("", "/host/run"),
        ContainerMount("", "/host/var/lib/x"),
    ]
    assert masked_paths.paths_to_mask(mounts, PRIVATE) == ("/host/var/lib/containers",)


def test_direct_mount_of_a_private_folder_is_not_masked():
    """Only an older release accepted such a mount, and its container keeps running."""
    assert masked_paths.paths_to_mask([ContainerMount("/run/podman", "/p")], PRIVATE) == ()


def test_masks_map_back_to_host_paths():
    mounts = [ContainerMount("/srv", "/host"), ContainerMount("", "/data")]
    assert masked_paths.masked_host_paths(mounts, ["/host/a/b", "/data/x"]) == ("/srv/a/b",)
    masks = masked_paths.paths_to_mask([ContainerMount("/", "/host")], PRIVATE)
    assert set(masked_paths.masked_host_paths([ContainerMount("/", "/host")], masks)) < set(PRIVATE)


folders = st.lists(st.sampled_from("ab"), max_size=3).map(lambda f: "/" + "/".join(f))


@given(folders, st.lists(folders, max_size=4))
def test_every_private_folder_is_masked_and_masks_do_not_nest(source, private):
    masks = masked_paths.paths_to_mask([ContainerMount(source, "/x")], private)
    for folder in private:
        if folder != source and is_path_within_folder(folder, source):
            inside = "/x/" + folder.removeprefix(source).strip("/")
            assert any(is_path_within_folder(inside, each) for each in masks)
    for one in masks:
        assert not any(o != one and is_path_within_folder(one, o) for o in masks)
