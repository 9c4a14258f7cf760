"""The time zones of sites. They are in the hub's main database, which all hubs share."""

from collections.abc import Mapping
from functools import lru_cache

import msgspec

from edge.api.series import DEFAULT_ZONE, Period
from edge.rollout.windows import is_machine_local_zone, load_zone
from edge.util import decoding
from hub.readings.totals import Calendar

TIME_ZONES_DB_KEY = "site-time-zones"


@lru_cache(maxsize=1)
def decode_zones(text: str) -> Mapping[str, str]:
    """Return the zone of each site that has one."""
    return decoding.try_decode(text, dict[str, str]) or {}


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
