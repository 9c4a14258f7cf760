"""Who may look at the fleet by a link: the screen on a wall, a phone.

The hub keeps a digest of the secret in a link, never the secret. A link shows, and
changes nothing. It ends on its day, when it is revoked, and when the operator who made
it is removed or has a scope.

``now`` is seconds since the epoch; secrets come as arguments.
"""

import hashlib
from collections.abc import Sequence

import msgspec

from edge.api.links import LinkRow, Shows
from edge.trust import Ledger
from edge.web import pages
from hub.keys import readers

KEPT = "links"
"""The key of the database's value that holds them."""
LINKS_MAX = 200
WALL = frozenset({"/wall", f"{pages.LIVE}/wall"})


class GuestLink(msgspec.Struct, frozen=True, kw_only=True):
    """A link as the hub remembers it."""

    name: str
    digest: str
    shows: Shows
    key: str
    """The operator's."""
    made_at: float
    ends_at: float


def parse(text: str) -> tuple[GuestLink, ...]:
    """Return the links that were kept; damaged ones let nobody in."""
    try:
        return msgspec.json.decode(text or "[]", type=tuple[GuestLink, ...])
    except (msgspec.MsgspecError, RecursionError):
        return ()


def written(links: Sequence[GuestLink]) -> str:
    """Return links as they are kept."""
    return msgspec.json.encode(links).decode()


def digest(secret: str) -> str:
    """Return what is kept of a link's secret."""
    return hashlib.sha256(secret.encode()).hexdigest()


def good(
    links: Sequence[GuestLink], ledger: Ledger, now: float
) -> tuple[GuestLink, ...]:
    """Return the links that let somebody in now, by name."""
    keys = readers.unscoped_keys(ledger)
    found = (each for each in links if each.ends_at > now and each.key in keys)
    return tuple(sorted(found, key=lambda each: each.name))


def find(links: Sequence[GuestLink], secret: str) -> GuestLink | None:
    """Return the link with this secret."""
    wanted = digest(secret)
    return next((each for each in links if each.digest == wanted), None)


def may_see(link: GuestLink, path: str) -> bool:
    """Return whether a link shows the page at a path."""
    return link.shows == "all" or path in WALL


def home(link: GuestLink) -> str:
    """Return the page that a link opens."""
    return "/" if link.shows == "all" else "/wall"


def rows(links: Sequence[GuestLink], ledger: Ledger) -> tuple[LinkRow, ...]:
    """Return links as operators see them."""
    operators = ledger.trust.operators if ledger.trust else ()
    names = {each.key: each.name for each in operators}
    return tuple(
        LinkRow(
            name=each.name,
            shows=each.shows,
            operator=names.get(each.key, ""),
            made_at=each.made_at,
            ends_at=each.ends_at,
        )
        for each in links
    )
