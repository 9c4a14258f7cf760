"""The floating address in the kernel, and the ARP socket of its interface."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress

from netmesh import netlink
from node.floating.arp import BROADCAST, ArpActivity, ArpSocket
from node.floating.interfaces import Attachment, choose_interface
from node.network import link_monitor

READ_PAUSE = 0.02
"""Seconds between wake-ups for ARP packets, so that a flood cannot keep the daemon busy."""


class Lan:
    """Follows the interfaces, which a network manager may reconfigure at any time."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self.is_assigned = False
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._address = ""
        self._attachment = Attachment()
        self._arp: ArpSocket | None = None
        self._is_outdated = True
        link_monitor.watch(link_monitor.IPV4_CONFIGURATION, self._is_relevant, self._invalidate)

    def attach(self, address: str) -> Attachment:
        """Return the current interface for the address; raise `OSError` if ARP is not possible."""
        if not self._is_outdated:
            return self._attachment
        state = netlink.read_network_state()
        if not state.interfaces and self._arp:  # netlink failed, which is no reason to release
            return self._attachment
        attachment = choose_interface(address, state, link_monitor.wireless_interfaces())
        if attachment.index != self._attachment.index:
            self.detach()
        self._address = address
        self._attachment = attachment
        assigned = {(each.address, each.interface) for each in state.floating}
        self.is_assigned = (address, attachment.index) in assigned
        if attachment.index and self._arp is None:
            self._arp = ArpSocket(socket.if_indextoname(attachment.index), address)
            self._watch_arp()
        self._is_outdated = not state.interfaces  # netlink failed
        return attachment

    def detach(self) -> None:
        """Release the address and close the socket."""
        self.release()
        if self._arp:
            self._loop.remove_reader(self._arp.socket)
            self._arp.socket.close()
        self._arp = None
        self._is_outdated = True

    def assign(self, lifetime: int) -> None:
        netlink.add_floating_address(self._address, self._attachment.index, lifetime)
        self.is_assigned = True

    def release(self) -> None:
        if self.is_assigned:
            with suppress(OSError):  # it is gone already, or will expire
                netlink.delete_floating_address(self._address, self._attachment.index)
        self.is_assigned = False

    def probe(self) -> None:
        if self._arp:
            self._arp.probe()

    def request(self, mac: bytes = BROADCAST) -> None:
        if self._arp:
            self._arp.request(self._attachment.own_address, mac)

    def announce(self) -> None:
        if self._arp:
            self._arp.announce()

    def read_activity(self) -> ArpActivity:
        return self._arp.read_activity() if self._arp else ArpActivity()

    def _watch_arp(self) -> None:
        if self._arp:
            self._loop.add_reader(self._arp.socket, self._on_packet, self._arp)

    def _on_packet(self, arp: ArpSocket) -> None:
        self._loop.remove_reader(arp.socket)
        self._loop.call_later(READ_PAUSE, self._watch_arp)
        self._on_change()

    def _is_relevant(self, kind: int, body: bytes) -> bool:
        """Ignore the renewals of the floating address."""
        return kind != netlink.RTM_NEWADDR or not netlink.is_floating_address(body)

    def _invalidate(self) -> None:
        self._is_outdated = True
        self._on_change()
