"""Parsing of /proc/self/mountinfo."""

from node.containers import mountinfo

MOUNTINFO = r"""22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/root rw
25 22 0:5 / /run rw,nosuid shared:2 - tmpfs tmpfs rw,size=1024k,mode=755
26 25 0:6 / /run/tutti/secrets rw - tmpfs tutti-secrets rw,size=8192k,noswap
27 22 0:7 / /mnt/a\040b rw - ext4 /dev/sda rw
28 22 0:8 / /run rw - ramfs ramfs rw
not a line
"""


def test_finds_the_deepest_mount():
    result = mountinfo.find_mount(MOUNTINFO, "/run/tutti/secrets/x")
    assert result[:3] == ("/run/tutti/secrets", "tmpfs", ("rw", "size=8192k", "noswap"))


def test_later_mount_hides_an_earlier_one():
    result = mountinfo.find_mount(MOUNTINFO, "/run/x")
    assert result is not None
    assert result.kind == "ramfs"


def test_name_prefix_is_not_a_parent_folder():
    result = mountinfo.find_mount(MOUNTINFO, "/runner")
    assert result is not None
    assert result.point == "/"


def test_decodes_octal_escapes_in_mount_points():
    result = mountinfo.find_mount(MOUNTINFO, "/mnt/a b/c")
    assert result is not None
    assert result.point == "/mnt/a b"


def test_empty_mountinfo_has_no_mount():
    assert mountinfo.find_mount("", "/run") is None


TWICE = """22 1 8:1 / / rw - ext4 /dev/sda1 rw
30 22 8:2 / /data rw - ext4 /dev/sda2 rw
31 22 8:2 /containers /var/lib/containers rw - ext4 /dev/sda2 rw
32 22 8:1 /srv/a /srv/b rw - ext4 /dev/sda1 rw
"""


def test_folder_has_an_alias_for_each_mount_of_its_disk():
    """Small devices keep /var/lib on a partition for data."""
    images = "/var/lib/containers/storage"
    assert mountinfo.paths_to_same_folder(TWICE, images) == (images, "/data/containers/storage")
    assert mountinfo.paths_to_same_folder(TWICE, "/srv/b/x") == ("/srv/b/x", "/srv/a/x")
    assert mountinfo.paths_to_same_folder(TWICE, "/srv/a") == ("/srv/a", "/srv/b")
    assert mountinfo.paths_to_same_folder(TWICE, "/srv") == ("/srv",)
    assert mountinfo.paths_to_same_folder("", "/srv") == ("/srv",)
