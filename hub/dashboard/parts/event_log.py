"""The status badge of each event kind, and the event log of one device."""

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from edge.api.hub import Event
from edge.events.query import happened_at
from edge.events.sentences import describe_event
from edge.status import stored_texts
from hub.alerts.lifecycle import SENSOR_KINDS
from hub.dashboard.model.badges import Badge

DEDUPLICATION_WINDOW = 60.0
"""Seconds within which the same event from several devices is shown once."""
NAME_PATTERN = re.compile(r"[a-z0-9-]+")
EVENT_BADGES: Mapping[str, Badge] = {
    "accepted": "busy",
    "busy expired": "warning",
    "alarm": "warning",
    "alert": "warning",
    "bad": "warning",
    "behind": "warning",
    "brake": "warning",
    "cut": "warning",
    "damaged": "warning",
    "data-left-behind": "warning",
    "dead": "down",
    "disconnected": "isolated",
    "doubted": "warning",
    "failed": "warning",
    "failing": "warning",
    "homeless": "down",
    "leaving": "inactive",
    "lost": "offline",
    "metric-limit": "warning",
    "moved": "warning",
    "orphan": "warning",
    "paused": "warning",
    "recreated": "warning",
    "refused": "warning",
    "restarted": "warning",
    "revoked": "inactive",
    "rollout": "busy",
    "rotation failed": "warning",
    "session lost": "warning",
    "silent": "offline",
    "suspect": "offline",
    "takeover": "warning",
    "trial": "busy",
    "unhealthy": "warning",
    "unknown": "offline",
    "unplaced": "down",
    "unplanned": "warning",
    "unpublished": "warning",
    "untold": "warning",
    "upgrade failed": "warning",
    "weak": "warning",
    "went back": "warning",
}
"""Event kind → badge. Kinds that are not listed are "ok"."""


def event_badge(event: Event) -> Badge:
    """Return the status badge of an event."""
    if event.kind == "run" and event.outcome != "done":
        return "warning"
    if event.kind == "alert" and stored_texts.translate_event(event).outcome == "ended":
        return "ok"
    return EVENT_BADGES.get(event.kind, "ok")


def is_sensor_event(event: Event) -> bool:
    # Stored events have an alert's kind only as the first word of their text.
    kind = event.text.partition(" ")[0] if event.kind == "alert" else event.kind
    return kind in SENSOR_KINDS


class DeviceLogEntry(Struct, frozen=True, kw_only=True):
    """One line of a device's event log; duplicate events from several devices share a line."""

    at: float
    badge: Badge
    text: str


def device_log(events: Iterable[Event], node: str, at_most: int) -> tuple[DeviceLogEntry, ...]:
    """Return a device's latest events, newest first."""
    groups: dict[tuple[str, str, int], list[Event]] = {}
    for event in events:
        is_named = node in {event.node, event.peer} or node in NAME_PATTERN.findall(event.subject)
        if is_named:
            about = event.text if event.kind == "alert" else event.slot or event.peer
            key = (event.kind, about, int(happened_at(event) // DEDUPLICATION_WINDOW))
            groups.setdefault(key, []).append(event)
    newest = sorted(groups.values(), key=lambda group: happened_at(group[0]))[-at_most:]
    return tuple(
        DeviceLogEntry(at=happened_at(e[0]), badge=event_badge(e[0]), text=_summarise(e, node))
        for e in reversed(newest)
    )


def _summarise(group: Sequence[Event], node: str) -> str:
    """Return one sentence that summarises duplicate events about a device."""
    first = group[0]
    reporters = {each.node for each in group}
    if first.kind == "dead" and first.peer == node:
        who = "1 neighbour reports" if len(reporters) == 1 else f"{len(reporters)} neighbours agree"
        return f"{who} that it is dead"
    if first.kind == "takeover" and first.peer == node and first.node:
        return f"{first.node} took over {first.slot}, in term {first.term}"
    return describe_event(first)
