"""One WireGuard interface to all peers, in the kernel or through wireguard-go.

It is created only when a local container needs another device. Keys and subnet numbers
come from signed documents, so a compromised hub cannot divert traffic.
"""

import asyncio
import base64
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from socket import AF_INET, SOCK_DGRAM, socket

from msgspec import Struct

from edge.errors import RuntimeFailure
from edge.util.text_utils import format_host_for_url
from node.network import commands, peers
from node.network.peers import TunnelPeer

INTERFACE_PREFIX = "wgt"
"""Prefix of the WireGuard interface's name, which the nftables rules match.

The rest of the name is unique per device, because a lab runs several devices on one machine.
"""
MAX_INTERFACE_NAME_CHARS = 13
MTU = "1420"
OVERLAY_NETWORK = "240.0.0.0/7"
"""The range of all container and service addresses, routed through the WireGuard interface."""
KEEPALIVE_INTERVAL = 25
"""Seconds between keepalives to a relay, so that NAT routers keep the mapping."""
TUN_DEVICE = Path("/dev/net/tun")
IP_FORWARD_SYSCTL = Path("/proc/sys/net/ipv4/ip_forward")
WG_DUMP_FIELD_COUNT = 7
"""Number of fields read from a peer's line in ``wg show … dump``."""
SESSION_LIFETIME = 180
"""Seconds after a handshake at which WireGuard stops using its keys."""
DISCARD_PORT = 9
PROBE_TIMEOUT = 3.0  # seconds


def enable_forwarding(sysctl: Path = IP_FORWARD_SYSCTL) -> str:
    """Turn on IPv4 forwarding; return why that failed, or "".

    Starting a container turns it on too, but a device without containers also forwards connections
    for site-wide ports, or as a site gateway.
    """
    try:
        if sysctl.read_text().strip() != "1":
            sysctl.write_text("1")
    except OSError as error:
        problem = f"cannot forward connections: {error.strerror}"
        return f"{problem}; run `sysctl net.ipv4.ip_forward=1` on this device"
    return ""


async def probe(source: str, target: str) -> bool:
    """Return whether a device answers at its overlay address, where it refuses all connections."""
    try:
        with socket(AF_INET) as sock:
            sock.settimeout(0)
            sock.bind((source, 0))  # fails without the interface, so nothing leaves by the LAN
            async with asyncio.timeout(PROBE_TIMEOUT):
                await asyncio.get_running_loop().sock_connect(sock, (target, DISCARD_PORT))
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


class TunnelStats(Struct, frozen=True, kw_only=True):
    """WireGuard's statistics for one peer."""

    device: str
    endpoint: str = ""
    """The peer's last known address and port."""
    last_handshake: int = 0
    """The Unix time of the last WireGuard handshake with the peer, or 0 for never."""
    received: int = 0
    sent: int = 0


