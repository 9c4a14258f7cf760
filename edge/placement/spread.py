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

NodeSortKey = tuple[int, int, int, int, NodeName]


def spread_replicas(
    ask: Ask,
    slots: Sequence[Slot],
    nodes: Mapping[NodeName, NodeView],
    loads: Mapping[NodeName, Load],
    occupied: Iterable[NodeName],
) -> dict[Slot, NodeName]:
    """Choose a device for as many replicas as fit, and reserve their resources in ``loads``.

    ``occupied`` lists the device of each replica that is already scheduled. Co-located replicas are
    reserved too, but not returned. Scheduling stops at the first replica that does not fit.
    """
    counts = Counter(occupied)
    sites: dict[SiteName, list[NodeSortKey]] = {}  # a heap of eligible devices per site

    def add_if_eligible(node: NodeView) -> None:
        if filters.reason(ask, node, loads[node.name]) is None:
            rank = _rank(ask, node, loads[node.name], counts[node.name])
            heapq.heappush(sites.setdefault(node.site, []), rank)

    for node in nodes.values():
        add_if_eligible(node)
    site_counts = Counter(nodes[name].site for name in counts.elements())
    queue = [(site_counts[site], ranks[0], site) for site, ranks in sites.items()]
    heapq.heapify(queue)
    places: dict[Slot, NodeName] = {}
    for slot in slots:
        if not queue:
            break
        site_count, (*_, name), site = heapq.heappop(queue)
        heapq.heappop(sites[site])
        places[slot] = name
        for member_slot, member in colocation.colocated_replicas(ask, slot):
            loads[name].add(member_slot, member.workload)
        if len(places) == len(slots):
            break
        counts[name] += 1
        add_if_eligible(nodes[name])
        if sites[site]:
            heapq.heappush(queue, (site_count + 1, sites[site][0], site))
    return places


def rank_idle_nodes(ask: Ask, nodes: Iterable[NodeView]) -> list[NodeName]:
    """Return the devices that could run a replica if they ran nothing else, the best first."""
    idle = Load()
    ranks = (_rank(ask, e, idle, 0) for e in nodes if filters.reason(ask, e, idle) is None)
    return [rank[-1] for rank in sorted(ranks)]


def _rank(ask: Ask, node: NodeView, load: Load, count: int) -> NodeSortKey:
    """Return a device's sort key; the smallest is the best."""
    wanted = (label for each in (ask, *ask.beside) for label in each.workload.prefer.items())
    preferred = sum(node.labels.get(key) == value for key, value in wanted)
    return count, load.replicas, -preferred, -free_memory(node, load), node.name
