"""One WireGuard interface to all peers, in the kernel or through wireguard-go.

It is created only when a local container needs another device. Keys and subnet numbers
come from signed documents, so a compromised hub cannot divert traffic.
"""

import base64
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.errors import RuntimeFailure
from node.network import abroad, programs
from node.network.abroad import TunnelEnd

NAMED = "wgt"
"""The nftables rules match this prefix.

The rest of the name is unique per device, because a lab runs several devices on one
machine.
"""
NAME_MAX = 13
MTU = "1420"
EVERYONE = "240.0.0.0/7"
"""Container and service addresses. Services without a local replica are at other sites.
"""
KEPT_OPEN = 25
"""Seconds between keepalives to a relay, so that NAT routers keep the mapping."""
DUMPED = 7
"""Number of fields read from a peer's line in ``wg show … dump``."""


class Heard(Struct, frozen=True, kw_only=True):
    """WireGuard's statistics for one peer."""

    device: str
    endpoint: str = ""
    """The peer's last known address and port."""
    at: int = 0
    """Unix time in seconds, or 0 for never."""
    received: int = 0
    sent: int = 0


class Tunnel:
    """This device's WireGuard interface. Its methods block: use a thread."""

    def __init__(self, device: str, key: bytes, port: int) -> None:
        """``key`` is this device's private key, ``port`` the UDP listen port."""
        self.name = f"{NAMED}{device.rpartition('-')[2]}"[:NAME_MAX]
        self._key = key
        self._port = port
        self._applied: tuple[int, tuple[TunnelEnd, ...]] | None = None

    def connect(self, number: int, links: tuple[TunnelEnd, ...]) -> None:
        """Configure a tunnel to each peer; raise `RuntimeFailure` on failure.

        ``number`` is this device's subnet number. An unchanged configuration is
        skipped.
        """
        exists = Path("/proc/sys/net/ipv4/conf", self.name).exists()
        if exists and self._applied == (number, links):
            return
        if not exists:
            self._create()
        programs.call(
            "wg", "syncconf", self.name, "/dev/stdin", text=self._config(links)
        )
        if self._applied is None or self._applied[0] != number:
            programs.call("ip", "-4", "address", "flush", "dev", self.name)
        address = f"{abroad.subnet(number)}1"
        programs.call("ip", "address", "replace", f"{address}/32", "dev", self.name)
        programs.call("ip", "link", "set", self.name, "mtu", MTU, "up")
        programs.call(
            "ip", "route", "replace", EVERYONE, "dev", self.name, "src", address
        )
        self._applied = (number, links)

    def ends(self) -> tuple[Heard, ...]:
        """Return statistics for each peer, or nothing before the first `connect`."""
        if self._applied is None:
            return ()
        dump = programs.run("wg", "show", self.name, "dump").stdout.decode()
        return heard(dump, self._applied[1])

    def _create(self) -> None:
        with suppress(RuntimeFailure):
            programs.call("ip", "link", "add", self.name, "type", "wireguard")
            return
        try:
            programs.call("wireguard-go", self.name)
        except RuntimeFailure as error:
            problem = f"this kernel has no WireGuard, and {error}"
            raise RuntimeFailure(f"cannot reach other devices: {problem}") from error

    def _config(self, links: Iterable[TunnelEnd]) -> str:
        key = base64.b64encode(self._key).decode()
        lines = ["[Interface]", f"PrivateKey = {key}", f"ListenPort = {self._port}"]
        for each in links:
            public = _wireguard_key(each.key)
            # At another site, only the gateway is addressed, never a container.
            suffix = "1/32" if each.port else "0/24"
            allowed = [f"{abroad.subnet(each.number)}{suffix}", *each.services]
            lines += ["[Peer]", f"PublicKey = {public}"]
            lines.append(f"AllowedIPs = {', '.join(allowed)}")
            if address := each.address:
                host = f"[{address}]" if ":" in address else address
                lines.append(f"Endpoint = {host}:{each.port or self._port}")
            if each.port:
                lines.append(f"PersistentKeepalive = {KEPT_OPEN}")
        return "\n".join(lines) + "\n"


def heard(dump: str, links: Iterable[TunnelEnd]) -> tuple[Heard, ...]:
    """Parse the output of ``wg show … dump`` for these peers.

    The first line describes the interface. Each other line has the public key,
    preshared key, endpoint, allowed IPs, last handshake and byte counts of a peer.
    """
    lines = (line.split("\t") for line in dump.splitlines()[1:])
    by_key = {fields[0]: fields for fields in lines if len(fields) >= DUMPED}
    stats = []
    for each in links:
        fields = by_key.get(_wireguard_key(each.key))
        if fields is None:
            stats.append(Heard(device=each.device))
            continue
        handshake, received, sent = map(int, fields[4:DUMPED])
        endpoint = "" if fields[2] == "(none)" else fields[2]
        stats.append(
            Heard(
                device=each.device,
                endpoint=endpoint,
                at=handshake,
                received=received,
                sent=sent,
            )
        )
    return tuple(stats)


def _wireguard_key(key: str) -> str:
    """Convert a key from unpadded base64url to WireGuard's base64."""
    return base64.b64encode(base64.urlsafe_b64decode(f"{key}=")).decode()
