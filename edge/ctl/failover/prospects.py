"""Predicts and describes how each workload fails over at its sites.

It covers where replicas go if one device fails while all others are online, how many
devices must be connected, and what a voter majority is. The takeover order is shared
with the devices. The other rules mirror `node.failover.takeover_order` and
`node.lease.lease` without importing them; tests keep them in step.
"""

from collections.abc import Iterator, Mapping

import msgspec

from edge import placement
from edge.ctl.failover.voters import majority
from edge.documents import Deployment
from edge.legible import few
from edge.model import Workload
from edge.names import NodeName, Slot, deployment_of, replica_of, workload_of
from edge.placement import Ask, Held, Load, NodeView, slot_kinds, together, volumes
from edge.placement.takeover_order import sort_candidates


class Way(msgspec.Struct, frozen=True, kw_only=True):
    """The device that would take over a slot; if none, "" and each device's reason."""

    slot: Slot
    taker: NodeName
    reasons: Mapping[NodeName, str]


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """One site after the deploy: its approved devices and the replicas on them."""

    name: str
    nodes: tuple[NodeView, ...]
    running: Mapping[Slot, Held]
    ids: Mapping[NodeName, str]
    voters: tuple[str, ...]
    joined: frozenset[str] = frozenset()
    """Deployments whose workloads are co-located on one device."""

    def beside(self, slot: Slot) -> tuple[Slot, ...]:
        """Return the slots that are co-located with ``slot``, including it, sorted."""
        if deployment_of(slot) not in self.joined:
            return (slot,)
        siblings = (e for e in self.running if deployment_of(e) == deployment_of(slot))
        group = together.place(slot)
        return tuple(sorted(each for each in siblings if together.place(each) == group))


def ways(site: Site, lost: NodeName) -> tuple[Way, ...]:
    """Return where each movable slot goes if the device ``lost`` fails.

    Slots are assigned one by one, as on the devices, so no two get the same port.
    """
    holders = {slot: member.node for slot, member in site.running.items()}
    loads: dict[NodeName, Load] = {}
    for slot, held in site.running.items():
        loads.setdefault(held.node, Load()).add(slot, held.workload)
    takeovers: list[Way] = []
    for slot, held in sorted(site.running.items()):
        if held.node != lost or held.workload.failover == "none" or "@" in slot:
            continue
        slots = site.beside(slot)
        if slot != slots[0]:
            continue  # it moves with the first slot of its group
        takeover = _predict_takeover(site, slots, loads, holders)
        for member in slots:
            takeovers.append(msgspec.structs.replace(takeover, slot=member))
            if takeover.taker:
                holders[member] = takeover.taker
                load = loads.setdefault(takeover.taker, Load())
                load.add(member, site.running[member].workload)
    return tuple(takeovers)


def _predict_takeover(
    site: Site,
    slots: tuple[Slot, ...],
    loads: Mapping[NodeName, Load],
    holders: Mapping[Slot, NodeName],
) -> Way:
    """Return the first eligible device for a group of co-located slots."""
    slot, held = slots[0], site.running[slots[0]]
    first, *others = (
        Ask(deployment=deployment_of(each), workload=site.running[each].workload)
        for each in slots
    )
    ask = msgspec.structs.replace(first, beside=tuple(others))
    reasons: dict[NodeName, str] = {}
    eligible: list[str] = []
    for node in site.nodes:
        if node.name == held.node:
            continue
        why = placement.reason(ask, node, loads.get(node.name, Load()))
        if why:
            reasons[node.name] = why
        else:
            eligible.append(node.name)
    order = sort_candidates(slot, eligible, holders, site.ids)
    return Way(slot=slot, taker=NodeName(order[0] if order else ""), reasons=reasons)


PAIR = 2
NOWHERE = "cannot fail over"
LOST_MAX = 50  # per site; simulating 1,000 devices would take minutes
SITES_MAX = 3  # a thousand similar sites need not print a thousand lines


