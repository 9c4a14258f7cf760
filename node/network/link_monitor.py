"""Watch netlink for deleted network interfaces, such as a container's veth pair."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from node.network.firewall import NETLINK_HEADER, NETLINK_RECEIVE_BYTES, open_netlink

RTMGRP_LINK = 1
RTM_DELLINK = 17


def watch_interface_deletions(on_delete: Callable[[], None]) -> None:
    """Call ``on_delete`` when an interface is deleted, while the event loop runs.

    Without netlink, the next periodic refresh notices the deletion.
    """
    with suppress(OSError):
        monitor = open_netlink(socket.NETLINK_ROUTE, RTMGRP_LINK)
        asyncio.get_running_loop().add_reader(monitor, _read_event, monitor, on_delete)


def _read_event(monitor: socket.socket, on_delete: Callable[[], None]) -> None:
    try:
        event = monitor.recv(NETLINK_RECEIVE_BYTES)
    except BlockingIOError:
        return
    except OSError:  # buffer overflow: events were lost, so assume a deletion
        on_delete()
        return
    if len(event) >= NETLINK_HEADER.size and NETLINK_HEADER.unpack_from(event)[1] == RTM_DELLINK:
        on_delete()