class WireGuardInterface:
    """This device's WireGuard interface. Its methods block: use a thread."""

    def __init__(self, device: str, key: bytes, port: int) -> None:
        """``key`` is this device's private key, ``port`` the UDP listen port."""
        self.name = f"{INTERFACE_PREFIX}{device.rpartition('-')[2]}"[:MAX_INTERFACE_NAME_CHARS]
        self._key = key
        self._port = port
        self._applied: tuple[int, tuple[TunnelPeer, ...]] | None = None

    @property
    def exists(self) -> bool:
        """Return whether the interface exists; this does not block."""
        return Path("/proc/sys/net/ipv4/conf", self.name).exists()

    def connect(self, number: int, links: tuple[TunnelPeer, ...]) -> None:
        """Configure a tunnel to each peer; raise `RuntimeFailure` on failure.

        ``number`` is this device's subnet number. An unchanged configuration is
        skipped.
        """
        exists = self.exists
        if exists and self._applied == (number, links):
            return
        if not exists:
            self._create()
        commands.run_checked("wg", "syncconf", self.name, "/dev/stdin", text=self._config(links))
        address = peers.device_address(number)
        if exists and (self._applied is None or self._applied[0] != number):
            # Removing an address ends its connections, so a restarted daemon must keep it.
            assigned = commands.run("ip", "-4", "address", "show", "dev", self.name).stdout
            if f" {address}/32 ".encode() not in assigned:
                commands.run_checked("ip", "-4", "address", "flush", "dev", self.name)
        commands.run_checked("ip", "address", "replace", f"{address}/32", "dev", self.name)
        commands.run_checked("ip", "link", "set", self.name, "mtu", MTU, "up")
        route = (OVERLAY_NETWORK, "dev", self.name, "src", address)
        commands.run_checked("ip", "route", "replace", *route)
        self._applied = (number, links)

    def reset_peers(self, devices: Collection[str]) -> None:
        """Forget the handshakes with these devices, and start new ones; call it after `connect`."""
        applied, self._applied = self._applied, None  # so that `connect` repairs a failure
        links = applied[1] if applied else ()
        chosen = [each for each in links if each.device in devices]
        for peer in chosen:
            commands.run_checked("wg", "set", self.name, "peer", _wireguard_key(peer.key), "remove")
        commands.run_checked("wg", "syncconf", self.name, "/dev/stdin", text=self._config(links))
        self._applied = applied
        for peer in chosen:  # the peer would go on using its old keys for 15 s
            with suppress(OSError), socket(AF_INET, SOCK_DGRAM) as sock:
                sock.sendto(b"", (peers.device_address(peer.number), DISCARD_PORT))

    def peer_stats(self) -> tuple[TunnelStats, ...]:
        """Return statistics for each peer, or nothing before the first `connect`."""
        if self._applied is None:
            return ()
        dump = commands.run("wg", "show", self.name, "dump").stdout.decode()
        return parse_wg_dump(dump, self._applied[1])

    def _create(self) -> None:
        with suppress(RuntimeFailure):
            commands.run_checked("ip", "link", "add", self.name, "type", "wireguard")
            return
        try:
            if TUN_DEVICE.exists() and os.access("/run", os.W_OK):
                commands.run_checked("wireguard-go", self.name)
            else:  # the sandbox of edge-node.service has neither
                commands.run_checked("systemctl", "restart", f"edge-wireguard@{self.name}.service")
        except RuntimeFailure as error:
            problem = "this kernel has no WireGuard, and wireguard-go did not start"
            advice = "install the kernel module or the package wireguard-go"
            raise RuntimeFailure(
                f"cannot reach other devices: {problem}; {advice} ({error})"
            ) from error

    def _config(self, links: Iterable[TunnelPeer]) -> str:
        key = base64.b64encode(self._key).decode()
        lines = ["[Interface]", f"PrivateKey = {key}", f"ListenPort = {self._port}"]
        for peer in links:
            public = _wireguard_key(peer.key)
            # At another site, only the gateway is addressed, never a container.
            suffix = "1/32" if peer.port else "0/24"
            allowed = [f"{peers.subnet_prefix(peer.number)}{suffix}", *peer.services]
            lines += ["[Peer]", f"PublicKey = {public}"]
            lines.append(f"AllowedIPs = {', '.join(allowed)}")
            if address := peer.address:
                host = format_host_for_url(address)
                lines.append(f"Endpoint = {host}:{peer.port or self._port}")
            if peer.port:
                lines.append(f"PersistentKeepalive = {KEEPALIVE_INTERVAL}")
        return "\n".join(lines) + "\n"


def parse_wg_dump(dump: str, links: Iterable[TunnelPeer]) -> tuple[TunnelStats, ...]:
    """Parse the output of ``wg show … dump`` for these peers.

    The first line describes the interface. Each other line has the public key,
    preshared key, endpoint, allowed IPs, last handshake and byte counts of a peer.
    """
    lines = (line.split("\t") for line in dump.splitlines()[1:])
    by_key = {fields[0]: fields for fields in lines if len(fields) >= WG_DUMP_FIELD_COUNT}
    stats = []
    for peer in links:
        fields = by_key.get(_wireguard_key(peer.key))
        if fields is None:
            stats.append(TunnelStats(device=peer.device))
            continue
        last, rx, tx = map(int, fields[4:WG_DUMP_FIELD_COUNT])
        endpoint = "" if fields[2] == "(none)" else fields[2]
        peer_stats = TunnelStats(
            device=peer.device, endpoint=endpoint, last_handshake=last, received=rx, sent=tx
        )
        stats.append(peer_stats)
    return tuple(stats)


def _wireguard_key(key: str) -> str:
    """Convert a key from unpadded base64url to WireGuard's base64."""
    return base64.b64encode(base64.urlsafe_b64decode(f"{key}=")).decode()
