"""The three kinds of replica ID (slot): numbered, per-device and per-site.

``web.2`` is one of N replicas in the fleet. ``reader@n1`` belongs to a device and never
moves. ``broker~shop-7`` belongs to a site and moves among its devices. Any further
replicas at that site are numbered from 2: ``broker~shop-7.2``.
"""

from edge.model import Workload
from edge.names import Slot, parts_of, site_and_number, site_slot

ONE_REPLICA_PER_DEVICE = "*"
"""The value of ``every`` for one replica on each device."""
ONE_REPLICA_PER_SITE = "site"
"""The value of ``every`` for one replica at each site."""


def replica_id_separator(workload: Workload) -> str:
    """Return the separator in a workload's replica IDs: ``.``, ``@`` or ``~``."""
    if not workload.every:
        return "."
    return "~" if workload.every == ONE_REPLICA_PER_SITE else "@"


def is_first_replica(slot: str) -> bool:
    """Return whether a replica ID has the number 1, either in the fleet or within its site.

    Examples are ``shop/web.1`` and ``shop/db~north``. A per-device replica is never the first.
    """
    _, separator, suffix = parts_of(slot)
    return site_and_number(slot)[1] == 1 if separator == "~" else (separator, suffix) == (".", "1")


def is_id_of(slot: str, workload: Workload) -> bool:
    """Return whether a replica ID belongs to a workload, by its name and its ``every``."""
    return parts_of(slot)[:2] == (workload.name, replica_id_separator(workload))


def describe_replicas(workload: Workload) -> str:
    """Describe how many replicas a workload has, for messages."""
    match replica_id_separator(workload):
        case "@":
            return "one for every device"
        case "~":
            return f"{workload.replicas or 'one'} for each site"
        case _ if workload.scale:
            return f"{workload.replicas} to {workload.scale.max} replicas"
        case _:
            return f"{workload.replicas} replicas"


def is_active(workload: Workload) -> bool:
    """Return whether a workload asks for any replicas."""
    return bool(workload.every or workload.replicas)


def is_per_device(workload: Workload) -> bool:
    """Return whether each replica is bound to one device, like a DaemonSet's."""
    return replica_id_separator(workload) == "@"


def matches_replica_id_format(workload: Workload, slot: str) -> bool:
    """Return whether a replica ID is of the workload's kind: numbered, per-device or per-site."""
    return parts_of(slot)[1] == replica_id_separator(workload)


def workload_has_replica(workload: Workload, slot: str) -> bool:
    """Return whether a replica ID belongs to the workload, within its replica limit."""
    name, separator, suffix = parts_of(slot)
    if name != workload.name or separator != replica_id_separator(workload):
        return False
    if separator == "~":
        return site_and_number(slot)[1] <= count_per_site(workload)
    return separator != "." or int(suffix) <= max_replicas(workload)


def count_per_site(workload: Workload) -> int:
    """Return how many replicas a per-site workload has at each site."""
    return workload.replicas or 1


def encode_count_per_site(count: int) -> int:
    """Return `Workload.replicas` for a count per site. One is 0, which older releases can read."""
    return count if count > 1 else 0


def site_slots(deployment: str, workload: Workload, site: str) -> list[Slot]:
    """Return the IDs of a per-site workload's replicas at one site."""
    numbers = range(1, count_per_site(workload) + 1)
    return [site_slot(deployment, workload.name, site, number) for number in numbers]


def max_replicas(workload: Workload) -> int:
    """Return the highest number of numbered replicas that a workload may have."""
    return workload.scale.max if workload.scale else workload.replicas


def is_autoscaled_replica(workload: Workload, slot: str) -> bool:
    """Return whether a replica was added by autoscaling, above the workload's minimum count."""
    if workload.scale is None or not workload_has_replica(workload, slot):
        return False
    return replica_id_separator(workload) == "." and int(parts_of(slot)[2]) > workload.replicas


def is_allowed_at_site(slot: str, site: str) -> bool:
    """Return whether a replica may run at a site; a per-site replica cannot leave its site."""
    return site_and_number(slot)[0] in {"", site}
