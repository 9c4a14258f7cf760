"""API types for dashboard links, which open the dashboard without an operator key."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from edge.api import doc
from edge.api.nodes import Timestamp
from edge.names import Name

LinkScope = Literal["wall", "all"]
"""What a dashboard link opens: only the wall display page, or all pages."""
SERIES_PATTERN = r"^([a-z0-9*-]{1,63}/)?[a-z0-9_*]{1,63}$"
SeriesFilter = Annotated[
    tuple[Annotated[str, Meta(pattern=SERIES_PATTERN)], ...],
    Meta(max_length=16, description="the application metrics to show: `[DEPLOYMENT/]METRIC`"),
]
ALL_SERIES = ("*",)

LINK_LIFETIME_MAX = 10 * 365 * 24 * 3600.0


class LinkWish(Struct, frozen=True, kw_only=True):
    """A request to create a dashboard link."""

    name: Name
    shows: LinkScope = "wall"
    lasts: Annotated[float, Meta(gt=0, le=LINK_LIFETIME_MAX, description="lifetime in seconds")]
    series: SeriesFilter = ALL_SERIES


class LinkSeries(Struct, frozen=True, kw_only=True):
    """A request to change which application metrics a dashboard link shows."""

    series: SeriesFilter


class LinkMade(Struct, frozen=True, kw_only=True):
    """A newly created dashboard link; its URL is returned only once."""

    url: str
    ends_at: Timestamp
    series: SeriesFilter = ALL_SERIES


class LinkRow(Struct, frozen=True, kw_only=True):
    """A valid dashboard link."""

    name: str
    shows: LinkScope
    operator: Annotated[
        str,
        doc("the operator who owns the dashboard link; removing that operator revokes the link"),
    ]
    made_at: Timestamp
    ends_at: Timestamp
    series: SeriesFilter = ALL_SERIES
    site: Annotated[str, doc("if set, the link opens only a page about this site")] = ""


class Links(Struct, frozen=True, kw_only=True):
    """All valid dashboard links, sorted by name."""

    links: tuple[LinkRow, ...] = ()
