"""The banners that say why a page does not show the present, and since when.

A page with a banner is not "Live", even if the browser is connected to the hub.
"""

from collections.abc import Iterator, Sequence
from math import isinf

from msgspec import Struct

from hub.dashboard.model.badges import Badge
from hub.dashboard.model.devices import DeviceSummary
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.parts.times import TimeFormatter, format_duration

LAST_KNOWN_TEXT = "This page shows the last known state."


class WarningBanner(Struct, frozen=True, kw_only=True):
    """A banner that explains why a page's data is old or incomplete."""

    badge: Badge
    title: str
    text: str
    since: float = 0.0
    """When the data was last current; 0.0 if that is unknown."""


def list_banners(
    snapshot: DashboardSnapshot, clock: TimeFormatter, devices: Sequence[DeviceSummary] = ()
) -> tuple[WarningBanner, ...]:
    """Return the banners of a page. ``devices`` are those from which all its data comes."""
    return (*_hub_banners(snapshot, clock),) or (*_contact_banners(devices, clock),)


def _hub_banners(snapshot: DashboardSnapshot, clock: TimeFormatter) -> Iterator[WarningBanner]:
    now = clock.now
    if snapshot.lacks_broker:
        since = _broker_lost_at(snapshot)
        title = f"No data from devices{_format_since(since, clock)}."
        text = f"The hub cannot reach its broker. {LAST_KNOWN_TEXT} Devices keep running."
        yield WarningBanner(badge="warning", title=title, text=text, since=since)
    if since := snapshot.write_failed_at:
        title = f"The hub has stored no changes{_format_since(since, clock)}."
        text = f"{LAST_KNOWN_TEXT} Devices keep running."
        yield WarningBanner(badge="warning", title=title, text=text, since=since)
    if snapshot.recovering:
        title = "The hub was restored from a backup."
        text = "Scheduling is paused until the hub has recovered the missing data from devices."
        yield WarningBanner(badge="warning", title=title, text=text)
    if now < snapshot.known_at and not isinf(snapshot.known_at):
        title = f"The hub started {format_duration(max(0.0, now - snapshot.listens_since))} ago."
        text = f"Device states will be known in {format_duration(snapshot.known_at - now)}."
        yield WarningBanner(badge="busy", title=title, text=text)


def _contact_banners(
    devices: Sequence[DeviceSummary], clock: TimeFormatter
) -> Iterator[WarningBanner]:
    """Yield a banner if none of the devices reports, and no neighbour knows their state."""
    if {each.state for each in devices} - {"dead", "leaving", "pending", "revoked"} == {"offline"}:
        since = max(each.since for each in devices)
        source = devices[0].name if len(devices) == 1 else "any device"
        title = f"No data from {source}{_format_since(since, clock)}."
        yield WarningBanner(badge="offline", title=title, text=LAST_KNOWN_TEXT, since=since)


def _broker_lost_at(snapshot: DashboardSnapshot) -> float:
    """Return when the outage began. The events of a long one may have left the snapshot."""
    extras = snapshot.extras
    times = [e.began_at for e in extras.alerts if e.kind == "broker-unreachable"]
    for event in reversed(extras.events):
        if event.subject == "broker" and not event.node:
            if event.kind == "connected":
                break
            if event.kind == "disconnected":
                times.append(event.at)
    return min(times, default=0.0)


def _format_since(since: float, clock: TimeFormatter) -> str:
    return f" since {clock.minute_time(since)}" if since else ""
