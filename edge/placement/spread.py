"""Spreads a workload's new replicas over sites and devices (anti-affinity).

Devices are ranked by, in this order: fewest of its replicas at the site, fewest on the
device, fewest replicas of any workload, most preferred labels, most free memory, and
name. Each site has a heap of devices, and the sites form another heap, because a
placement changes only one device and one site. Placing n replicas on m devices takes
O(m + n log m).
"""

import heapq
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from edge.names import NodeName, SiteName, Slot
from edge.placement import colocation, filters
from edge.placement.filters import Ask
from edge.placement.views import Load, NodeView, free_memory

NodeRank = tuple[int, int, int, int, NodeName]


def spread_replicas(
    ask: Ask,
    slots: Sequence[Slot],
    nodes: Mapping[NodeName, NodeView],
    loads: Mapping[NodeName, Load],
    occupied: Iterable[NodeName],
) -> dict[Slot, NodeName]:
    """Choose a device for as many slots as fit, and add them to ``loads``.

    Co-located replicas are added to ``loads`` too, but are not part of the result.
    ``occupied`` names the device of each replica that is already placed. If a slot does
    not fit, neither do those after it.
    """
    counts = Counter(occupied)
    sites = _ranked(ask, nodes, loads, counts)
    queue = _queue(sites, Counter(nodes[name].site for name in counts.elements()))
    places: dict[Slot, NodeName] = {}
    for slot in slots:
        if not queue:
            break
        site_count, (*_, name), site = heapq.heappop(queue)
        heapq.heappop(sites[site])
        places[slot] = name
        for member_slot, member in colocation.colocated_slots(ask, slot):
            loads[name].add(member_slot, member.workload)
        counts[name] += 1
        if filters.reason(ask, nodes[name], loads[name]) is None:
            rank = _rank(ask, nodes[name], loads[name], counts[name])
            heapq.heappush(sites[site], rank)
        if sites[site]:
            heapq.heappush(queue, (site_count + 1, sites[site][0], site))
    return places


def _ranked(
    ask: Ask,
    nodes: Mapping[NodeName, NodeView],
    loads: Mapping[NodeName, Load],
    counts: Counter[NodeName],
) -> dict[SiteName, list[NodeRank]]:
    """Return a heap of the eligible devices of each site."""
    sites: dict[SiteName, list[NodeRank]] = {}
    for name, node in nodes.items():
        if filters.reason(ask, node, loads[name]) is None:
            rank = _rank(ask, node, loads[name], counts[name])
            sites.setdefault(node.site, []).append(rank)
    for ranks in sites.values():
        heapq.heapify(ranks)
    return sites


def _queue(
    sites: Mapping[SiteName, list[NodeRank]], counts: Counter[SiteName]
) -> list[tuple[int, NodeRank, SiteName]]:
    """Return the heap of sites, by replica count and then by their best device."""
    queue = [(counts[site], ranks[0], site) for site, ranks in sites.items()]
    heapq.heapify(queue)
    return queue


def _rank(ask: Ask, node: NodeView, load: Load, count: int) -> NodeRank:
    """Return a device's sort key; the smallest is the best."""
    preferred = sum(
        node.labels.get(key) == value
        for each in (ask, *ask.beside)
        for key, value in each.workload.prefer.items()
    )
    return count, load.replicas, -preferred, -free_memory(node, load), node.name
