"""Parsing of cgroup files for v1, v2 and hybrid systems."""

from node.telemetry import cgroups

V1 = """9:name=systemd:/libpod_parent/libpod-ab
7:blkio:/libpod_parent/libpod-ab
2:cpu,cpuacct:/libpod_parent/libpod-ab
4:memory:/libpod_parent/libpod-ab
0::/
"""
V2 = "0::/machine.slice/libpod-ab.scope/container\n"


def test_v1_has_a_directory_per_controller():
    """Some distributions mount controllers together, others separately."""
    result = cgroups.controller_paths(V1)
    assert result["memory"] == ("sys/fs/cgroup/memory/libpod_parent/libpod-ab",)
    assert result["cpuacct"] == (
        "sys/fs/cgroup/cpu,cpuacct/libpod_parent/libpod-ab",
        "sys/fs/cgroup/cpuacct/libpod_parent/libpod-ab",
    )


def test_v2_has_one_directory_at_two_possible_mounts():
    path = "machine.slice/libpod-ab.scope/container"
    assert cgroups.controller_paths(V2) == {
        "": (f"sys/fs/cgroup/{path}", f"sys/fs/cgroup/unified/{path}")
    }


def test_parses_flat_keyed_files():
    text = "anon 5\ninactive_file 7\n\n"
    assert cgroups.parse_stat_file_value(text, "anon") == 5
    assert cgroups.parse_stat_file_value(text, "inactive_file") == 7
    assert cgroups.parse_stat_file_value(text, "file") is None


def test_sums_bytes_written_over_all_disks():
    text = "8:0 rbytes=1 wbytes=10 rios=1\n179:0 rbytes=1 wbytes=5 rios=1\n"
    assert cgroups.parse_bytes_written(text) == 15
