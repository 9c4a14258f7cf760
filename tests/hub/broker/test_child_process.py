"""Child processes that exit with the hub, and the clean-up of orphans."""

import asyncio
import os
import pwd
import resource
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from edge.errors import ConfigError
from hub.broker import child_process

# Prints a line once it ignores SIGTERM.
IGNORES_SIGTERM = "import signal,time;signal.signal(15,signal.SIG_IGN);print(1,flush=True);"
IGNORES_SIGTERM += "time.sleep(1000)"
# Ignores the first SIGTERM, as Mosquitto does while it starts.
IGNORES_FIRST_SIGTERM = """
import signal, time
signal.signal(15, lambda *_: signal.signal(15, signal.SIG_DFL))
print(1, flush=True)
while True:
    time.sleep(1000)
"""


def sleeper() -> subprocess.Popen[bytes]:
    return subprocess.Popen(["sleep", "1000"])


async def started(*argv: str) -> asyncio.subprocess.Process:
    """Start a child and wait until it prints that it is ready."""
    process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE)
    assert process.stdout is not None
    await process.stdout.readline()
    return process


def test_finds_a_program_in_usr_sbin():
    assert Path(child_process.find_program("mosquitto")).is_absolute()


def test_missing_program_error_names_it():
    with pytest.raises(ConfigError, match="cannot start no-such-program"):
        child_process.find_program("no-such-program")


def test_child_gets_a_death_signal_and_drops_privileges():
    argv = child_process.with_parent_death_signal(("prog", "-c", "x"), "nobody")
    assert argv[1:3] == ("--pdeathsig", "KILL")
    assert "--no-new-privs" in argv
    assert argv[-4:] == ("--", "prog", "-c", "x")


def test_child_keeps_the_current_user_without_an_account():
    assert child_process.with_parent_death_signal(("prog",))[1:] == (
        "--pdeathsig",
        "KILL",
        "--",
        "prog",
    )


@pytest.mark.parametrize(
    ("account", "mode", "expected"),
    [("nobody", 0o711, True), ("nobody", 0o700, False), ("no-such", 0o711, False)],
)
def test_account_must_exist_and_have_access_to_the_folder(account, mode, expected):
    above = Path(f"/tmp/tutti-child-{os.getpid()}")
    above.mkdir(mode=0o700)
    try:
        above.chmod(mode)
        can = os.geteuid() == 0  # only root can switch accounts
        assert child_process.can_run_as_account(account, above / "broker") is (expected and can)
    finally:
        above.rmdir()


def test_grant_access_does_not_follow_symlinks(tmp_path):
    """Otherwise write access to the folder would be enough to take over any file."""
    link = tmp_path / "link"
    link.symlink_to(tmp_path / "nothing")  # following it would fail
    child_process.chown_to_account(link, pwd.getpwuid(os.getuid()).pw_name, as_owner=True)
    assert link.lstat().st_uid == os.getuid()


def test_raises_the_open_file_limit_of_a_child():
    """The default of 1,024 is too low for 1,000 devices."""
    process = sleeper()
    try:
        child_process.raise_open_file_limit(process.pid, 2000)
        assert resource.prlimit(process.pid, resource.RLIMIT_NOFILE)[0] == 2000
    finally:
        process.kill()
        process.wait()


async def test_stops_an_orphan(tmp_path):
    orphan, pid_file = sleeper(), tmp_path / "pid"
    child_process.write_pid_file(pid_file, orphan.pid)
    reaping = asyncio.create_task(asyncio.to_thread(orphan.wait))
    assert await child_process.stop_orphan(pid_file)
    assert await reaping == -signal.SIGTERM
    assert not pid_file.exists()


async def test_does_not_stop_another_process_with_a_reused_pid(tmp_path):
    other, pid_file = sleeper(), tmp_path / "pid"
    try:
        child_process.write_pid_file(pid_file, other.pid)
        pid, start_time = pid_file.read_text().split()
        pid_file.write_text(f"{pid} {int(start_time) - 1}")
        assert not await child_process.stop_orphan(pid_file)
        assert other.poll() is None
    finally:
        other.kill()
        other.wait()


@pytest.mark.parametrize("written", [b"", b"1", b"x y", b"-1 5", b"999999999 1", b"1 0"])
async def test_ignores_an_invalid_pid_file(tmp_path, written):
    (tmp_path / "pid").write_bytes(written)
    assert not await child_process.stop_orphan(tmp_path / "pid")


async def test_missing_pid_file_means_no_orphan(tmp_path):
    assert not await child_process.stop_orphan(tmp_path / "pid")


async def test_repeats_sigterm_for_a_child_that_ignores_the_first():
    """Mosquitto ignores signals while it starts."""
    process = await started(sys.executable, "-c", IGNORES_FIRST_SIGTERM)
    await child_process.stop_process(process)
    assert process.returncode == -signal.SIGTERM


async def test_kills_a_child_that_ignores_sigterm():
    process = await started(sys.executable, "-c", IGNORES_SIGTERM)
    await child_process.stop_process(process, within=0.5)
    assert process.returncode == -signal.SIGKILL


async def test_cancelled_task_still_stops_its_child():
    """That is how the hub stops its broker."""
    process = await started(sys.executable, "-c", IGNORES_SIGTERM)

    async def supervise() -> None:
        try:
            await process.wait()
        finally:
            await child_process.stop_process(process, within=0.5)

    task = asyncio.create_task(supervise())
    await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait({task})
    assert process.returncode == -signal.SIGKILL


async def test_stopping_an_exited_process_succeeds():
    process = await asyncio.create_subprocess_exec("true")
    await process.wait()
    await child_process.stop_process(process)
    assert process.returncode == 0
