"""Sends ARP probes and announcements (RFC 5227), which needs CAP_NET_RAW and AF_PACKET."""

import socket
import struct
from array import array
from contextlib import suppress
from typing import NamedTuple

ETH_P_ARP = 0x0806
BROADCAST = b"\xff" * 6
IPV4_OVER_ETHERNET = struct.pack("!HHBB", 1, 0x0800, 6, 4)
PACKET = struct.Struct("!6sH6s4s6s4s")  # format, operation, sender's MAC and IP, target's
REQUEST = 1
REPLY = 2
SENDER_MAC = slice(8, 14)
SENDER_IP = slice(14, 18)
TARGET_IP = slice(24, 28)
PACKETS_PER_READ = 256
SO_ATTACH_FILTER = 26
BPF_INSTRUCTION = struct.Struct("HBBI")
BPF_LOAD_WORD = 0x20
BPF_JUMP_IF_EQUAL = 0x15
BPF_RETURN = 0x06


class ArpActivity(NamedTuple):
    """The MAC addresses that have used an IP address, and those that have probed for it."""

    senders: frozenset[bytes] = frozenset()
    probers: frozenset[bytes] = frozenset()


class ArpSocket:
    """A non-blocking ARP socket for watching, probing and announcing one IP address.

    A kernel filter drops the ARP packets that do not concern that address.
    """

    def __init__(self, interface: str, address: str) -> None:
        self._address = socket.inet_aton(address)
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        try:
            self._attach_filter()
            self.socket.bind((interface, ETH_P_ARP))
        except OSError:
            self.socket.close()
            raise

    def probe(self) -> None:
        """Ask who has the address, without changing any machine's ARP cache."""
        self._send(REQUEST, bytes(4))

    def request(self, own_address: str, mac: bytes = BROADCAST) -> None:
        """Send an ordinary ARP request for the watched address, from ``own_address``.

        Other machines would take an ARP probe as an attempt to claim the address.
        """
        self._send(REQUEST, socket.inet_aton(own_address), mac)

    def announce(self) -> None:
        """Send a gratuitous request and reply, because some clients accept only one of them."""
        self._send(REQUEST, self._address)
        self._send(REPLY, self._address)

    def read_activity(self) -> ArpActivity:
        """Read the pending ARP packets; return which MAC addresses use or probe the address."""
        senders = set()
        probers = set()
        with suppress(OSError):  # no more packets, or the interface is down
            for _ in range(PACKETS_PER_READ):
                packet = self.socket.recv(PACKET.size)
                if packet[SENDER_IP] == self._address:
                    senders.add(packet[SENDER_MAC])
                else:
                    probers.add(packet[SENDER_MAC])
        return ArpActivity(frozenset(senders), frozenset(probers))

    def _send(self, operation: int, sender: bytes, destination: bytes = BROADCAST) -> None:
        interface, *_, mac = self.socket.getsockname()
        target_mac = mac if operation == REPLY else bytes(6)
        packet = PACKET.pack(IPV4_OVER_ETHERNET, operation, mac, sender, target_mac, self._address)
        with suppress(OSError):  # a full queue is packet loss, and netlink reports a lost link
            self.socket.sendto(packet, (interface, ETH_P_ARP, 0, 0, destination))

    def _attach_filter(self) -> None:
        """Have the kernel drop the LAN's other ARP packets, so that they wake no process."""
        program = (
            BPF_INSTRUCTION.pack(BPF_LOAD_WORD, 0, 0, SENDER_IP.start),
            BPF_INSTRUCTION.pack(BPF_JUMP_IF_EQUAL, 3, 0, int.from_bytes(self._address)),
            BPF_INSTRUCTION.pack(BPF_JUMP_IF_EQUAL, 0, 3, 0),  # a probe has no sender address
            BPF_INSTRUCTION.pack(BPF_LOAD_WORD, 0, 0, TARGET_IP.start),
            BPF_INSTRUCTION.pack(BPF_JUMP_IF_EQUAL, 0, 1, int.from_bytes(self._address)),
            BPF_INSTRUCTION.pack(BPF_RETURN, 0, 0, PACKET.size),
            BPF_INSTRUCTION.pack(BPF_RETURN, 0, 0, 0),
        )
        buffer = array("B", b"".join(program))
        pointer, _ = buffer.buffer_info()
        option = struct.pack("HP", len(program), pointer)
        self.socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, option)
