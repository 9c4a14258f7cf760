"""The sd_notify protocol: readiness, status and watchdog messages for systemd.

See ``Type=notify`` and ``WatchdogSec=`` in systemd.service(5). If the event loop hangs,
systemd restarts the daemon; its containers keep running, as they are not its children.
Without systemd, nothing is sent.
"""

import asyncio
import os
import socket
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress

from edge.util import files, text_utils

NOTIFY_SOCKET_ENV_VAR = "NOTIFY_SOCKET"
WATCHDOG_ENV_VAR = "WATCHDOG_USEC"
WATCHDOG_PINGS_PER_TIMEOUT = 3
"""Watchdog pings sent within each ``WatchdogSec=`` period."""
MICROSECOND = 1e-6
DISK_POLL_INTERVAL = 10.0  # seconds


def notify(*lines: str, environment: Mapping[str, str] = os.environ) -> None:
    """Send lines such as ``READY=1`` to systemd, ignoring delivery errors.

    Line breaks are escaped, or text from a hub in ``STATUS=`` could inject
    ``MAINPID=``.
    """
    address = environment.get(NOTIFY_SOCKET_ENV_VAR, "")
    if not address:
        return
    if address.startswith("@"):  # an abstract socket, as systemd spells it
        address = f"\0{address[1:]}"
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
        sender.settimeout(0)
        sender.sendto("\n".join(map(text_utils.to_single_line, lines)).encode(), address)


def extend_timeout(seconds: float) -> None:
    """Ask systemd to allow that much longer for the stop that is in progress."""
    notify(f"EXTEND_TIMEOUT_USEC={round(seconds / MICROSECOND)}")


def watchdog_interval(environment: Mapping[str, str] = os.environ) -> float:
    """Return the seconds between watchdog pings, or 0 if the watchdog is off."""
    allowed = environment.get(WATCHDOG_ENV_VAR, "")
    return int(allowed) * MICROSECOND / WATCHDOG_PINGS_PER_TIMEOUT if allowed.isdigit() else 0.0


async def ping_watchdog() -> None:
    """Ping systemd's watchdog for as long as the event loop runs."""
    while interval := watchdog_interval():
        notify("WATCHDOG=1")
        await asyncio.sleep(interval)


def can_restart() -> bool:
    """Return whether systemd could restart the daemon, by testing that its code is readable."""
    return bool(files.read_small_file_or_empty(__file__))


async def delay_crash(task: Awaitable[None], can_restart: Callable[[], bool] = can_restart) -> None:
    """Run a task. If it raises while the disk has failed, delay the exception until it recovers.

    The exception ends the daemon, and systemd could not restart it from an unreadable disk.
    Meanwhile the other tasks go on, so that the device can report its fault and be rebooted.
    """
    try:
        await task
    except Exception as error:
        if not can_restart():
            print(f"edge-node: a task has ended: {error!r}", file=sys.stderr)  # noqa: T201
        while not can_restart():  # noqa: ASYNC110 - a disk sets no event
            await asyncio.sleep(DISK_POLL_INTERVAL)
        raise
