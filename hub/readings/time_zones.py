"""The time zones of sites' totals.

A site's record has its zone. The hub's main database has the unsigned ones, which 0.6.0 or an
operator with a scope has set.
"""

from collections.abc import Mapping
from functools import lru_cache

import msgspec

from edge.api.series import DEFAULT_ZONE, Period
from edge.rollout.windows import is_machine_local_zone, load_zone
from edge.trust import Ledger
from edge.trust.sites import signed_zone
from edge.util import decoding
from hub.readings.totals import Calendar

TIME_ZONES_DB_KEY = "site-time-zones"


@lru_cache(maxsize=1)
def decode_zones(text: str) -> Mapping[str, str]:
    """Return the zone of each site that has one."""
    return decoding.try_decode(text, dict[str, str]) or {}


def zone_of(ledger: Ledger, stored: str, site: str) -> str:
    """Return a site's signed zone, or else the unsigned one in ``stored``, or else UTC."""
    return signed_zone(ledger, site) or decode_zones(stored).get(site, DEFAULT_ZONE)


def set_zone(text: str, site: str, zone: str) -> str:
    """Return the JSON map of site → time zone in ``text``, with one site's zone changed."""
    zones = {**decode_zones(text), site: zone}
    return msgspec.json.encode({k: v for k, v in zones.items() if v != DEFAULT_ZONE}).decode()


def is_usable(name: str) -> bool:
    """Return whether a zone is installed, and means the same on every machine."""
    return not is_machine_local_zone(name) and load_zone(name) is not None


def load_calendar(per: Period, name: str) -> Calendar:
    """Return the calendar of a time zone, or of UTC if the zone is not installed on this hub."""
    zone = load_zone(name)
    return Calendar(per, name, zone) if zone else load_calendar(per, DEFAULT_ZONE)
