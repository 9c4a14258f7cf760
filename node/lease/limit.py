"""The *extension limit*, which shortens the wait of a rebooted voter for a silent device.

A silent device may hold an extended lease, so the voter waits for the longest extension that the
device can have got (`node.lease.survey`). A site whose daemons all start quickly lowers that limit:

1. Each device that starts quickly gossips that. Release 0.6.0 never does.
2. Once all have, each device saves them as *limited*, refuses their long extensions from then on,
   and gossips that.
3. When all have done so for longer than any extension lasts, each device saves them as *agreed*.
   After a boot, it waits only `SHORT_GRACE_MAX` for those, until the list of voters changes.

A limit is never lifted, because a disk that is restored from an image would still rely on it. An
extension needs every voter, so one that still has the limit is enough. A device that joins later
is not limited until all devices start quickly again.
"""

import math
import zlib
from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

SHORT_GRACE_MAX = 15
"""The most seconds for which a limited device's leases last without a renewal.

Stored records rely on this value, so a later release must not raise it.
"""
QUICK_GRACE_MAX = 10
"""The longest grace period of a daemon that starts quickly, which is one that needs 3 seconds."""
VOTERS_MIN = 3
"""With fewer, a lease needs every voter, including a slow one that joins later."""
QUICK = b"q"


class LimitRecord(Struct, frozen=True, kw_only=True):
    """The part of `ExtensionLimit` that survives a reboot."""

    limited: frozenset[str] = frozenset()
    agreed: frozenset[str] = frozenset()
    version: int = 0
    """The version of the list of voters for which `agreed` holds."""


class LeaseSite(Struct, frozen=True, kw_only=True):
    """A site's voters, and all devices that may hold a lease."""

    version: int
    voters: frozenset[str]
    devices: frozenset[str]

    @property
    def confirmation(self) -> bytes:
        """Return the gossip of a device that limits all of these devices."""
        checksum = zlib.crc32(" ".join(sorted(self.devices)).encode(), self.version % 2**32)
        return QUICK + checksum.to_bytes(4)


class ExtensionLimit(Struct, kw_only=True):
    """One device's part in the agreement on short extensions."""

    record: LimitRecord = LimitRecord()
    agrees_at: float = math.inf
    """When the last extension ends that may predate the limit."""
    _confirmed: bytes = b""
    """The confirmation that all devices gossip, if `agrees_at` is pending."""

    def cap(self, device: str, grace: float) -> float:
        """Return how much of a grace period the extensions of a device's leases may cover."""
        return min(grace, SHORT_GRACE_MAX) if device in self.record.limited else grace

    def add(self, devices: frozenset[str]) -> None:
        self.record = replace(self.record, limited=self.record.limited | devices)

    def gossip(self, me: str, site: LeaseSite, grace: float) -> bytes:
        """Return what to gossip once `record` is saved. ``grace`` is what this daemon needs."""
        if len(site.voters) < VOTERS_MIN:
            return b""
        if site.devices <= self.record.limited:
            return site.confirmation
        return QUICK if grace <= QUICK_GRACE_MAX or me in self.record.limited else b""

    def step(self, site: LeaseSite, gossip: Mapping[str, bytes], wait: float, now: float) -> None:
        """Advance the agreement. ``wait`` is the length of the longest unlimited extension."""
        bodies = {gossip.get(device, b"") for device in site.devices}
        if bodies and all(bodies):
            self.add(site.devices)
        is_agreed = self.record.version == site.version and site.devices <= self.record.agreed
        if is_agreed or bodies != {site.confirmation}:
            self._confirmed = b""
            self.agrees_at = math.inf
        elif self._confirmed != site.confirmation:
            self._confirmed = site.confirmation
            self.agrees_at = now + wait
        elif now >= self.agrees_at:
            self.record = replace(self.record, agreed=site.devices, version=site.version)
            self.agrees_at = math.inf
