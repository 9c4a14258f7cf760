"""Buffers device status reports and events until they are written to the database.

It holds at most one report per device and the latest `BUFFERED_EVENTS_MAX` events. Every rejected
document is counted, but the events for rejections are rate-limited per reason.
"""

from collections import Counter, deque
from collections.abc import Iterable
from typing import Unpack

from msgspec import Struct, field

from edge.api.audit import AuditItem
from edge.api.hub import Event
from edge.events.details import EventFields, parse_event_subject
from edge.trust import Refused
from edge.util.rate_limit import RateLimit
from hub.fleet.rate_limits import RateLimiter
from hub.store.records import DeviceReportRow, WriteBatch

BUFFERED_EVENTS_MAX = 2_000
"""Events buffered until the next flush; beyond this, the oldest are dropped."""
BUFFERED_CALLS_MAX = 10_000
"""Audit entries of about 1 kB that wait for the database; further ones are only counted."""
REJECTION_RATE_LIMIT = RateLimit(burst=50.0, per_second=0.1)
"""The rate limit on events about rejected documents, applied to each reason separately."""


class WriteBuffer(Struct, kw_only=True):
    """Device reports and events not yet written to the database; ``now`` is Unix time."""

    counters: Counter[str] = field(default_factory=Counter)
    """How many documents and messages were rejected, by ``<kind>: <reason>``."""
    reports: dict[str, DeviceReportRow] = field(default_factory=dict)
    """The latest unwritten status report of each device, by device ID."""
    events: deque[Event] = field(default_factory=lambda: deque(maxlen=BUFFERED_EVENTS_MAX))
    calls: list[AuditItem] = field(default_factory=list)
    """The audit entries of read-only calls that could not be written at once."""
    refusals: RateLimiter = field(default_factory=lambda: RateLimiter(REJECTION_RATE_LIMIT))

    def add_event(
        self, kind: str, subject: str, text: str, now: float, **parts: Unpack[EventFields]
    ) -> None:
        all_parts: EventFields = {**parse_event_subject(subject), **parts}
        event = Event(at=now, happened_at=now, kind=kind, subject=subject, text=text, **all_parts)
        self.events.append(event)

    def record_rejected_message(self, refused: Refused, now: float) -> None:
        """Count a rejected document or message, and log an event unless rate-limited."""
        kind = refused.kind or "message"
        self.counters[f"{kind}: {refused.reason}"] += 1
        if self.refusals.take(refused.reason, now):
            text = f"{refused.reason}: {refused.problem}"
            self.add_event("refused", kind, text, now, cause=refused.reason)

    def take_batch(self) -> WriteBatch:
        """Return the pending database writes; device reports stay buffered until `mark_written`."""
        events = self.events
        self.events = deque(maxlen=BUFFERED_EVENTS_MAX)
        calls = tuple(self.calls)
        self.calls.clear()
        return WriteBatch(reports=tuple(self.reports.values()), events=tuple(events), calls=calls)

    def mark_written(self, reports: Iterable[DeviceReportRow]) -> None:
        """Remove the written device reports from the buffer, unless a newer one has arrived."""
        for row in reports:
            if self.reports.get(row.device) is row:
                del self.reports[row.device]

    def requeue_events(self, events: Iterable[Event]) -> None:
        """Requeue events that could not be written."""
        self.events = deque([*events, *self.events], maxlen=BUFFERED_EVENTS_MAX)

    def requeue_calls(self, calls: Iterable[AuditItem]) -> None:
        """Queue audit entries that could not be written."""
        for call in calls:
            if len(self.calls) < BUFFERED_CALLS_MAX:
                self.calls.append(call)
            else:
                self.counters["audit: not-stored"] += 1
