"""API types for share links, which open the dashboard without an operator key."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from edge.api.nodes import At
from edge.names import Name

Shows = Literal["wall", "all"]
"""The pages that a link opens: only the wall display, or all."""


LASTS_MAX = 10 * 365 * 24 * 3600.0


class LinkWish(Struct, frozen=True, kw_only=True):
    """A request to create a dashboard share link."""

    name: Name
    shows: Shows = "wall"
    lasts: Annotated[float, Meta(gt=0, le=LASTS_MAX, description="lifetime in seconds")]


class LinkMade(Struct, frozen=True, kw_only=True):
    """A newly created share link; its URL is returned only once."""

    url: str
    ends_at: At


class LinkRow(Struct, frozen=True, kw_only=True):
    """A valid dashboard share link."""

    name: str
    shows: Shows
    operator: Annotated[str, Meta(description="its owner; it is revoked with them")]
    made_at: At
    ends_at: At


class Links(Struct, frozen=True, kw_only=True):
    """All valid share links, sorted by name."""

    links: tuple[LinkRow, ...] = ()
