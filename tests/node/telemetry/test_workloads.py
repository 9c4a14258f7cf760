"""Figures of containers, read from a folder that looks like a device."""

import pytest

from node.telemetry.workloads import ReplicaHealthStats, WorkloadSampler
from tests.support.replicas import a_container, a_replica, exited

WEB = a_container(a_replica())
NAME = "web/web"
NET = "\n\n  eth0: 100 1 0 0 0 0 0 0 20 1 0 0 0 0 0 0\n"


def put(root, path, text):
    """Write one file of the kernel's."""
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)


def begin(root, container, network="net:[2]"):
    """Have its process in /proc, in a network of its own."""
    process = f"proc/{container.pid}"
    put(root, f"{process}/net/dev", NET)
    for folder, of in (("proc/self", "net:[1]"), (process, network)):
        (root / folder / "ns").mkdir(parents=True, exist_ok=True)
        (root / folder / "ns/net").unlink(missing_ok=True)
        (root / folder / "ns/net").symlink_to(of)
    return process


def version_1(root, container, seconds):
    """Count in control groups of version 1."""
    process = begin(root, container)
    path = f"/libpod-{container.id}"
    put(root, f"{process}/cgroup", f"4:memory:{path}\n2:cpuacct:{path}\n")
    put(root, f"sys/fs/cgroup/cpuacct{path}/cpuacct.usage", f"{seconds * 10**9}\n")
    put(root, f"sys/fs/cgroup/memory{path}/memory.usage_in_bytes", "1000\n")
    put(root, f"sys/fs/cgroup/memory{path}/memory.stat", "total_inactive_file 300\n")


def version_2(root, container, seconds):
    """Count in control groups of version 2."""
    process = begin(root, container)
    path = f"/libpod-{container.id}.scope"
    put(root, f"{process}/cgroup", f"0::{path}\n")
    put(root, f"sys/fs/cgroup{path}/cpu.stat", f"usage_usec {seconds * 10**6}\n")
    put(root, f"sys/fs/cgroup{path}/memory.current", "1000\n")
    put(root, f"sys/fs/cgroup{path}/memory.stat", "anon 1\ninactive_file 300\n")
    put(root, f"sys/fs/cgroup{path}/io.stat", "8:0 rbytes=1 wbytes=4096\n")


@pytest.mark.parametrize("count", [version_1, version_2])
def test_shares_are_of_the_whole_device(tmp_path, count):
    """Two seconds of one core in ten, on two cores, are 10 %."""
    workloads = WorkloadSampler(cores=2, root=tmp_path)
    count(tmp_path, WEB, 5)
    first = workloads.read([WEB], ReplicaHealthStats(), 100.0)[NAME]
    assert "cpu_percent" not in first
    assert first["mem_used_bytes"] == 700
    assert (first["net_rx_bytes"], first["net_tx_bytes"]) == (100, 20)
    count(tmp_path, WEB, 7)
    then = workloads.read([WEB], ReplicaHealthStats(), 110.0)[NAME]
    assert then["cpu_percent"] == pytest.approx(10.0)


def test_version_2_knows_who_wears_out_the_flash(tmp_path):
    """Version 1 counts only what went past the cache."""
    version_2(tmp_path, WEB, 1)
    found = WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0)
    assert found[NAME]["disk_written_bytes"] == 4096


def test_on_the_devices_own_network_nobody_is_told_apart(tmp_path):
    """The device's figures have it."""
    version_2(tmp_path, WEB, 1)
    begin(tmp_path, WEB, network="net:[1]")
    found = WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0)
    assert "net_rx_bytes" not in found[NAME]


def test_two_replicas_are_one_workload(tmp_path):
    """Amounts are added; of two probes the slower one counts."""
    other = a_container(a_replica("web/web.2"), 2)
    for each in (WEB, other):
        version_2(tmp_path, each, 1)
    known = ReplicaHealthStats(
        restarts={WEB.slot: 1, other.slot: 2}, probes={WEB.slot: 0.5, other.slot: 0.25}
    )
    found = WorkloadSampler(cores=1, root=tmp_path).read([WEB, other], known, 1.0)[NAME]
    assert (found["mem_used_bytes"], found["restarts"]) == (1400, 3)
    assert found["probe_ms"] == 500.0


def test_a_number_that_another_process_got_tells_nothing(tmp_path):
    """A container ended, and nobody looked since."""
    version_2(tmp_path, WEB, 1)
    put(tmp_path, f"proc/{WEB.pid}/cgroup", "0::/user.slice\n")
    assert WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0) == {
        NAME: {}
    }


def test_what_does_not_run_uses_nothing(tmp_path):
    """It is not told of at all."""
    found = WorkloadSampler(cores=1, root=tmp_path).read([exited(WEB)], ReplicaHealthStats(), 1.0)
    assert found == {}
