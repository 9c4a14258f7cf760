"""Where empty folders lie over private ones."""

from hypothesis import given
from hypothesis import strategies as st

from edge.trust.host_access import is_within
from node.containers import masked_paths
from node.containers.masked_paths import ContainerMount

PRIVATE = ("/run/podman", "/run/tutti", "/run/tutti/secrets", "/var/lib/containers")


def test_the_whole_device_is_shown_without_what_is_private():
    """One folder inside another is covered with it."""
    assert masked_paths.paths_to_mask([ContainerMount("/", "/host")], PRIVATE) == (
        "/host/run/podman",
        "/host/run/tutti",
        "/host/var/lib/containers",
    )


def test_a_folder_beside_them_needs_no_cover():
    """Nor does a volume with a name, or a folder whose name only begins alike."""
    seen = [
        ContainerMount("/srv", "/s"),
        ContainerMount("", "/run"),
        ContainerMount("/run/tut", "/t"),
    ]
    assert masked_paths.paths_to_mask(seen, PRIVATE) == ()


def test_what_another_mount_hides_is_not_covered_twice():
    """Podman refuses two mounts at one place, and makes folders in what lies there."""
    seen = [
        ContainerMount("/", "/host"),
        ContainerMount("", "/host/run"),
        ContainerMount("", "/host/var/lib/x"),
    ]
    assert masked_paths.paths_to_mask(seen, PRIVATE) == ("/host/var/lib/containers",)


def test_what_ran_with_a_private_folder_keeps_it():
    """Only an older version let it in, and it goes on."""
    assert masked_paths.paths_to_mask([ContainerMount("/run/podman", "/p")], PRIVATE) == ()


def test_what_is_covered_is_found_again():
    """By what Podman shows of a container."""
    seen = [ContainerMount("/srv", "/host"), ContainerMount("", "/data")]
    assert masked_paths.masked_host_paths(seen, ["/host/a/b", "/data/x"]) == ("/srv/a/b",)
    places = masked_paths.paths_to_mask([ContainerMount("/", "/host")], PRIVATE)
    assert set(masked_paths.masked_host_paths([ContainerMount("/", "/host")], places)) < set(
        PRIVATE
    )


folders = st.lists(st.sampled_from("ab"), max_size=3).map(lambda f: "/" + "/".join(f))


@given(folders, st.lists(folders, max_size=4))
def test_nothing_private_is_left_to_see(source, private):
    """Law: below one mount every private folder is in a cover, and no cover in one."""
    places = masked_paths.paths_to_mask([ContainerMount(source, "/x")], private)
    for folder in private:
        if folder != source and is_within(folder, source):
            inside = "/x/" + folder.removeprefix(source).strip("/")
            assert any(is_within(inside, each) for each in places)
    for one in places:
        assert not any(o != one and is_within(one, o) for o in places)
