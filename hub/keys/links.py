"""Read-only dashboard links, for wall screens, phones and single sites.

The hub stores a digest of a link's secret, never the secret. A link stops working when it expires
or is revoked, or when the operator who created it is removed or loses fleet-wide permissions.

``now`` is Unix time in seconds; secrets are passed in as arguments.
"""

import hashlib
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache

import msgspec

from edge.api.links import ALL_SERIES, LinkRow, LinkScope
from edge.health.expiry import SHORT_LIFETIME_MAX
from edge.trust import Ledger
from edge.util import decoding
from edge.web import pages
from hub.keys import readers

SHARE_LINKS_DB_KEY = "links"
"""The key under which dashboard links are stored in the database's metadata table."""
SITE_LINKS_DB_KEY = "site-links"
"""The key of the links for one site. Under the other, release 0.4.0 would show them every site."""
SHARE_LINKS_MAX = 200
SITE_LINKS_MAX = 2000
CHARTS_PATH = "/charts"
CSV_SUFFIX = "/readings.csv"
TOTALS_CSV_SUFFIX = "/totals.csv"
WALL_DISPLAY_PATHS = frozenset({"/wall", f"{pages.LIVE_PREFIX}/wall"})


class ShareLink(msgspec.Struct, frozen=True, kw_only=True):
    """A read-only dashboard link as the hub stores it."""

    name: str
    digest: str
    shows: LinkScope
    key: str
    """The public key of the operator who created the link."""
    made_at: float
    ends_at: float
    series: tuple[str, ...] | None = None
    """Patterns of the application metrics to show; None if 0.4.0 or earlier stored the link."""
    site: str = ""
    """If set, the link opens only that site's own page, whatever ``shows`` is."""

    @property
    def db_key(self) -> str:
        return SITE_LINKS_DB_KEY if self.site else SHARE_LINKS_DB_KEY

    @property
    def is_long_lived(self) -> bool:
        """Return whether the link's expiry raises an alert."""
        return self.ends_at > self.made_at + SHORT_LIFETIME_MAX


def read_share_links(get_metadata: Callable[[str], str]) -> tuple[ShareLink, ...]:
    """Return all links from the database's metadata."""
    keys = (SHARE_LINKS_DB_KEY, SITE_LINKS_DB_KEY)
    return tuple(link for key in keys for link in decode_share_links(get_metadata(key)))


@lru_cache(maxsize=2)  # each request of a guest needs both lists
def decode_share_links(text: str) -> tuple[ShareLink, ...]:
    """Decode the stored dashboard links; corrupt data yields none, so access is denied."""
    return decoding.try_decode(text, tuple[ShareLink, ...]) or ()


def encode_share_links(links: Sequence[ShareLink]) -> str:
    """Encode the dashboard links as JSON for the database."""
    return msgspec.json.encode(links).decode()


def with_series_filter(link: ShareLink, metrics_since: float | None) -> ShareLink:
    """Return a dashboard link with a series filter, adding one if an older release created it.

    ``metrics_since`` is when the hub began to store application metrics, or None. A link created
    after that time gets all series. An earlier link gets none, because it was not meant to share
    them.
    """
    if link.series is not None:
        return link
    had_series = metrics_since is not None and metrics_since <= link.made_at
    return msgspec.structs.replace(link, series=ALL_SERIES if had_series else ())


def matches_series(patterns: Sequence[str], deployment: str, metric: str) -> bool:
    return any(fnmatchcase(f"{deployment}/{metric}" if "/" in e else metric, e) for e in patterns)


def hash_share_link_secret(secret: str) -> str:
    """Return the digest under which a dashboard link's secret is stored."""
    return hashlib.sha256(secret.encode()).hexdigest()


def valid_share_links(
    links: Sequence[ShareLink], ledger: Ledger, now: float
) -> tuple[ShareLink, ...]:
    """Return the dashboard links that currently grant access, sorted by name."""
    return tuple(each for each in retained_share_links(links, ledger, now) if each.ends_at > now)


def retained_share_links(
    links: Sequence[ShareLink], ledger: Ledger, now: float
) -> tuple[ShareLink, ...]:
    """Return the valid links, and the expired ones that raise an alert until they are revoked."""
    keys = readers.fleet_wide_operator_keys(ledger)
    kept = (e for e in links if e.key in keys and (e.ends_at > now or e.is_long_lived))
    return tuple(sorted(kept, key=lambda each: each.name))


def find_share_link(links: Sequence[ShareLink], secret: str) -> ShareLink | None:
    """Return the dashboard link that has this secret, or None."""
    wanted = hash_share_link_secret(secret)
    return next((each for each in links if each.digest == wanted), None)


def share_link_allows_path(link: ShareLink, path: str) -> bool:
    """Return whether a dashboard link grants access to the page at a URL path."""
    if link.site:
        page = site_page_path(link.site)
        return path in {page, page + CSV_SUFFIX, page + TOTALS_CSV_SUFFIX}
    if path.startswith(site_page_path("")):  # its alerts exist only for a site with its own link
        return False
    return link.shows == "all" or path in WALL_DISPLAY_PATHS


def share_link_home_path(link: ShareLink) -> str:
    """Return the URL path of the page that a dashboard link opens."""
    if link.site:
        return site_page_path(link.site)
    return "/" if link.shows == "all" else "/wall"


def site_page_path(site: str) -> str:
    return f"/site/{site}"


def share_link_rows(links: Sequence[ShareLink], ledger: Ledger) -> tuple[LinkRow, ...]:
    """Return the dashboard links as rows of an API response."""
    operators = ledger.trust.operators if ledger.trust else ()
    names = {each.key: each.name for each in operators}
    return tuple(
        LinkRow(
            name=each.name,
            shows=each.shows,
            operator=names.get(each.key, ""),
            made_at=each.made_at,
            ends_at=each.ends_at,
            series=each.series or (),
            site=each.site,
        )
        for each in links
    )
