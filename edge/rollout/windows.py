"""Update windows: when an update may start, by cron expression and time zone.

Each device waits a delay within ``spread`` that is derived from its name. It may then
start until the window has been open for ``lasts`` seconds.

Daylight saving time: a skipped time is shifted (02:30 becomes 03:30), so a daily window
opens every day. A repeated time opens the window only the first time. ``lasts`` counts
local time, and the same rules apply to the closing time. But a window of up to an hour
that opens at a skipped or repeated time keeps its length. ``spread`` is elapsed seconds.

Zone names are looked up in the local time zone database. If the zone is unknown there,
the window stays closed. ``UTC`` is always known.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta, tzinfo
from functools import lru_cache
from typing import NamedTuple
lazy import zoneinfo

from msgspec.structs import replace

from edge.model import substitution
from edge.rollout.shapes import WHOLE, Window
from edge.rollout.waves import lot
from edge.util import crontab

LASTS_MIN = substitution.LASTS_MIN
LASTS_MAX = substitution.LASTS_MAX
YEARS_MAX = 41
"""How many years ahead to search for a cron match.

The rarest date, 29 February on a given weekday, recurs within 40 years.
"""


class Period(NamedTuple):
    """One opening of a window, in Unix time."""

    opens_at: float
    closes_at: float


def at_site(window: Window, site: str, own: substitution.SiteValues = frozendict()) -> Window:
    """Return the update window of a site whose record has the values ``own``.

    Without valid values, the window has no time zone, and so stays closed.
    """
    if not window.templates:
        return window
    texts = substitution.site_texts(window.values, site, own)
    fields = substitution.fill_in_fields(window.templates, texts) or {"zone": ""}
    return replace(window, templates={}, values={}, **fields)


def is_open(window: Window, at: float, node: str) -> bool:
    """Return whether the device may start an update at ``at`` (epoch seconds)."""
    began = began_at(window, at)
    return began is not None and at >= began + own_delay(window, node)


def own_delay(window: Window, node: str) -> float:
    """Return the device's delay (jitter), in seconds, after an update window opens."""
    return window.spread * lot(window.opens, node) / WHOLE


def began_at(window: Window, at: float) -> float | None:
    """Return the start time of the update window that is open at ``at``, None if closed."""
    period = current_period(window, at)
    return period.opens_at if period else None


def current_period(window: Window, at: float) -> Period | None:
    """Return the period of the window that includes ``at``, None if the window is closed."""
    zone = load_zone(window.zone)
    if zone is None:
        return None
    last = _date(at, zone)
    first = _date(max(0.0, at - window.lasts), zone) - timedelta(days=1)
    for back in range((last - first).days + 1):
        day = last - timedelta(days=back)
        midnight = datetime(day.year, day.month, day.day, tzinfo=zone)
        for opened, minutes in reversed(_openings(window.opens, window.zone, day)):
            if opened > at:
                continue
            closed = _closing_time(midnight + timedelta(minutes=minutes), window.lasts)
            if at < closed:
                return Period(opened, closed)
    return None


def _closing_time(opening: datetime, lasts: float) -> float:
    """Return the Unix time that is ``lasts`` seconds of local time after an opening."""
    clock_change = abs(opening.replace(fold=1).timestamp() - opening.timestamp())
    if lasts <= clock_change:  # it would otherwise vanish, or span a time before its opening
        return opening.timestamp() + lasts
    return (opening + timedelta(seconds=lasts)).timestamp()


def opens_next(window: Window, after: float) -> float | None:
    """Return when the update window next opens after ``after``, None for never."""

    def times_on(day: date) -> Iterable[float]:
        return (opened for opened, _ in _openings(window.opens, window.zone, day))

    return next_occurrence(after, window.zone, times_on)


def next_occurrence(
    at: float, zone_name: str, times_on: Callable[[date], Iterable[float]]
) -> float | None:
    """Return the first scheduled time later than ``at``, None if there is none.

    ``times_on`` returns the scheduled times of one day, in ascending order.
    """
    zone = load_zone(zone_name)
    if zone is None:
        return None
    day = _date(at, zone)
    for _ in range(YEARS_MAX * 366):
        for time in times_on(day):
            if time > at:
                return time
        day += timedelta(days=1)
    return None


def is_zone(name: str) -> bool:
    """Return whether the local time zone database has the zone."""
    return load_zone(name) is not None


def problem(window: Window) -> str:
    """Return why an update window is invalid or its time zone unknown here, else ""."""
    if reason := malformed(window):
        return reason
    if not is_zone(window.zone):
        return f"unknown time zone {window.zone!r}; write an IANA time zone such as Europe/Berlin"
    return ""


def malformed(window: Window) -> str:
    """Return why an update window is invalid, or ""; the time zone is not checked."""
    try:
        schedule = crontab.read(window.opens)
    except ValueError as error:
        return str(error)
    if schedule.is_never:
        return f"the window {window.opens!r} never opens: that date does not exist"
    if not LASTS_MIN <= window.lasts <= LASTS_MAX:
        return f"an update window must last from 60 s to 31 days, not {window.lasts:g} s"
    if window.spread >= window.lasts:  # some devices would never start
        spread = f"{window.spread:g} s"
        lasts = f"{window.lasts:g} s"
        return f"spread ({spread}) must be shorter than what the window lasts ({lasts})"
    return ""


@lru_cache(maxsize=256)
def _openings(opens: str, zone: str, day: date) -> tuple[tuple[float, int], ...]:
    """Return a window's openings on one day, ascending: Unix time, and minute of the local day."""
    schedule = crontab.read(opens)
    known = load_zone(zone)
    if known is None or not schedule.holds(day):
        return ()
    midnight = datetime(day.year, day.month, day.day, tzinfo=known)
    openings = (((midnight + timedelta(minutes=e)).timestamp(), e) for e in schedule.times)
    return tuple(sorted(openings))


def is_machine_local_zone(name: str) -> bool:
    """Return whether the meaning of a time zone's name differs from machine to machine."""
    return name.rpartition("/")[2] in {"localtime", "posixrules"}


def load_zone(name: str) -> tzinfo | None:
    """Return a zone from the local time zone database, None if it is unknown."""
    try:
        return UTC if name == "UTC" else _zone(name)
    except KeyError, ValueError, OSError:
        # The zone is missing, the name is invalid, or it names a folder.
        return None


@lru_cache(maxsize=64)
def _zone(name: str) -> tzinfo:
    """Load a zone. Failures are not cached, as the zone may be installed later."""
    try:
        return zoneinfo.ZoneInfo(name)
    except KeyError:
        return zoneinfo.ZoneInfo(_current_zone_name(name, zoneinfo.TZPATH))


def _current_zone_name(name: str, folders: Iterable[str]) -> str:
    """Return the zone that an old name such as ``US/Eastern`` links to; raise `KeyError` if none.

    Debian 13 moved the files of old names to ``tzdata-legacy``, but still lists the links.
    """
    for folder in folders:
        with suppress(OSError), open(f"{folder}/tzdata.zi", encoding="utf-8") as file:  # noqa: PTH123
            for fields in (line.split() for line in file if line.startswith("L ")):
                if fields[2:] == [name]:  # L TARGET NAME
                    return fields[1]
    raise KeyError(name)


def _date(at: float, zone: tzinfo) -> date:
    return datetime.fromtimestamp(at, zone).date()
