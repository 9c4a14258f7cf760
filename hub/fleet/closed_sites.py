"""Decides which devices are off only because their site is closed.

- A site is closed if all its devices are off outside its opening hours, or just after its opening.
- Devices are switched off and on one by one. So outside those hours, a device also counts as closed
  for `STAGGER_TIME` after its orderly shutdown, or after the first of its neighbours has come back.

This affects only what users are shown and alerted about. Failover and scheduling treat a closed
device like any other that is offline.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge.documents import SiteRecord
from edge.model import Hours
from edge.names import NodeName
from edge.rollout import opening_hours
from edge.rollout.opening_hours import Closure
from edge.trust import Ledger
from hub.fleet.devices import DeviceStatus
from hub.fleet.neighbours import Connectivity

STAGGER_TIME = opening_hours.OPENING_GRACE
OFF_STATES = frozenset({"offline", "dead", "leaving"})

type Links = Mapping[NodeName, Connectivity]


def with_closures(
    links: Links, statuses: Mapping[NodeName, DeviceStatus], ledger: Ledger, now: float
) -> Links:
    """Return the devices' connectivity, with the closure of each one that is off for that cause."""
    records = ledger.newest(SiteRecord)
    sites = {statuses[name].site for name, link in links.items() if link.state in OFF_STATES}
    by_site = defaultdict(list)
    for device in statuses.values():
        if device.site in sites and device.is_approved and not device.is_revoked:
            by_site[device.site].append(device)
    closed = {}
    for site, devices in by_site.items():
        if site in records and (hours := records[site].hours):
            for name, closure in _find_closed_devices(devices, links, hours, now):
                reason = _describe(site, closure, now)
                closed[name] = replace(links[name], closure=closure, reason=reason)
    return {**links, **closed} if closed else links


def _find_closed_devices(
    devices: Sequence[DeviceStatus], links: Links, hours: Hours, now: float
) -> Iterator[tuple[NodeName, Closure]]:
    off = [each for each in devices if links[each.name].state in OFF_STATES]
    running = [each for each in devices if links[each.name].state not in OFF_STATES]
    first_on_at = min((each.presence_since for each in running), default=now)
    for device in off:
        link = links[device.name]
        left_at = now if device.is_reporting else device.presence_since
        is_orderly = device.is_shut_down or link.state == "leaving"
        closure = None
        if not running or link.is_awaited:  # its neighbours have only just booted
            closure = opening_hours.find_excuse(hours, now)
        elif is_orderly and now - left_at < STAGGER_TIME:
            closure = opening_hours.find_closure(hours, now)
        if not closure and left_at <= first_on_at and now - first_on_at < STAGGER_TIME:
            closure = opening_hours.find_excuse(hours, first_on_at)
        if closure:
            yield device.name, closure


def _describe(site: str, closure: Closure, now: float) -> str:
    if now < closure.opens_at:
        return f"site {site} is closed until {closure.until}"
    return f"not switched on yet; site {site} opened at {closure.until}"
