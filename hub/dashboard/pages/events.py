"""The events page: related events are grouped into one expandable line."""

from collections.abc import Iterator, Sequence
from itertools import groupby

from msgspec import Struct

from edge.api.hub import Event
from edge.events.query import happened_at
from edge.events.sentences import describe_event
from edge.util.units import DAY
from hub.dashboard.model.badges import Badge, worst_badge
from hub.dashboard.pages.filters import PAGE_SIZE, PageFilters
from hub.dashboard.parts import event_log
from hub.dashboard.parts.times import TimeFormatter

EVENT_GROUP_MAX_GAP = 60.0
"""Maximum seconds between two events of one group."""
FILTER_LABELS: dict[Badge, str] = {
    "down": "down",
    "warning": "warning",
    "offline": "offline",
    "isolated": "isolated",
    "busy": "rollouts",
    "ok": "normal",
    "inactive": "inactive",
}


class EventGroup(Struct, frozen=True, kw_only=True):
    """Related events, oldest first; the first one gives the group its title."""

    events: Sequence[Event]
    badge: Badge

    @property
    def first(self) -> Event:
        return self.events[0]

    @property
    def at(self) -> float:
        return happened_at(self.first)

    @property
    def title(self) -> str:
        """Return the group's one-line summary."""
        if self.first.kind != "dead":
            return describe_event(self.first)
        has_moved = any(each.kind == "takeover" for each in self.events)
        return f"{self.first.peer} went down{', its replicas moved' if has_moved else ''}"

    @property
    def where(self) -> str:
        return self.first.site

    @property
    def sentences(self) -> Sequence[tuple[float, str]]:
        return [(happened_at(each), describe_event(each)) for each in self.events]


class DailyEvents(Struct, frozen=True, kw_only=True):
    """The event groups of one day, newest first."""

    name: str
    date: str
    groups: Sequence[EventGroup]


class EventsPage(Struct, frozen=True, kw_only=True):
    """The data of the events page."""

    days: Sequence[DailyEvents]
    newest: int
    """The ID of the newest event."""
    new: int
    """Number of events since the page was rendered."""
    before: int
    """The cursor for older events: the ID of the last group's first event, or 0."""


def build_page(events: Sequence[Event], filters: PageFilters, clock: TimeFormatter) -> EventsPage:
    """Build the page from the events that match the filters."""
    matching = [each for each in events if _matches(each, filters)]
    grouped = list(group_events(matching))
    if filters.before:
        cursor = next((each for each in matching if each.id >= filters.before), None)
        if cursor is not None:  # events arrive late, so IDs are not in the order of the page
            end = (happened_at(cursor), cursor.id)
            grouped = [each for each in grouped if (each.at, each.first.id) < end]
    shown = grouped[:PAGE_SIZE]
    days = []
    for _, same_day in groupby(shown, key=lambda each: clock.short_date(each.at)):
        of_day = tuple(same_day)
        at = of_day[0].at
        days.append(DailyEvents(name=_day(at, clock), date=clock.long_date(at), groups=of_day))
    return EventsPage(
        days=days,
        newest=events[-1].id if events else 0,
        new=0 if filters.after is None else sum(each.id > filters.after for each in matching),
        before=shown[-1].first.id if len(grouped) > len(shown) else 0,
    )


def group_events(events: Sequence[Event]) -> Iterator[EventGroup]:
    """Group related events; yield the newest group first, by when they happened."""
    latest: dict[str, list[Event]] = {}
    ordered: list[list[Event]] = []
    for event in sorted(events, key=happened_at):
        topic = _topic(event)
        group = latest.get(topic)
        if group is None or not _continues(group, event):
            group = latest[topic] = []
            ordered.append(group)
        group.append(event)
    for group in reversed(ordered):
        yield EventGroup(events=group, badge=worst_badge(map(event_log.event_badge, group)))


def _continues(group: Sequence[Event], event: Event) -> bool:
    """Return whether an event joins the latest group of its topic. A new revision does not."""
    if happened_at(event) - happened_at(group[-1]) > EVENT_GROUP_MAX_GAP:
        return False
    is_revision = event.kind == "accepted" and event.version > 0 and not event.node
    return not is_revision or group[0].version == event.version


def _topic(event: Event) -> str:
    """Return the key by which an event is grouped: the device or deployment that it is about."""
    if event_log.is_sensor_event(event):  # it is about neither, and must not hide in their groups
        return event.text
    named = event.peer or event.deployment or event.subject.rpartition(" ")[2]
    return named.partition("@")[0] or event.kind


def _matches(event: Event, filters: PageFilters) -> bool:
    if not filters.is_filtered:
        return True
    text = f"{event.subject} {event.kind} {event.text} {describe_event(event)}".lower()
    return filters.matches(text, event_log.event_badge(event))


def _day(at: float, clock: TimeFormatter) -> str:
    if clock.is_today(at):
        return "Today"
    return "Yesterday" if clock.is_today(at + DAY) else clock.short_date(at)
