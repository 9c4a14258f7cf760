"""The lease guard kills a real container on time, even if the daemon is dead."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from edge.names import Slot
from node.lease.guard import WAKE_FIFO, LeaseGuard, watchdog_command
from tests.support.labs import ROOT
from tests.support.podman_box import PodmanBox

SLOT = Slot("shop/till.1")
SOON = 1.5
"""Seconds: the shortest lease the guard has to notice."""
TIMEOUT = 60.0
"""Seconds for anything to happen on a busy machine."""

# A daemon that starts a guard and is then the test's to kill.
DAEMON = """
import sys, time
from pathlib import Path
from node.lease.guard import LeaseGuard
LeaseGuard(Path(sys.argv[1])).ensure_running(time.clock_gettime(time.CLOCK_BOOTTIME))
print("started", flush=True)
time.sleep(600)
"""


def now() -> float:
    """The clock of leases."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def until(fact: Callable[[], bool]) -> float:
    """Wait for a condition and return the time at which it held."""
    end = now() + TIMEOUT
    while not fact():
        assert now() < end, "it took too long"
        time.sleep(0.005)
    return now()


class Container:
    """A running container, and what a daemon knows of it."""

    def __init__(self, box: PodmanBox) -> None:
        words = ("run", "--detach", "--init", "--network=none", "localhost/web:1")
        self.id = box.podman(*words, "sh", "-c", "sleep 1000 & sleep 1000").strip()
        shown = box.podman("inspect", "--format={{.PidFile}} {{.State.Pid}}", self.id).split()
        self.pidfile, self.pid = Path(shown[0]), int(shown[1])

    @property
    def processes(self) -> list[int]:
        """Every process in the container's control group."""
        pids = []
        for path in Path("/proc").glob("[0-9]*"):
            try:
                groups = (path / "cgroup").read_text()
                state = (path / "stat").read_text().rpartition(")")[2].split()[0]
            except OSError:
                continue
            if f"libpod-{self.id}" in groups and state != "Z":
                pids.append(int(path.name))
        return pids

    @property
    def is_gone(self) -> bool:
        return not self.processes


def stop_guard(leases: LeaseGuard) -> None:
    """Stop a guard by removing its folder. It may write once more meanwhile."""
    gone = leases.folder.rename(leases.folder.with_name("gone"))
    shutil.rmtree(gone, ignore_errors=True)


@pytest.fixture
def leases(tmp_path: Path) -> Iterator[LeaseGuard]:
    """A lease folder with a running guard."""
    leases = LeaseGuard(tmp_path)
    leases.ensure_running(now())
    until(lambda: leases.is_guarded(now()))
    yield leases
    stop_guard(leases)


@pytest.fixture
def container(box, web) -> Iterator[Container]:
    """A running container with an init and two processes."""
    yield Container(box)
    box.podman("rm", "--all", "--force", "--time=0")


def guard(leases: LeaseGuard, deadline: float, pidfile: Path, container: str) -> None:
    """Write a lease and have the guard look at it, as the daemon does."""
    leases.write(SLOT, deadline, pidfile, container)
    written_at = now()
    until(lambda: leases.has_seen(written_at))


def ends_on_time(container: Container, deadline: float) -> bool:
    """Whether it lives until its deadline, and then is gone."""
    return until(lambda: container.is_gone) >= deadline - 0.05


def test_expired_lease_kills_the_container(leases, container):
    """All its processes, at the deadline and not before."""
    deadline = now() + SOON
    guard(leases, deadline, container.pidfile, container.id)
    assert len(container.processes) > 1
    assert ends_on_time(container, deadline)
    until(lambda: leases.take_kills() == [SLOT])


def test_a_fence_kills_a_container_that_has_no_lease(leases, container):
    """A sick device stops containers this way, because Podman cannot."""
    deadline = now() + SOON
    leases.set_fences({container.id: deadline})
    assert not leases.read_all()
    assert ends_on_time(container, deadline)
    assert leases.take_kills() == []
    leases.set_fences({})
    assert not any(leases.folder.glob("*.lease"))


def test_a_container_lives_while_its_lease_is_renewed(leases, container):
    for _ in range(5):
        deadline = now() + SOON
        guard(leases, deadline, container.pidfile, container.id)
        time.sleep(0.5)
        assert not container.is_gone
    assert ends_on_time(container, deadline)


def test_kills_a_container_started_under_an_expired_lease(leases, container, box):
    """A daemon that woke from a long sleep may be about to start it."""
    guard(leases, now(), container.pidfile, container.id)
    until(lambda: container.is_gone)
    until(lambda: is_exited(box, container))
    with suppress(AssertionError):  # it may be gone before Podman has started it
        box.podman("start", container.id)
    until(lambda: container.is_gone)


def is_exited(box: PodmanBox, container: Container) -> bool:
    """Whether Podman knows of its end."""
    words = ("inspect", "--format={{.State.Status}}", container.id)
    return box.podman(*words).strip() == "exited"


def test_kills_the_container_without_a_pid_file(leases, container, tmp_path):
    """The guard then checks the cgroup of every process."""
    guard(leases, now(), tmp_path / "nowhere", container.id)
    until(lambda: container.is_gone)


def test_unreadable_lease_counts_as_expired(leases, container):
    path = leases.folder / "shop:till.1.lease"
    path.write_text(f"garbage {container.pidfile} {container.id}\n")
    until(lambda: container.is_gone)


def test_a_stale_pid_file_kills_no_foreign_container(leases, container, tmp_path):
    """The PID was reused by another container."""
    (tmp_path / "pidfile").write_text(str(container.pid))
    guard(leases, now(), tmp_path / "pidfile", "f" * 64)
    time.sleep(SOON)
    assert not container.is_gone


def test_the_first_kill_reads_no_code_from_the_disk(container, tmp_path):
    """The disk may have failed by then, and bash would die of SIGBUS."""
    bash = Path(shutil.copy("/bin/bash", tmp_path))
    leases = LeaseGuard(tmp_path, is_unit=True)
    leases.folder.mkdir()
    os.mkfifo(leases.folder / WAKE_FIFO)
    with subprocess.Popen(watchdog_command(tmp_path), env={"PATH": tmp_path}) as shell:
        try:
            until(lambda: leases.is_guarded(now()))
            with bash.open("rb") as file:
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            before = major_page_faults(shell.pid)
            guard(leases, now() + SOON, container.pidfile, container.id)
            until(lambda: leases.take_kills() == [SLOT])
            assert major_page_faults(shell.pid) == before
        finally:
            shell.kill()


def major_page_faults(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[9])


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_the_guard_works_without_its_daemon(container, tmp_path, number):
    """Killed or stopped: the lease ends on time."""
    daemon = subprocess.Popen(
        [sys.executable, "-c", DAEMON, str(tmp_path)],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )
    assert daemon.stdout is not None
    assert daemon.stdout.readline() == b"started\n"
    leases = LeaseGuard(tmp_path)
    deadline = now() + SOON
    guard(leases, deadline, container.pidfile, container.id)
    daemon.send_signal(number)
    try:
        assert ends_on_time(container, deadline)
    finally:
        daemon.kill()
        daemon.communicate()
    stop_guard(leases)


async def test_runtime_returns_the_pid_file(device, container):
    """The daemon asks between create and start."""
    assert await device.runtime.container_id_and_pid_file(container.id) == (
        container.id,
        container.pidfile,
    )
    assert int(container.pidfile.read_text()) == container.pid
