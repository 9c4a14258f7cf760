"""API types for application metrics."""

from typing import Annotated, Literal

from msgspec import Struct

from edge.api import doc

Period = Literal["hour", "day"]
DEFAULT_ZONE = "UTC"


class SeriesLimit(Struct, frozen=True, kw_only=True):
    """The limits of an alert rule that applies to a series."""

    rule: str
    above: float | None = None
    below: float | None = None


class SeriesRow(Struct, frozen=True, kw_only=True):
    """One metric of one sensor, with its current value."""

    id: int
    deployment: str
    source: Annotated[str, doc("the replica that records the series, such as cold/mqtt~north")]
    sensor: str
    metric: str
    site: str
    node: Annotated[str, doc("the device that sent the newest point")]
    at: Annotated[float, doc("the start of the newest window, in seconds since the epoch")]
    window: Annotated[float, doc("the length of that window in seconds")]
    send_every: Annotated[float, doc("seconds between that device's messages")]
    stale_after: Annotated[float, doc("seconds without a reading that count as a gap")]
    value: Annotated[float | None, doc("the newest value, or null if it is stale")]
    low: Annotated[float | None, doc("the newest window's minimum, or null if it is stale")]
    high: Annotated[float | None, doc("the newest window's maximum, or null if it is stale")]
    limits: tuple[SeriesLimit, ...] = ()
    state: Annotated[
        Literal["ok", "stale", "pending", "above", "below", "missing"],
        doc("pending means beyond a limit, but not yet for the rule's `for`"),
    ] = "ok"
    limit: Annotated[float | None, doc("the limit that the value is above or below")] = None
    since: Annotated[float, doc("when it went above, below or missing, otherwise 0")] = 0.0


class SeriesPage(Struct, frozen=True, kw_only=True):
    """A page of series."""

    series: tuple[SeriesRow, ...] = ()
    next: Annotated[str, doc("cursor to pass as `after` for the next page, or empty")] = ""


class PointRow(Struct, frozen=True, kw_only=True):
    """The readings of a series in one window."""

    at: Annotated[int, doc("window start, in seconds since the epoch")]
    seconds: int
    low: float
    last: float
    high: float
    is_approximate: Annotated[bool, doc("whether the device had to estimate the time")] = False


class PointsPage(Struct, frozen=True, kw_only=True):
    """A page of points, oldest first. A window without readings has no point."""

    points: tuple[PointRow, ...] = ()
    next: Annotated[int, doc("value to pass as `since` for the next page, or 0")] = 0


class TotalRow(Struct, frozen=True, kw_only=True):
    """The increase of a counter in one hour or day."""

    start: Annotated[int, doc("in seconds since the epoch")]
    end: int
    zone: Annotated[str, doc("the IANA time zone whose hour or day this is")]
    value: Annotated[float | None, doc("null before the first reading and after the last")]
    is_estimated: Annotated[
        bool, doc("whether a gap or reset affects the value, or it covers only part of the period")
    ] = False


class TotalsPage(Struct, frozen=True, kw_only=True):
    """A page of consecutive totals, oldest first."""

    totals: tuple[TotalRow, ...] = ()
    next: Annotated[int, doc("value to pass as `since` for the next page, or 0")] = 0


class SiteTimeZone(Struct, frozen=True, kw_only=True):
    """The time zone in which a site's hours and days are counted."""

    zone: Annotated[str, doc("an IANA time zone, such as Europe/Berlin")]


class TimeZones(Struct, frozen=True, kw_only=True):
    """The time zone of each site."""

    sites: dict[str, str] = {}