class Outlook(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the fleet after a deploy, as needed to predict failover."""

    deployment: Deployment
    nodes: tuple[NodeView, ...]
    places: Mapping[Slot, NodeName]
    """The planned device of each of the deployment's slots."""
    others: Mapping[Slot, Held] = {}
    """The replicas of other deployments."""
    ids: Mapping[NodeName, str] = {}
    """Device name → id, for rendezvous hashing."""
    voters: Mapping[str, tuple[str, ...]] = {}
    """Site → names of its voters, including those about to be signed."""
    joined: frozenset[str] = frozenset()
    """Deployments whose workloads are co-located on one device."""


def sentences(outlook: Outlook) -> tuple[str, ...]:
    """Describe the failover of each placed workload, sorted by name."""
    sites = _sites(outlook)
    return tuple(
        f"{workload.name}: {text}"
        for workload in outlook.deployment.workloads
        for text in _describe_workload(outlook, workload, sites)
    )


def strict_sites(outlook: Outlook) -> frozenset[str]:
    """Return the sites that will have a ``strict`` replica, and so need voters."""
    strict = [w for w in outlook.deployment.workloads if w.failover == "strict"]
    if not strict:
        return frozenset()
    return frozenset(
        site.name
        for site in _sites(outlook)
        if any(_slots(site, outlook.deployment.name, each.name) for each in strict)
    )


def least(site_size: int) -> int:
    """Return how many devices of a site must be connected for failover to happen.

    Half is enough, after an extra delay; with fewer, a device is probably isolated.
    """
    return (site_size + 1) // 2


def _describe_workload(
    outlook: Outlook, workload: Workload, sites: tuple[Site, ...]
) -> Iterator[str]:
    name = outlook.deployment.name
    placed = [
        (site, own) for site in sites if (own := _slots(site, name, workload.name))
    ]
    if placed and slot_kinds.is_bound(workload):
        yield "runs on every matching device, so it does not fail over"
    elif placed and (services := _volume_sharers(outlook.deployment, workload)):
        yield f"runs where {few(services)} runs, because they share a volume"
    elif placed and workload.failover == "none":
        yield "no failover; if its device goes down, it waits for that device"
    else:
        for site, slots in placed[:SITES_MAX]:
            at = f"at {site.name}, " if len(placed) > 1 else ""
            yield at + _on_site(site, slots, workload)
        if len(placed) > SITES_MAX:
            yield f"likewise at {len(placed) - SITES_MAX} more sites"


def _volume_sharers(deployment: Deployment, job: Workload) -> list[str]:
    services = volumes.followed_services(deployment.workloads, job)
    return [] if deployment.together else [service.name for service in services]


def _on_site(site: Site, slots: tuple[Slot, ...], workload: Workload) -> str:
    if workload.failover == "strict":
        return _describe_strict(site, slots)
    moves = _describe_moves(site, slots)
    if moves.startswith(NOWHERE):
        return moves
    return f"{moves}; {_describe_split_brain(len(site.nodes), workload.name)}"


def _describe_strict(site: Site, slots: tuple[Slot, ...]) -> str:
    """Describe ``strict`` failover, which needs a lease from the site's voters."""
    voters, count, need = site.voters, len(site.voters), majority(len(site.voters))
    if not count:
        return f"does not run: {site.name} has no voters; see `edgectl site voters`"
    if count == 1:
        return (
            f"stops if {voters[0]}, the only voter, goes down;"
            f" otherwise {_describe_moves(site, slots)}"
        )
    if count == PAIR:
        return (
            f"stops without failover if {voters[0]} or {voters[1]} goes down, as it"
            f" needs both voters; add a third voter (a witness) at {site.name}"
        )
    half = least(len(site.nodes))
    moves = _describe_moves(site, slots)
    needs_half = half > need and not moves.startswith(NOWHERE)
    also = f"; failover needs {half} of {len(site.nodes)} devices connected"
    return (
        f"{moves}; never runs twice, and needs {need} of {count} voters"
        f" ({few(voters)}){also if needs_half else ''}"
    )


def _describe_split_brain(site_size: int, workload: str) -> str:
    """Describe what a network split means for ``available`` failover."""
    if site_size == PAIR:
        return (
            "warning: with only two devices, a network split looks like a failure,"
            f" so both may run {workload} until the split ends"
        )
    return (
        f"needs {least(site_size)} of {site_size} devices connected, and may run twice"
        " during a network split"
    )


def _describe_moves(site: Site, slots: tuple[Slot, ...]) -> str:
    """Describe where the replicas would fail over to, or why they cannot."""
    if len(site.nodes) == 1:
        return f"{NOWHERE}: its site has only one device"
    holders = sorted({site.running[slot].node for slot in slots})
    by_slot = {e.slot: e for name in holders[:LOST_MAX] for e in ways(site, name)}
    takeovers = [by_slot[slot] for slot in slots if slot in by_slot]
    moved = [each for each in takeovers if each.taker]
    stuck = [each for each in takeovers if not each.taker]
    if not moved:
        return f"{NOWHERE}: {_why(stuck[0].reasons)}"
    targets = few(f"{replica_of(each.slot)} → {each.taker}" for each in moved)
    moves = f"fails over if a device goes down ({targets})"
    if len(slots) == 1:
        moves = f"fails over to {moved[0].taker} if {holders[0]} goes down"
    if len(holders) > LOST_MAX:
        moves = f"{moves}, checked for {LOST_MAX} of {len(holders)} devices"
    if not stuck:
        return moves
    replicas = few(replica_of(each.slot) for each in stuck)
    return f"{moves}; {replicas} {NOWHERE}: {_why(stuck[0].reasons)}"


def _sites(outlook: Outlook) -> tuple[Site, ...]:
    """Return the sites, each with its approved devices, which count in a split."""
    running: dict[Slot, Held] = dict(outlook.others)
    workloads = {replica.name: replica for replica in outlook.deployment.workloads}
    for slot, name in outlook.places.items():
        running[slot] = Held(node=name, workload=workloads[workload_of(slot)])
    nodes: dict[str, list[NodeView]] = {}
    for node in outlook.nodes:
        nodes.setdefault(node.site, []).extend([node] if node.ready else [])
    site_of = {node.name: node.site for node in outlook.nodes}
    held: dict[str, dict[Slot, Held]] = {}
    for slot, replica in sorted(running.items()):
        held.setdefault(site_of.get(replica.node, ""), {})[slot] = replica
    return tuple(
        Site(
            name=site,
            nodes=tuple(members),
            running=held.get(site, {}),
            ids=outlook.ids,
            voters=outlook.voters.get(site, ()),
            joined=outlook.joined,
        )
        for site, members in sorted(nodes.items())
    )


def _slots(site: Site, deployment: str, workload: str) -> tuple[Slot, ...]:
    return tuple(
        slot
        for slot in sorted(site.running, key=lambda slot: (len(slot), slot))
        if deployment_of(slot) == deployment and workload_of(slot) == workload
    )


def _why(reasons: Mapping[NodeName, str]) -> str:
    """Format the reasons, each followed by the devices that it applies to."""
    by_reason: dict[str, list[str]] = {}
    for name, why in sorted(reasons.items()):
        by_reason.setdefault(why, []).append(name)
    return "; ".join(f"{why} ({few(names)})" for why, names in by_reason.items())
