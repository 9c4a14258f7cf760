"""Warns of the sites that are closed whenever their update window is open."""

from collections.abc import Iterable, Iterator
from functools import cache

from edge.documents import SiteRecord
from edge.model import Hours
from edge.rollout import opening_hours, windows
from edge.rollout.shapes import Window
from edge.util.text_utils import join_truncated


def window_warnings(window: Window, records: Iterable[SiteRecord], now: float) -> Iterator[str]:
    """Yield a warning if a site of these records would never be updated."""

    @cache  # most sites have the same hours and window
    def is_usable(own: Window, opens: str, lasts: float, zone: str) -> bool:
        hours = Hours(opens=opens, lasts=lasts, zone=zone)
        return opening_hours.is_ever_open_in(hours, own, now)

    missed = [
        record.site
        for record in records
        if (hours := record.hours)
        if not is_usable(
            windows.at_site(window, record.site, record.texts), hours.opens, hours.lasts, hours.zone
        )
    ]
    if missed:
        yield (
            f"the update window lies outside the opening hours of site {join_truncated(missed)},"
            " so devices that are switched off then are never updated; move `window` in [rollout]"
        )
