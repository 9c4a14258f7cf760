"""Watch netlink for deleted network interfaces, such as a container's veth pair."""

import asyncio
import socket
import struct
from collections.abc import Callable
from contextlib import suppress

RTMGRP_LINK = 1
RTM_DELLINK = 17
NETLINK_HEADER = struct.Struct("=IH")  # length and type; more follows
RECEIVE_BYTES = 64 * 1024


def watch_deletions(on_delete: Callable[[], None]) -> None:
    """Call ``on_delete`` when an interface is deleted, while the event loop runs.

    Without netlink, the next periodic refresh notices the deletion.
    """
    with suppress(OSError):
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
        monitor = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
        monitor.bind((0, RTMGRP_LINK))
        loop = asyncio.get_running_loop()
        loop.add_reader(monitor, lambda: _read_event(monitor, on_delete))


def _read_event(monitor: socket.socket, on_delete: Callable[[], None]) -> None:
    try:
        event = monitor.recv(RECEIVE_BYTES)
    except BlockingIOError:
        return
    except OSError:  # buffer overflow: events were lost, so assume a deletion
        on_delete()
        return
    if len(event) >= NETLINK_HEADER.size and NETLINK_HEADER.unpack_from(event)[1] == RTM_DELLINK:
        on_delete()
