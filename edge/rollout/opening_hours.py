"""A site's opening hours: the times at which its devices are expected to be on."""

from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from edge.model import Hours
from edge.rollout import windows
from edge.rollout.shapes import Window
from edge.util.units import DAY, MINUTE, format_exact_duration

OPENING_GRACE = 15 * MINUTE
"""Seconds after its opening in which a site may still be off."""
WINDOW_SEARCH_TIME = 366 * DAY
"""How far ahead an update window is compared with the opening hours."""


class Closure(NamedTuple):
    """A time in which a site is outside its opening hours."""

    opens_at: float
    zone: str

    @property
    def until(self) -> str:
        """Return the site's next opening as text, in its own time zone."""
        return _format_opening(self.opens_at, self.zone)


@lru_cache(maxsize=256)  # thousands of sites share a few openings
def _format_opening(opens_at: float, zone: str) -> str:
    local = datetime.fromtimestamp(opens_at, windows.load_zone(zone))
    return f"{local:%Y-%m-%d %H:%M} {zone}"


def find_closure(hours: Hours | None, at: float) -> Closure | None:
    """Return until when a site is outside its hours at the time ``at``; None if it is open.

    Hours that cannot be evaluated, as in a zone that is not installed, count as always open. They
    must not hide an outage.
    """
    closure = find_excuse(hours, at)
    return closure if closure and at < closure.opens_at else None


def find_excuse(hours: Hours | None, at: float) -> Closure | None:
    """Return the closure that explains why a site is off: the current or a just ended one."""
    if hours is None:
        return None
    return _find_excuse(hours.opens, hours.lasts, hours.zone, at // MINUTE * MINUTE)


@lru_cache(maxsize=4096)  # thousands of sites share a few opening hours
def _find_excuse(opens: str, lasts: float, zone: str, minute: float) -> Closure | None:
    window = Window(opens=opens, lasts=lasts, zone=zone)
    if windows.problem(window):
        return None
    if period := windows.current_period(window, minute):
        is_recent = minute < period.opens_at + OPENING_GRACE
        was_open = windows.current_period(window, period.opens_at - 1) is not None
        return Closure(period.opens_at, zone) if is_recent and not was_open else None
    opens_at = windows.opens_next(window, minute)
    return None if opens_at is None else Closure(opens_at, zone)


def is_ever_open_in(hours: Hours, window: Window, now: float) -> bool:
    """Return whether a site is open at some time in which an update window is."""
    at: float | None = now
    while at is not None and at < now + WINDOW_SEARCH_TIME:
        if windows.current_period(window, at) is None:
            at = windows.opens_next(window, at)
        elif closure := find_closure(hours, at):
            at = closure.opens_at
        else:
            return True
    return False


def format_hours(hours: Hours) -> str:
    return f'opens "{hours.opens}" for {format_exact_duration(hours.lasts)} ({hours.zone})'
