"""Starting and replacing the guard; tests/integration/test_guard.py tests its kills."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from edge.names import Slot
from node.lease import guard
from node.lease.guard import LeaseFileContent, LeaseGuard

ROOT = Path(__file__).parents[3]

SLOT = Slot("shop/till.1")
CONTAINER = "c" * 64
HOUR = 3600.0


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def until(condition: Callable[[], bool], within: float = 30.0) -> None:
    end = time.monotonic() + within
    while not condition():
        assert time.monotonic() < end, "it took too long"
        time.sleep(0.005)


def guards_of(leases: LeaseGuard) -> list[int]:
    """Return the PIDs of this folder's guards, without their briefly identical children."""
    pattern = ["pgrep", "-f", f"guard.sh {leases.folder}$"]
    pids = subprocess.run(pattern, capture_output=True, check=False).stdout.split()
    return [int(pid) for pid in pids if parent_of(pid) not in pids]


def parent_of(pid: bytes) -> bytes:
    """Return a process's parent PID, or b"" if it has exited."""
    argv = ["ps", "-o", "ppid=", "-p", pid]
    return subprocess.run(argv, capture_output=True, check=False).stdout.strip()


@pytest.fixture
def leases(tmp_path: Path) -> Iterator[LeaseGuard]:
    """A folder of leases, without a guard."""
    lease_guard = LeaseGuard(tmp_path)
    yield lease_guard
    for pid in guards_of(lease_guard):
        os.kill(pid, signal.SIGKILL)


@pytest.fixture
def guarded(leases: LeaseGuard) -> LeaseGuard:
    """A lease folder with a running guard."""
    leases.ensure_running(now())
    until(lambda: leases.is_guarded(now()))
    return leases


def test_lease_file_is_read_back(leases):
    leases.write(SLOT, 12.345, Path("/run/x/pidfile"), CONTAINER)
    lease = LeaseFileContent(deadline=12.35, pidfile=Path("/run/x/pidfile"), container=CONTAINER)
    assert leases.read_all() == {SLOT: lease}


def test_renewal_replaces_the_lease_file(leases):
    leases.write(SLOT, 10, Path("/a"), CONTAINER)
    leases.write(SLOT, 20, Path("/a"), CONTAINER)
    assert [each.deadline for each in leases.read_all().values()] == [20]


def test_removing_a_lease_is_idempotent(leases):
    leases.write(SLOT, 10, Path("/a"), CONTAINER)
    leases.remove(SLOT)
    leases.remove(SLOT)
    assert leases.read_all() == {}


def test_unreadable_lease_is_skipped(leases):
    leases.write(SLOT, 10, Path("/a"), CONTAINER)
    (leases.folder / "shop:till.2.lease").write_text("garbage")
    assert list(leases.read_all()) == [SLOT]


def test_not_guarded_before_the_guard_starts(leases):
    assert not leases.is_guarded(now())


def test_guard_is_detached_from_the_daemon(guarded):
    (pid,) = guards_of(guarded)
    stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    assert int(stat[1]) != os.getpid()
    assert os.getsid(pid) != os.getsid(0)


def test_running_guard_is_not_restarted(guarded):
    before = guards_of(guarded)
    guarded.ensure_running(now())
    assert guards_of(guarded) == before


def test_has_seen_wakes_a_sleeping_guard(guarded):
    for _ in range(3):
        written_at = now()
        assert not guarded.has_seen(written_at)
        until(lambda written_at=written_at: guarded.has_seen(written_at))


def test_frequent_wakeups_leave_no_child_processes(guarded):
    """Its unit allows eight processes, and the guard exits if it cannot fork."""
    (pid,) = guards_of(guarded)
    for _ in range(20):
        written_at = now()
        until(lambda written_at=written_at: guarded.has_seen(written_at))
    children = Path(f"/proc/{pid}/task/{pid}/children")
    until(lambda: len(children.read_text().split()) <= 2, within=60.0)


def test_the_guard_waits_without_starting_a_process(guarded):
    (pid,) = guards_of(guarded)
    before = page_faults_of_children(pid)
    guarded.write(SLOT, now() - 1, Path(os.devnull), CONTAINER)  # this makes its rounds short
    await_rounds(guarded, 3)
    assert page_faults_of_children(pid) == before


def test_the_guard_works_without_bash(leases, tmp_path):
    (tmp_path / "sleep").symlink_to(shutil.which("sleep") or "")
    leases.write(SLOT, now() - 1, Path(os.devnull), CONTAINER)
    os.mkfifo(leases.folder / guard.WAKE_FIFO)
    with subprocess.Popen(guard.watchdog_command(tmp_path), env={"PATH": tmp_path}) as shell:
        try:
            until(lambda: leases.is_guarded(now()))
            await_rounds(leases, 3)
            assert page_faults_of_children(shell.pid) > 0
        finally:
            shell.kill()


@pytest.fixture
async def idle_unit(tmp_path: Path) -> AsyncIterator[LeaseGuard]:
    """A guard that was started as its unit would, and whose daemon has not needed it yet."""
    leases = LeaseGuard(tmp_path, is_unit=True)
    supervisor = asyncio.create_task(leases.supervise(now))
    await asyncio.sleep(0)
    with subprocess.Popen(guard.watchdog_command(tmp_path)) as unit:
        try:
            await_idle_sleep(leases)
            yield leases
        finally:
            unit.kill()
    supervisor.cancel()
    leases.ensure_running(now())


@pytest.mark.slow
async def test_an_idle_unit_sleeps_until_a_fence_is_set(idle_unit):
    idle_unit.set_fences({CONTAINER: now()})
    await_rounds(idle_unit, 4)


