"""Process liveness, exit notifications and orphaned containers."""

import asyncio
import os
import resource
import socket
import subprocess
import sys

from node.containers import processes
from node.containers.processes import Conmon, ExitWatcher

SLEEP = ("sleep", "60")


def own_group(pid: int) -> str:
    """Return a part of the process's cgroup, to stand in for a container ID."""
    with open(f"/proc/{pid}/cgroup", encoding="ascii") as file:  # noqa: PTH123
        return file.read().splitlines()[0]


def test_process_in_the_containers_cgroup_is_alive():
    child = subprocess.Popen(SLEEP)
    assert processes.is_alive(child.pid, own_group(child.pid))
    child.kill()
    child.wait()


def test_reused_pid_is_not_alive():
    assert not processes.is_alive(os.getpid(), "f" * 64)


def test_zombie_is_not_alive():
    child = subprocess.Popen(SLEEP)
    group = own_group(child.pid)
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert not processes.is_alive(child.pid, group)
    child.wait()


def test_pid_zero_is_not_alive():
    assert not processes.is_alive(0, "")


async def test_watcher_reports_an_exit():
    ended = asyncio.Event()
    watch = ExitWatcher(ended.set)
    child = subprocess.Popen(SLEEP)
    watch.set_watched_pids([child.pid])
    assert not ended.is_set()
    child.kill()
    await asyncio.wait_for(ended.wait(), 5)
    child.wait()
    watch.set_watched_pids([])


async def test_watcher_reports_a_process_that_already_exited():
    child = subprocess.Popen(("true",))
    child.wait()
    ended = asyncio.Event()
    ExitWatcher(ended.set).set_watched_pids([child.pid])
    assert ended.is_set()


async def test_unwatched_process_is_not_reported_and_its_pidfd_is_closed():
    ended = asyncio.Event()
    watch = ExitWatcher(ended.set)
    child = subprocess.Popen(SLEEP)
    before = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    watch.set_watched_pids([child.pid])
    watch.set_watched_pids([])
    assert len(os.listdir("/proc/self/fd")) == before  # noqa: PTH208
    child.kill()
    child.wait()
    await asyncio.sleep(0)
    assert not ended.is_set()


OURS = "tutti-"


def add_process(proc, pid: int, comm: str, command: list[str], network: str) -> None:
    folder = proc / str(pid)
    (folder / "ns").mkdir(parents=True)
    (folder / "comm").write_text(f"{comm}\n")
    (folder / "cmdline").write_bytes("\0".join(command).encode() + b"\0")
    (folder / "ns" / "net").symlink_to(network)


def fake_proc(tmp_path):
    """Create a /proc with Tutti's conmon, a foreign one, and one in another namespace."""
    (tmp_path / "self" / "ns").mkdir(parents=True)
    (tmp_path / "self" / "ns" / "net").symlink_to("net:[1]")
    ours = ["conmon", "-c", "aaa", "-n", "tutti-web_web.1_r1"]
    add_process(tmp_path, 10, "conmon", ours, "net:[1]")
    add_process(tmp_path, 11, "conmon", ["conmon", "-c", "b", "-n", "db"], "net:[1]")
    add_process(tmp_path, 12, "conmon", ours, "net:[2]")
    add_process(tmp_path, 13, "python", ["python", "-c", "aaa"], "net:[1]")
    return tmp_path


def test_finds_only_our_conmons_in_this_network_namespace(tmp_path):
    result = processes.find_conmons(OURS, fake_proc(tmp_path))
    assert result == (Conmon(pid=10, container="aaa", name="tutti-web_web.1_r1"),)


def test_unreadable_network_namespace_counts_as_ours(tmp_path):
    """A sandboxed daemon cannot read it, and never shares its machine with other devices."""
    proc = fake_proc(tmp_path)
    (proc / "10" / "ns" / "net").unlink()
    assert [each.pid for each in processes.find_conmons(OURS, proc)] == [10]


def test_conmon_of_a_listed_container_is_not_an_orphan():
    monitor = Conmon(pid=10, container="aaa", name="tutti-x")
    assert processes.find_orphaned_conmons([monitor], ["aaa"]) == ()
    assert processes.find_orphaned_conmons([monitor], ["bbb"]) == (monitor,)


def test_reads_the_real_proc():
    assert isinstance(processes.find_conmons("tutti-no-such"), tuple)


def open_files_limit_seen_by_a_daemon_limited_to_99(podman_url: str) -> int:
    script = (
        "import resource, sys; from node.containers import processes;"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (99, 99));"
        "print(dict(processes.hard_ulimits(sys.argv[1]))['nofile'])"
    )
    return int(subprocess.check_output([sys.executable, "-c", script, podman_url]))


def test_containers_inherit_the_ulimits_of_podman_and_not_of_the_daemon(tmp_path):
    with socket.socket(socket.AF_UNIX) as podman:
        podman.bind(str(tmp_path / "s"))
        podman.listen()
        limit = open_files_limit_seen_by_a_daemon_limited_to_99(f"unix://{tmp_path}/s")
    podmans = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    assert limit == min(podmans, processes.DEFAULT_MAX_OPEN_FILES)


def test_ulimits_fall_back_to_the_daemons_own_without_a_socket(tmp_path):
    assert open_files_limit_seen_by_a_daemon_limited_to_99(f"unix://{tmp_path}/s") == 99
