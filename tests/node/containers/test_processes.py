"""Ends of processes are seen at once, and a reused number is not believed."""

import asyncio
import os
import subprocess

from node.containers import processes
from node.containers.processes import Conmon, ExitWatcher

SLEEP = ("sleep", "60")


def own_group(pid: int) -> str:
    """Return a word of the process's control group, where a container's ID would be."""
    with open(f"/proc/{pid}/cgroup", encoding="ascii") as file:  # noqa: PTH123
        return file.read().splitlines()[0]


def test_a_process_of_that_container_is_alive():
    """By its number and its control group."""
    child = subprocess.Popen(SLEEP)
    assert processes.is_alive(child.pid, own_group(child.pid))
    child.kill()
    child.wait()


def test_a_number_that_another_process_got_is_not_believed():
    """The kernel gives numbers out again."""
    assert not processes.is_alive(os.getpid(), "f" * 64)


def test_an_ended_process_is_not_alive_even_if_nobody_reaped_it():
    """A zombie still has its number."""
    child = subprocess.Popen(SLEEP)
    group = own_group(child.pid)
    child.kill()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert not processes.is_alive(child.pid, group)
    child.wait()


def test_no_process_is_not_alive():
    """Podman shows 0 for a container that does not run."""
    assert not processes.is_alive(0, "")


async def test_an_end_is_told_once():
    """At once, without polling."""
    ended = asyncio.Event()
    watch = ExitWatcher(ended.set)
    child = subprocess.Popen(SLEEP)
    watch.watch_only([child.pid])
    assert not ended.is_set()
    child.kill()
    await asyncio.wait_for(ended.wait(), 5)
    child.wait()
    watch.watch_only([])


async def test_one_that_has_ended_already_counts_as_ending_now():
    """Between the look and the watch it may have gone."""
    child = subprocess.Popen(("true",))
    child.wait()
    ended = asyncio.Event()
    ExitWatcher(ended.set).watch_only([child.pid])
    assert ended.is_set()


async def test_one_that_is_no_longer_watched_is_not_told():
    """Nor is its file kept open."""
    ended = asyncio.Event()
    watch = ExitWatcher(ended.set)
    child = subprocess.Popen(SLEEP)
    before = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    watch.watch_only([child.pid])
    watch.watch_only([])
    assert len(os.listdir("/proc/self/fd")) == before  # noqa: PTH208
    child.kill()
    child.wait()
    await asyncio.sleep(0)
    assert not ended.is_set()


OURS = "tutti-"


def process(proc, pid: int, comm: str, words: list[str], network: str) -> None:
    """Draw one process."""
    folder = proc / str(pid)
    (folder / "ns").mkdir(parents=True)
    (folder / "comm").write_text(f"{comm}\n")
    (folder / "cmdline").write_bytes("\0".join(words).encode() + b"\0")
    (folder / "ns" / "net").symlink_to(network)


def drawn(tmp_path):
    """Draw a machine with our conmon, a stranger's, and another machine's."""
    (tmp_path / "self" / "ns").mkdir(parents=True)
    (tmp_path / "self" / "ns" / "net").symlink_to("net:[1]")
    ours = ["conmon", "-c", "aaa", "-n", "tutti-web_web.1_r1"]
    process(tmp_path, 10, "conmon", ours, "net:[1]")
    process(tmp_path, 11, "conmon", ["conmon", "-c", "b", "-n", "db"], "net:[1]")
    process(tmp_path, 12, "conmon", ours, "net:[2]")
    process(tmp_path, 13, "python", ["python", "-c", "aaa"], "net:[1]")
    return tmp_path


def test_only_our_own_monitors_are_seen(tmp_path):
    """A stranger's container and another machine's are not ours."""
    found = processes.find_conmons(OURS, drawn(tmp_path))
    assert found == (Conmon(pid=10, container="aaa", name="tutti-web_web.1_r1"),)


def test_a_network_the_kernel_hides_is_our_own(tmp_path):
    """A sandboxed daemon cannot read it, and runs on a machine of its own."""
    proc = drawn(tmp_path)
    (proc / "10" / "ns" / "net").unlink()
    assert [each.pid for each in processes.find_conmons(OURS, proc)] == [10]


def test_a_monitor_of_a_known_container_is_no_orphan():
    """What Podman lists, Podman can end."""
    monitor = Conmon(pid=10, container="aaa", name="tutti-x")
    assert processes.find_orphans([monitor], ["aaa"]) == ()
    assert processes.find_orphans([monitor], ["bbb"]) == (monitor,)


def test_this_machine_can_be_looked_at():
    """The real /proc is read without a failure."""
    assert isinstance(processes.find_conmons("tutti-no-such"), tuple)
