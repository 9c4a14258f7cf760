"""Which machines have recently used the floating address in an ARP packet."""

from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct, field

from node.floating.claims import AddressClaim

STRANGER_TIMEOUT = 10.0
"""Seconds of silence after which another machine no longer counts as using the address."""
CONFLICT_DELAY = 2.0
"""Seconds before a stranger is reported. It may be a neighbour whose claim is on its way."""
STRANGERS_MAX = 16


class ArpTable(Struct):
    """Distinguishes the site's devices from other machines by their gossiped MAC addresses."""

    neighbours: dict[str, float] = field(default_factory=dict)
    """Device ID → when it last used the address."""
    strangers: dict[bytes, float] = field(default_factory=dict)
    """MAC address → when it last used the address."""
    _macs: dict[str, tuple[bytes, ...]] = field(default_factory=dict)
    _strangers_since: float = 0.0

    def update(
        self,
        senders: Iterable[bytes],
        claims: Mapping[str, AddressClaim],
        members: Collection[str],
        now: float,
    ) -> None:
        """Record new packets. A member stays known after it has withdrawn its claim."""
        self._macs = {device: macs for device, macs in self._macs.items() if device in members}
        self._macs |= {device: claim.macs for device, claim in claims.items()}
        owners = {mac: device for device, macs in self._macs.items() for mac in macs}
        if not self.strangers:
            self._strangers_since = now
        seen = self.strangers | dict.fromkeys(senders, now)
        self.strangers = {}
        for mac, at in sorted(seen.items(), key=lambda each: each[1])[-STRANGERS_MAX:]:
            if mac in owners:
                self.neighbours[owners[mac]] = at
            elif now - at < STRANGER_TIMEOUT:
                self.strangers[mac] = at

    def unknown_macs(self, macs: frozenset[bytes]) -> frozenset[bytes]:
        """Return the MAC addresses that belong to no neighbour."""
        return macs.difference(*self._macs.values())

    def conflicting_mac(self, now: float) -> str:
        """Return the MAC address to report, or ""."""
        is_confirmed = self.strangers and now - self._strangers_since >= CONFLICT_DELAY
        return min(self.strangers).hex(":") if is_confirmed else ""
