"""The sd_notify messages to systemd."""

import asyncio
import socket

import pytest

from node.device import systemd
from tests.support import virtual_time


@pytest.fixture
def listening(tmp_path):
    """Return a socket where systemd would listen, and the environment naming it."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "notify"))
        receiver.settimeout(5)
        yield receiver, {systemd.NOTIFY_SOCKET_ENV_VAR: str(tmp_path / "notify")}


def test_lines_are_sent_in_one_datagram(listening):
    receiver, environment = listening
    systemd.notify("READY=1", "STATUS=joins", environment=environment)
    assert receiver.recv(100) == b"READY=1\nSTATUS=joins"


def test_line_breaks_cannot_inject_assignments(listening):
    receiver, environment = listening
    injected = "STATUS=refused: no\nWATCHDOG=trigger\nMAINPID=1"
    systemd.notify("WATCHDOG=1", injected, environment=environment)
    ping, status = receiver.recv(1000).decode().splitlines()
    assert ping == "WATCHDOG=1"
    assert status == "STATUS=refused: no WATCHDOG=trigger MAINPID=1"


def test_long_status_does_not_lose_the_watchdog_ping(listening):
    receiver, environment = listening
    long_status = f"STATUS={'x' * 1_000_000}"
    systemd.notify("WATCHDOG=1", long_status, environment=environment)
    assert receiver.recv(10_000).startswith(b"WATCHDOG=1\nSTATUS=xxx")


def test_supports_an_abstract_socket():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind("\0tutti-test-notify")
        receiver.settimeout(5)
        variables = {systemd.NOTIFY_SOCKET_ENV_VAR: "@tutti-test-notify"}
        systemd.notify("WATCHDOG=1", environment=variables)
        assert receiver.recv(100) == b"WATCHDOG=1"


def test_missing_socket_is_ignored(tmp_path):
    systemd.notify("READY=1", environment={})
    gone = tmp_path / "no"
    systemd.notify("READY=1", environment={systemd.NOTIFY_SOCKET_ENV_VAR: str(gone)})
    assert not gone.exists()


@pytest.mark.parametrize(("value", "seconds"), [("90000000", 30.0), ("", 0.0), ("soon", 0.0)])
def test_watchdog_is_pinged_three_times_per_timeout(value, seconds):
    assert systemd.watchdog_interval({systemd.WATCHDOG_ENV_VAR: value}) == pytest.approx(seconds)
    assert systemd.watchdog_interval({}) == 0.0


async def crash():
    raise OSError("Input/output error")


def test_a_crash_ends_the_daemon_at_once_while_its_disk_works():
    with pytest.raises(OSError, match="Input"):
        asyncio.run(asyncio.wait_for(systemd.delay_crash(crash()), 1))


def test_a_crash_waits_until_the_daemon_can_be_restarted():
    async def scenario():
        clock = asyncio.get_running_loop().time
        with pytest.raises(OSError, match="Input"):
            await systemd.delay_crash(crash(), lambda: clock() >= 3600)
        assert clock() >= 3600

    virtual_time.run(scenario())
