"""Today's incidents that resolved without an operator, each with its downtime."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from edge.api.hub import Event
from edge.legible import counted
from hub.dashboard.parts.times import HubClock, lasted
from hub.dashboard.seen.losses import Loss

SHOWN_MAX = 5
SPLIT_UNTIL = 100.0
"""Durations below this many seconds are shown with tenths."""


class Settled(Struct, frozen=True, kw_only=True):
    """An incident that resolved without an operator."""

    at: float
    text: str
    seconds: str


def of(
    losses: Iterable[Loss], events: Sequence[Event], clock: HubClock
) -> tuple[Settled, ...]:
    """Return today's automatic recoveries, newest first."""
    incidents = [*_losses(losses), *_outages(events)]
    today = [each for each in incidents if clock.is_today(each.at)]
    return tuple(sorted(today, key=lambda each: -each.at)[:SHOWN_MAX])


def spelled(seconds: float) -> str:
    """Format a downtime, with tenths of a second if it is short."""
    return f"{seconds:.1f} s" if seconds < SPLIT_UNTIL else lasted(seconds)


def _losses(losses: Iterable[Loss]) -> Iterator[Settled]:
    for loss in losses:
        moved = [move for move in loss.moves.values() if move.served_after]
        if moved:
            where = "to a neighbour" if len(moved) == 1 else "to neighbours"
            text = f"{loss.site}: {counted(len(moved), 'replica')} moved {where}"
            yield Settled(at=loss.at, text=text, seconds=spelled(loss.unanswered_for))
        elif loss.back_at:
            text = f"{loss.peer} went down and came back"
            away = lasted(max(0.0, loss.back_at - loss.at))
            yield Settled(at=loss.at, text=text, seconds=away)


def _outages(events: Iterable[Event]) -> Iterator[Settled]:
    """Yield the broker's outages, during which devices keep running."""
    lost_at = 0.0
    for event in events:
        if event.kind == "disconnected" and event.subject == "broker":
            lost_at = lost_at or event.at
        elif event.kind == "connected" and lost_at:
            text = f"Broker down for {lasted(event.at - lost_at)}: nothing stopped"
            yield Settled(at=lost_at, text=text, seconds="0 s")
            lost_at = 0.0
