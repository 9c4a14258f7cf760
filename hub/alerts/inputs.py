"""Inputs of `edge.health` that only the hub has: its credentials, and event counts per hour."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct, field

from edge.health.rows import Credential
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from hub.keys import links, viewers
from hub.keys.links import ShareLink
from hub.store.state import FleetView

FLAPPING_WINDOW = 3600.0
"""Seconds over which reconnects and restarts are counted."""


def issued_credentials(
    view: FleetView, share_links: Sequence[ShareLink], now: float
) -> Iterator[Credential]:
    """Yield the newest certificate of each device and MQTT client, and the long-lived links."""
    for name in view.statuses:
        if issued := view.issued.get(name):
            newest = max(issued, key=lambda each: each.not_after)
            yield Credential("device", name, newest.issued_at, newest.not_after)
    for newest in viewers.newest_read_only_certificates(view.issued):
        client = newest.subject.removeprefix(READ_ONLY_CLIENT_PREFIX)
        yield Credential("mqtt", client, newest.issued_at, newest.not_after)
    for link in links.retained_share_links(share_links, view.ledger, now):
        if link.is_long_lived:
            lifetime = (link.made_at, link.ends_at)
            is_wall = link.shows == "wall"
            yield Credential("wall" if is_wall else "phone", link.name, *lifetime, link.site)


class HourlyCounters(Struct, frozen=True, kw_only=True):
    """Tracks how much each restart or reconnect counter increased within the last hour.

    A counter that decreases was reset, because its container was replaced or the hub restarted.
    """

    last: Mapping[str, int] = field(default_factory=dict)
    increases: Mapping[str, tuple[tuple[float, int], ...]] = field(default_factory=dict)
    """Device or replica → the time and amount of each counter increase in the last hour."""

    @property
    def counts(self) -> dict[str, int]:
        """Return how much each device's or replica's counter increased in the last hour."""
        return {key: sum(count for _, count in each) for key, each in self.increases.items()}

    @property
    def last_increases(self) -> dict[str, float]:
        return {key: each[-1][0] for key, each in self.increases.items()}

    def increased_at(self, now: float) -> frozenset[str]:
        """Return the devices or replicas whose counter increased in the update at ``now``."""
        return frozenset(key for key, each in self.increases.items() if each[-1][0] == now)


def update_counters(old: HourlyCounters, counters: Mapping[str, int], now: float) -> HourlyCounters:
    """Record new counter values; a counter's first value is not an increase."""
    increases: dict[str, tuple[tuple[float, int], ...]] = {}
    for key, value in counters.items():
        increase = max(0, value - old.last.get(key, value))
        fresh = ((now, increase),) if increase else ()
        recent = (e for e in old.increases.get(key, ()) if 0 <= now - e[0] < FLAPPING_WINDOW)
        if entries := (*recent, *fresh):
            increases[key] = entries
    return HourlyCounters(last=dict(counters), increases=increases)
