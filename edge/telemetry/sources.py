"""The source of a series: which replica records it, and which devices may report it."""

from collections.abc import Set as AbstractSet

from edge import names
from edge.model import Workload
from edge.placement import slot_kinds


def replica_source(slot: str, workload: Workload, node: str) -> str:
    """Return the source of a replica's readings on the device ``node``.

    Replicas of one workload share a device's socket, so the ID is used only if there is just one.
    """
    if slot_kinds.max_replicas(workload) > 1:
        return names.node_slot(names.deployment_of(slot), workload.name, node)
    return slot


def split_source(source: str) -> tuple[str, str]:
    """Return a source's deployment and workload."""
    return names.deployment_of(source), names.workload_of(source)


def is_source(text: str) -> bool:
    match = names.SLOT.fullmatch(text)
    return match is not None and all(map(names.is_name, filter(None, match.groupdict().values())))


def may_report(
    source: str, node: str, node_sites: AbstractSet[str], owner_sites: AbstractSet[str]
) -> bool:
    """Return whether a device may report a source.

    The sets have the recent sites of the device, and of a numbered replica's owners. Any device
    of a site may have taken a replica over. The deployment need not exist: it may have been
    deleted since the reading, or be missing from a restored hub.
    """
    _, separator, suffix = names.parts_of(source)
    if separator == "@":
        return suffix == node
    if separator == "~":
        return names.site_and_number(source)[0] in node_sites
    return not owner_sites or not owner_sites.isdisjoint(node_sites)
