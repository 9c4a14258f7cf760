"""Container metrics, read from a fake /proc and /sys."""

import pytest

from node.telemetry.workloads import ReplicaHealthStats, WorkloadSampler
from tests.support.replicas import a_container, a_replica, exited

WEB = a_container(a_replica())
NAME = "web/web"
NET = "\n\n  eth0: 100 1 0 0 0 0 0 0 20 1 0 0 0 0 0 0\n"


def put(root, path, text):
    (root / path).parent.mkdir(parents=True, exist_ok=True)
    (root / path).write_text(text)


def add_process(root, container, network="net:[2]"):
    """Create the container's process in /proc, by default in its own network namespace."""
    process = f"proc/{container.pid}"
    put(root, f"{process}/net/dev", NET)
    for folder, namespace in (("proc/self", "net:[1]"), (process, network)):
        (root / folder / "ns").mkdir(parents=True, exist_ok=True)
        (root / folder / "ns/net").unlink(missing_ok=True)
        (root / folder / "ns/net").symlink_to(namespace)
    return process


def cgroup_v1(root, container, seconds):
    """Write a container's cgroup v1 files."""
    process = add_process(root, container)
    path = f"/libpod-{container.id}"
    put(root, f"{process}/cgroup", f"4:memory:{path}\n2:cpuacct:{path}\n")
    put(root, f"sys/fs/cgroup/cpuacct{path}/cpuacct.usage", f"{seconds * 10**9}\n")
    put(root, f"sys/fs/cgroup/memory{path}/memory.usage_in_bytes", "1000\n")
    put(root, f"sys/fs/cgroup/memory{path}/memory.stat", "total_inactive_file 300\n")


def cgroup_v2(root, container, seconds):
    """Write a container's cgroup v2 files."""
    process = add_process(root, container)
    path = f"/libpod-{container.id}.scope"
    put(root, f"{process}/cgroup", f"0::{path}\n")
    put(root, f"sys/fs/cgroup{path}/cpu.stat", f"usage_usec {seconds * 10**6}\n")
    put(root, f"sys/fs/cgroup{path}/memory.current", "1000\n")
    put(root, f"sys/fs/cgroup{path}/memory.stat", "anon 1\ninactive_file 300\n")
    put(root, f"sys/fs/cgroup{path}/io.stat", "8:0 rbytes=1 wbytes=4096\n")


@pytest.mark.parametrize("write_cgroup", [cgroup_v1, cgroup_v2])
def test_cpu_percent_is_relative_to_all_cores(tmp_path, write_cgroup):
    """Two seconds of one core in ten, on two cores, are 10 %."""
    workloads = WorkloadSampler(cores=2, root=tmp_path)
    write_cgroup(tmp_path, WEB, 5)
    first = workloads.read([WEB], ReplicaHealthStats(), 100.0)[NAME]
    assert "cpu_percent" not in first
    assert first["mem_used_bytes"] == 700
    assert (first["net_rx_bytes"], first["net_tx_bytes"]) == (100, 20)
    write_cgroup(tmp_path, WEB, 7)
    then = workloads.read([WEB], ReplicaHealthStats(), 110.0)[NAME]
    assert then["cpu_percent"] == pytest.approx(10.0)


def test_cgroup_v2_reports_disk_writes(tmp_path):
    cgroup_v2(tmp_path, WEB, 1)
    result = WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0)
    assert result[NAME]["disk_written_bytes"] == 4096


def test_host_networking_reports_no_traffic(tmp_path):
    cgroup_v2(tmp_path, WEB, 1)
    add_process(tmp_path, WEB, network="net:[1]")
    result = WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0)
    assert "net_rx_bytes" not in result[NAME]


def test_sums_replicas_and_takes_the_slowest_probe(tmp_path):
    other = a_container(a_replica("web/web.2"), 2)
    for each in (WEB, other):
        cgroup_v2(tmp_path, each, 1)
    health = ReplicaHealthStats(
        restarts={WEB.slot: 1, other.slot: 2}, probes={WEB.slot: 0.5, other.slot: 0.25}
    )
    result = WorkloadSampler(cores=1, root=tmp_path).read([WEB, other], health, 1.0)[NAME]
    assert (result["mem_used_bytes"], result["restarts"]) == (1400, 3)
    assert result["probe_ms"] == 500.0


def test_ignores_a_reused_pid(tmp_path):
    cgroup_v2(tmp_path, WEB, 1)
    put(tmp_path, f"proc/{WEB.pid}/cgroup", "0::/user.slice\n")
    assert WorkloadSampler(cores=1, root=tmp_path).read([WEB], ReplicaHealthStats(), 1.0) == {
        NAME: {}
    }


def test_skips_stopped_containers(tmp_path):
    result = WorkloadSampler(cores=1, root=tmp_path).read([exited(WEB)], ReplicaHealthStats(), 1.0)
    assert result == {}