@pytest.mark.slow
@pytest.mark.usefixtures("idle_unit")
async def test_an_idle_unit_answers_the_updater(tmp_path):
    """That of release 0.6.0 does not write to the FIFO."""
    await_rounds(LeaseGuard(tmp_path), 1)


@pytest.mark.slow
def test_an_idle_unit_resumes_its_heartbeat_when_its_daemon_dies(leases, tmp_path):
    """The next daemon may be of release 0.6.0, which expects a recent heartbeat."""
    leases.folder.mkdir()
    os.mkfifo(leases.folder / guard.WAKE_FIFO)
    with (leases.folder / guard.WAKE_FIFO).open("r+b", buffering=0):
        unit = subprocess.Popen(guard.watchdog_command(tmp_path))
        await_idle_sleep(leases)
    with unit:
        try:
            await_rounds(leases, 3)
        finally:
            unit.kill()


def test_hung_guard_is_replaced(guarded):
    (pid,) = guards_of(guarded)
    os.kill(pid, signal.SIGSTOP)
    until(lambda: not guarded.is_guarded(now()))
    guarded.ensure_running(now())
    until(lambda: guarded.is_guarded(now()))
    assert pid not in guards_of(guarded)


@pytest.mark.parametrize("is_reaped", [False, True])
def test_killed_guard_is_replaced_despite_its_recent_heartbeat(leases, is_reaped):
    leases.folder.mkdir()
    with subprocess.Popen(guard.watchdog_command(leases.folder.parent)) as killed:
        until(lambda: leases.is_guarded(now()))
        killed.kill()
        os.waitid(os.P_PID, killed.pid, os.WEXITED | (0 if is_reaped else os.WNOWAIT))
        assert not leases.is_guarded(heartbeat_time(leases))
        leases.ensure_running(heartbeat_time(leases))
        until(lambda: leases.is_guarded(now()))


async def test_supervised_guard_is_restarted_without_a_renewal(guarded):
    guarded.write(SLOT, now() + HOUR, Path("/a"), CONTAINER)
    supervisor = asyncio.create_task(guarded.supervise(now))
    for _ in range(3):
        pid = heartbeat_pid(guarded)
        os.kill(pid, signal.SIGKILL)
        await asyncio.to_thread(until, lambda pid=pid: heartbeat_pid(guarded) != pid)
        assert guarded.is_guarded(now())
    supervisor.cancel()


def test_second_guard_exits(guarded):
    second = subprocess.Popen(guard.watchdog_command(guarded.folder.parent))
    assert second.wait(timeout=5) == 0
    assert guarded.is_guarded(now())


def test_guard_exits_when_its_folder_is_removed(guarded):
    for path in guarded.folder.iterdir():
        path.unlink()
    guarded.folder.rmdir()
    until(lambda: not guards_of(guarded))
    assert guards_of(guarded) == []


def test_heartbeat_from_another_clock_does_not_count(guarded):
    assert not guarded.is_guarded(now() - HOUR)
    assert not guarded.is_guarded(now() + HOUR)


def test_daemon_starts_no_guard_if_it_is_a_systemd_unit(tmp_path):
    leases = LeaseGuard(tmp_path, is_unit=True)
    leases.ensure_running(now())
    assert guards_of(leases) == []


def test_guard_command_execs_the_guard(leases):
    leases.folder.mkdir()
    argv = (sys.executable, "-m", "node.cli", "guard", "--run")
    unit = subprocess.Popen((*argv, str(leases.folder.parent)), cwd=ROOT)
    until(lambda: leases.is_guarded(now()))
    assert guards_of(leases) == [unit.pid]
    unit.kill()
    unit.wait()


LINES = (
    "",
    "\n",
    "garbage",
    "1.00 {pidfile}",
    "1.00 {pidfile} not-a-container",
    "1.00 {pidfile} {container}",
    "{pidfile} 1.00 {container}",
    "1e3 {pidfile} {container}",
    "-5.00 {pidfile} {container}",
    "1.00 /nowhere {container}",
    "\0\0\0\0 {container} {container}",
    "99999999999999999999999999.00 {pidfile} {container}",
)


def test_no_lease_file_makes_the_guard_kill_an_unrelated_process(guarded, tmp_path):
    """A PID may have been reused; the control group identifies the container."""
    bystander = subprocess.Popen(["sleep", "60"])
    pidfile = tmp_path / "pidfile"
    pidfile.write_text(str(bystander.pid))
    for number, line in enumerate(LINES, start=1):
        text = line.format(pidfile=pidfile, container=CONTAINER)
        (guarded.folder / f"shop:till.{number}.lease").write_text(text)
    seen = now()
    until(lambda: heartbeat_time(guarded) > seen + 1)
    assert bystander.poll() is None
    bystander.kill()
    bystander.wait()


def await_rounds(leases: LeaseGuard, count: int) -> None:
    """Wait for more heartbeats, without waking the guard. An idle one writes at most two."""
    heartbeats = {heartbeat_time(leases)}

    def has_enough() -> bool:
        heartbeats.add(heartbeat_time(leases))
        return len(heartbeats) > count

    until(has_enough, within=25.0)


def await_idle_sleep(leases: LeaseGuard) -> None:
    until(lambda: leases.is_guarded(now()))
    until(lambda: not leases.is_guarded(now()))


def page_faults_of_children(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[8])


def heartbeat_time(leases: LeaseGuard) -> float:
    return float((leases.folder / "guard").read_text().split()[0])


def heartbeat_pid(leases: LeaseGuard) -> int:
    return int((leases.folder / "guard").read_text().split()[1])
