"""Converts events from devices, which are untrusted text, into sanitised hub events.

The hub supplies the device's name, its site and the time. A device only reports how
long an event was queued, so a wrong device clock cannot reorder events.
"""

from edge.api.hub import Event
from edge.documents import Report
from edge.events.details import DeviceEvent, EventFields, parse_event_subject
from edge.util import text_utils
from edge.util.units import DAY
from hub.fleet.devices import DevicePresence

MAX_PLAUSIBLE_EVENT_AGE = 400 * DAY
"""Longest plausible time, in seconds, that a device queued an event.

A longer time means that its clock was set meanwhile, as on boards without a hardware clock.
"""

NEIGHBOUR_EVENT_KINDS = frozenset({"alive", "dead", "leaving", "neighbour-unlocked", "unknown"})
"""Kinds of event in which a device reports on a neighbouring device."""


def to_event_log_entry(event: DeviceEvent, node: str, site: str, now: float) -> Event:
    """Convert a device's event, received at ``now``, into an entry for the hub's event log."""
    parts: EventFields = {
        **parse_event_subject(event.subject),
        "node": node,
        "site": site,
        "peer": text_utils.replace_unprintable(event.peer or _neighbour(event, node)),
        "version": event.version,
        "term": event.term,
        "cause": text_utils.replace_unprintable(event.cause),
        "operator": text_utils.replace_unprintable(event.operator),
        "dead_after": event.dead_after,
        "taken_after": event.taken_after,
        "served_after": event.served_after,
        "run": text_utils.replace_unprintable(event.run),
        "outcome": text_utils.replace_unprintable(event.outcome),
        "attempt": event.attempt,
        "code": event.code,
        "took": event.took,
    }
    return Event(
        at=now,
        happened_at=now - event.ago if event.ago <= MAX_PLAUSIBLE_EVENT_AGE else now,
        kind=text_utils.replace_unprintable(event.kind),
        subject=f"{node} {text_utils.replace_unprintable(event.subject)}".rstrip(),
        text=text_utils.replace_unprintable(event.text),
        **parts,
    )


def online_or_offline_event(
    before: DevicePresence, after: DevicePresence, node: str, site: str, now: float
) -> Event:
    """Return the event for a device that went offline or came back."""
    seconds = round(now - before.at)
    online = f"online after {text_utils.pluralise(seconds, 'second')}" if seconds else "online"
    if after.is_online:
        return _node_event("heard", online, node, site, now)
    text = "shut down" if after.is_shut_down else "connection lost"
    return _node_event("silent", text, node, site, now)


def route_change_events(before: Report, after: Report, site: str, now: float) -> tuple[Event, ...]:
    """Return an event if a device's address or its route to the hub changed."""
    changes = []
    if before.address and after.address not in {"", before.address}:
        changes.append(f"changed address from {before.address} to {after.address}")
    if before.passed_on != after.passed_on:
        route = "through a neighbour" if after.passed_on else "directly"
        changes.append(f"now reaches the hub {route}")
    text = text_utils.replace_unprintable(" and ".join(changes))
    return (_node_event("path", text, after.node, site, now),) if changes else ()


def _node_event(kind: str, text: str, node: str, site: str, now: float) -> Event:
    return Event(at=now, happened_at=now, kind=kind, subject=node, text=text, site=site, node=node)


def _neighbour(event: DeviceEvent, node: str) -> str:
    """Return the neighbour that an event is about, or ""."""
    return event.subject if event.kind in NEIGHBOUR_EVENT_KINDS and event.subject != node else ""
