"""The one-sentence summary of fleet health, based only on what the hub knows."""

from math import isinf

from msgspec import Struct

from edge.text_utils import pluralise
from hub.dashboard.model.badges import Badge, count_badges
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.times import format_duration

UNREACHABLE_BADGES: frozenset[Badge] = frozenset({"offline", "isolated"})


class FleetHeadline(Struct, frozen=True, kw_only=True):
    """A headline, the sentence below it, and a short title for the browser tab."""

    title: str
    text: str
    tab: str

    @property
    def brief(self) -> str:
        """Return the text's first sentence, for the wall display."""
        return f"{self.text.partition('. ')[0].rstrip('.')}."


class HubNotice(Struct, frozen=True, kw_only=True):
    """A banner that explains why the hub's data is still incomplete."""

    badge: Badge
    title: str
    text: str


def fleet_headline(snapshot: DashboardSnapshot) -> FleetHeadline:
    """Summarise the fleet's health."""
    devices = [each for each in snapshot.devices.values() if each.state != "revoked"]
    if not devices:
        return FleetHeadline(
            title="No devices yet.",
            text="Create a join file, put it on a device’s card and switch it on.",
            tab="empty",
        )
    badges = count_badges(each.badge for each in snapshot.replicas.values())
    expected = sum(len(e.down_replicas) for e in devices if e.site in snapshot.maintenance)
    down, unreachable = (
        badges.get("down", 0),
        sum(badges.get(each, 0) for each in UNREACHABLE_BADGES),
    )
    text = _replica_summary(badges, unreachable, down, expected)
    if isinf(snapshot.listens_since) or all(each.badge == "offline" for each in devices):
        text = "The hub has no contact with any device. They may still be running."
        return FleetHeadline(title="All devices are offline.", text=text, tab="all offline")
    if down > expected:
        left, total = down - expected, pluralise(len(snapshot.replicas), "replica")
        title = f"{left} of {total} {_plural(left, 'is', 'are')} down."
        return FleetHeadline(title=title, text=text, tab=f"{left} down")
    title = "No replicas are down."
    if snapshot.pending_devices:
        title += f" {pluralise(len(snapshot.pending_devices), 'device')} awaiting approval."
    return FleetHeadline(title=title, text=text, tab="healthy")


def notices(snapshot: DashboardSnapshot, now: float) -> tuple[HubNotice, ...]:
    """Return the banners to show while the hub's data is incomplete."""
    banners = []
    if snapshot.recovering:
        banners.append(
            HubNotice(
                badge="warning",
                title="The hub was restored from a backup.",
                text="It makes no decisions until it has recovered the missing data "
                "from the devices.",
            )
        )
    if now < snapshot.known_at and not isinf(snapshot.known_at):
        ago = max(0.0, now - snapshot.listens_since)
        banners.append(
            HubNotice(
                badge="busy",
                title=f"The hub started {format_duration(ago)} ago.",
                text=f"All states are known in {format_duration(snapshot.known_at - now)}.",
            )
        )
    return tuple(banners)


def _replica_summary(badges: dict[Badge, int], unreachable: int, down: int, expected: int) -> str:
    """Summarise replica health; ``expected`` are down because of maintenance."""
    total, healthy = sum(badges.values()), badges.get("ok", 0)
    if not total:
        return "Nothing is deployed yet."
    if healthy == total:
        return f"All {pluralise(total, 'replica')} {'are' if total > 1 else 'is'} healthy."
    changing = total - healthy - unreachable - down
    parts = [
        f"{unreachable} {_plural(unreachable, 'is', 'are')} on unreachable devices"
        if unreachable
        else "",
        f"{changing} {_plural(changing, 'is', 'are')} in transition" if changing else "",
        f"{down} {_plural(down, 'is', 'are')} down" if down else "",
        f"{expected} of them under maintenance" if expected else "",
    ]
    details = ", ".join(filter(None, parts))
    healthy_are = _plural(healthy, "is", "are")
    return f"{healthy} of {pluralise(total, 'replica')} {healthy_are} healthy. {details}."


def _plural(count: int, one: str, many: str) -> str:
    return one if count == 1 else many
