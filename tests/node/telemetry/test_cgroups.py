"""Control groups as kernels write them, of all three set-ups."""

from node.telemetry import cgroups

V1 = """9:name=systemd:/libpod_parent/libpod-ab
7:blkio:/libpod_parent/libpod-ab
2:cpu,cpuacct:/libpod_parent/libpod-ab
4:memory:/libpod_parent/libpod-ab
0::/
"""
V2 = "0::/machine.slice/libpod-ab.scope/container\n"


def test_version_1_has_a_folder_for_each_controller():
    """Some distributions mount them together, others apart."""
    found = cgroups.controller_paths(V1)
    assert found["memory"] == ("sys/fs/cgroup/memory/libpod_parent/libpod-ab",)
    assert found["cpuacct"] == (
        "sys/fs/cgroup/cpu,cpuacct/libpod_parent/libpod-ab",
        "sys/fs/cgroup/cpuacct/libpod_parent/libpod-ab",
    )


def test_version_2_has_one_for_all():
    """Beside version 1 it is mounted one folder deeper."""
    path = "machine.slice/libpod-ab.scope/container"
    assert cgroups.controller_paths(V2) == {
        "": (f"sys/fs/cgroup/{path}", f"sys/fs/cgroup/unified/{path}")
    }


def test_flat_files_are_read():
    """Keys that come with a newer kernel change nothing."""
    text = "anon 5\ninactive_file 7\n\n"
    assert cgroups.parse_field(text, "anon") == 5
    assert cgroups.parse_field(text, "inactive_file") == 7
    assert cgroups.parse_field(text, "file") is None


def test_what_all_disks_took_is_one_number():
    """A line for each disk."""
    text = "8:0 rbytes=1 wbytes=10 rios=1\n179:0 rbytes=1 wbytes=5 rios=1\n"
    assert cgroups.parse_bytes_written(text) == 15
