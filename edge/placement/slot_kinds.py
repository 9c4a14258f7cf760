"""The three kinds of replica slot: numbered, per-device and per-site.

``web.2`` is one of N replicas in the fleet. ``reader@n1`` belongs to a device and never
moves. ``broker~shop-7`` belongs to a site and moves among its devices.
"""

from edge.model import Workload
from edge.names import parts_of

EVERYWHERE = "*"
"""The value of ``every`` for one replica on each device."""
SITE = "site"
"""The value of ``every`` for one replica at each site."""


def mark(workload: Workload) -> str:
    """Return the separator in a workload's slot names: ``.``, ``@`` or ``~``."""
    if not workload.every:
        return "."
    return "~" if workload.every == SITE else "@"


def told(workload: Workload) -> str:
    """Describe how many replicas a workload has, for messages."""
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
    """Return whether each replica is bound to one device, like a DaemonSet's."""
    return mark(workload) == "@"


def is_alike(workload: Workload, slot: str) -> bool:
    """Return whether a slot is of the kind that the workload has."""
    return parts_of(slot)[1] == mark(workload)


def is_of(workload: Workload, slot: str) -> bool:
    """Return whether a slot belongs to the workload, within its replica limit."""
    name, separator, suffix = parts_of(slot)
    if name != workload.name or separator != mark(workload):
        return False
    return separator != "." or int(suffix) <= most(workload)


def most(workload: Workload) -> int:
    """Return the highest number of numbered replicas that a workload may have."""
    return workload.scale.max if workload.scale else workload.replicas


def is_extra(workload: Workload, slot: str) -> bool:
    """Return whether a slot is above the minimum, and so subject to autoscaling."""
    if workload.scale is None or not is_of(workload, slot):
        return False
    return mark(workload) == "." and int(parts_of(slot)[2]) > workload.replicas


def is_at(slot: str, site: str) -> bool:
    """Return whether a slot may run at a site; a per-site slot only at its own."""
    _, separator, suffix = parts_of(slot)
    return separator != "~" or suffix == site
