"""Today's incidents that resolved without an operator, each with its downtime."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from edge.api.hub import Event
from edge.util.text_utils import pluralise
from hub.dashboard.model.failures import DeviceFailure
from hub.dashboard.parts.times import TimeFormatter, format_duration

RECOVERIES_SHOWN_MAX = 5
DECIMAL_SECONDS_MAX = 100.0
"""Durations below this many seconds are shown with tenths."""


class AutoRecovery(Struct, frozen=True, kw_only=True):
    """An incident that resolved without an operator."""

    at: float
    text: str
    seconds: str


def todays_recoveries(
    failures: Iterable[DeviceFailure], events: Sequence[Event], clock: TimeFormatter
) -> tuple[AutoRecovery, ...]:
    """Return today's automatic recoveries, newest first."""
    incidents = [*_failovers(failures), *_outages(events)]
    today = [each for each in incidents if clock.is_today(each.at)]
    return tuple(sorted(today, key=lambda each: -each.at)[:RECOVERIES_SHOWN_MAX])


def format_seconds(seconds: float) -> str:
    """Format a downtime, with tenths of a second if it is short."""
    return f"{seconds:.1f} s" if seconds < DECIMAL_SECONDS_MAX else format_duration(seconds)


def _failovers(failures: Iterable[DeviceFailure]) -> Iterator[AutoRecovery]:
    for failure in failures:
        moved = [move for move in failure.moves.values() if move.served_after]
        if moved:
            where = "to a neighbour" if len(moved) == 1 else "to neighbours"
            text = f"{failure.site}: {pluralise(len(moved), 'replica')} moved {where}"
            yield AutoRecovery(at=failure.at, text=text, seconds=format_seconds(failure.downtime))
        elif failure.back_at:
            text = f"{failure.peer} went down and came back"
            downtime = format_duration(max(0.0, failure.back_at - failure.at))
            yield AutoRecovery(at=failure.at, text=text, seconds=downtime)


def _outages(events: Iterable[Event]) -> Iterator[AutoRecovery]:
    """Yield the broker's outages, during which the hub cannot see the devices."""
    lost_at = 0.0
    for event in events:
        if event.kind == "disconnected" and event.subject == "broker":
            lost_at = lost_at or event.at
        elif event.kind == "connected" and lost_at:
            text = "The hub lost the broker and reconnected"
            yield AutoRecovery(at=lost_at, text=text, seconds=format_duration(event.at - lost_at))
            lost_at = 0.0
