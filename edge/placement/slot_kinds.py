"""Which slots a workload has, and on which devices each of them can be.

``web.2`` is one of so many in the fleet, ``reader@n1`` belongs to a device and never
moves, ``broker~shop-7`` belongs to a site and moves among its devices.
"""

from edge.model import Workload
from edge.names import parts_of

EVERYWHERE = "*"
"""In ``every``: all devices."""
SITE = "site"
"""In ``every``: one in each site."""


def mark(workload: Workload) -> str:
    """Return what its slots have between their name and their place."""
    if not workload.every:
        return "."
    return "~" if workload.every == SITE else "@"


def told(workload: Workload) -> str:
    """Return how many replicas of it an operator signed."""
    match mark(workload):
        case "@":
            return "one for every device"
        case "~":
            return "one for each site"
        case _ if workload.scale:
            return f"{workload.replicas} to {workload.scale.max} replicas"
        case _:
            return f"{workload.replicas} replicas"


def is_bound(workload: Workload) -> bool:
    """Return whether each of its replicas belongs to one device."""
    return mark(workload) == "@"


def is_alike(workload: Workload, slot: str) -> bool:
    """Return whether a workload has slots of this kind."""
    return parts_of(slot)[1] == mark(workload)


def is_of(workload: Workload, slot: str) -> bool:
    """Return whether a slot is one of this workload."""
    name, found, place = parts_of(slot)
    if name != workload.name or found != mark(workload):
        return False
    return found != "." or int(place) <= most(workload)


def most(workload: Workload) -> int:
    """Return how many numbered slots of it there may be."""
    return workload.scale.max if workload.scale else workload.replicas


def is_extra(workload: Workload, slot: str) -> bool:
    """Return whether a slot of it comes and goes with the load, as the hub says."""
    if workload.scale is None or not is_of(workload, slot):
        return False
    return mark(workload) == "." and int(parts_of(slot)[2]) > workload.replicas


def is_at(slot: str, site: str) -> bool:
    """Return whether a slot may be at a site."""
    _, found, place = parts_of(slot)
    return found != "~" or place == site
