"""Predicts and describes how each workload fails over at its sites.

It covers where replicas go if one device fails while all others are online, how many devices must
be connected, and how many quorum members a lease needs. The code that ranks standby devices is
shared with the devices. The other rules mirror `node.failover.takeover_order` and
`node.lease.protocol` without importing them; tests keep them consistent.
"""

from collections.abc import Iterator, Mapping

import msgspec
from msgspec.structs import replace

from edge import placement
from edge.ctl.failover.voters import quorum_size
from edge.documents import Deployment
from edge.model import Workload
from edge.names import NodeName, Slot, deployment_of, replica_of, workload_of
from edge.placement import Ask, Held, Load, NodeView, colocation, slot_kinds, volumes
from edge.placement.takeover_order import sort_failover_candidates
from edge.text_utils import join_truncated


class PredictedTakeover(msgspec.Struct, frozen=True, kw_only=True):
    """The standby device that a replica would fail over to.

    If there is none, ``standby`` is "" and ``reasons`` says why each device is unsuitable.
    """

    slot: Slot
    standby: NodeName
    reasons: Mapping[NodeName, str]


class SiteSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """One site after the deploy: its approved devices and the replicas on them."""

    name: str
    nodes: tuple[NodeView, ...]
    running: Mapping[Slot, Held]
    ids: Mapping[NodeName, str]
    voters: tuple[str, ...]
    colocated: frozenset[str] = frozenset()
    """Deployments whose workloads are co-located on one device."""

    def colocated_replica_ids(self, slot: Slot) -> tuple[Slot, ...]:
        """Return the sorted IDs of a replica and of all replicas that must share its device."""
        if deployment_of(slot) not in self.colocated:
            return (slot,)
        siblings = (e for e in self.running if deployment_of(e) == deployment_of(slot))
        group = colocation.colocation_group_key(slot)
        return tuple(sorted(e for e in siblings if colocation.colocation_group_key(e) == group))


def predict_takeovers(site: SiteSnapshot, lost: NodeName) -> tuple[PredictedTakeover, ...]:
    """Return the device that each replica fails over to if the device ``lost`` goes down.

    Replicas are assigned one by one, as on the devices, so no two get the same port.
    """
    holders = {slot: member.node for slot, member in site.running.items()}
    loads: dict[NodeName, Load] = {}
    for slot, held in site.running.items():
        loads.setdefault(held.node, Load()).add(slot, held.workload)
    takeovers: list[PredictedTakeover] = []
    for slot, held in sorted(site.running.items()):
        if held.node != lost or held.workload.failover == "none" or "@" in slot:
            continue
        slots = site.colocated_replica_ids(slot)
        if slot != slots[0]:
            continue  # it moves with the first slot of its group
        takeover = _predict_takeover(site, slots, loads, holders)
        for member in slots:
            takeovers.append(replace(takeover, slot=member))
            if takeover.standby:
                holders[member] = takeover.standby
                load = loads.setdefault(takeover.standby, Load())
                load.add(member, site.running[member].workload)
    return tuple(takeovers)


def _predict_takeover(
    site: SiteSnapshot,
    slots: tuple[Slot, ...],
    loads: Mapping[NodeName, Load],
    holders: Mapping[Slot, NodeName],
) -> PredictedTakeover:
    """Return the first device that can take over a group of co-located replicas."""
    slot, held = slots[0], site.running[slots[0]]
    asks = [Ask(deployment=deployment_of(s), workload=site.running[s].workload) for s in slots]
    ask = replace(asks[0], beside=tuple(asks[1:]))
    reasons: dict[NodeName, str] = {}
    eligible: list[str] = []
    for node in site.nodes:
        if node.name == held.node:
            continue
        if why := placement.reason(ask, node, loads.get(node.name, Load())):
            reasons[node.name] = why
        else:
            eligible.append(node.name)
    standby = next(iter(sort_failover_candidates(slot, eligible, holders, site.ids)), "")
    return PredictedTakeover(slot=slot, standby=NodeName(standby), reasons=reasons)


TWO_DEVICE_SITE_SIZE = 2
NO_FAILOVER_MESSAGE = "cannot fail over"
MAX_SIMULATED_FAILURES = 50  # per site; simulating 1,000 devices would take minutes
MAX_SITES_SHOWN = 3  # a thousand similar sites need not print a thousand lines


class FailoverInput(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the fleet after a deploy, as needed to predict failover."""

    deployment: Deployment
    nodes: tuple[NodeView, ...]
    places: Mapping[Slot, NodeName]
    """Replica ID → the device that the replica will be scheduled on."""
    others: Mapping[Slot, Held] = {}
    """The replicas of other deployments."""
    ids: Mapping[NodeName, str] = {}
    """Device name → device ID. Standby devices are ranked by a hash of their ID."""
    voters: Mapping[str, tuple[str, ...]] = {}
    """Site → names of its quorum members (voters), including those that this deploy adds."""
    colocated: frozenset[str] = frozenset()
    """Deployments whose workloads are co-located on one device."""


def describe_failover(inputs: FailoverInput) -> tuple[str, ...]:
    """Return lines that describe how each scheduled workload fails over if a device goes down."""
    sites = _sites(inputs)
    return tuple(
        f"{workload.name}: {text}"
        for workload in inputs.deployment.workloads
        for text in _describe_workload(inputs, workload, sites)
    )


def sites_with_strict_failover(inputs: FailoverInput) -> frozenset[str]:
    """Return the sites that will run an at-most-once (``strict``) replica and need a quorum."""
    strict = [w for w in inputs.deployment.workloads if w.failover == "strict"]
    if not strict:
        return frozenset()
    name, sites = inputs.deployment.name, _sites(inputs)
    return frozenset(s.name for s in sites if any(_slots(s, name, w.name) for w in strict))


def min_devices_for_failover(site_size: int) -> int:
    """Return how many devices of a site must be connected for failover to happen.

    Exactly half is enough, after an extra delay. A smaller group assumes that it is itself cut off.
    """
    return (site_size + 1) // 2


def _describe_workload(
    inputs: FailoverInput, workload: Workload, sites: tuple[SiteSnapshot, ...]
) -> Iterator[str]:
    name = inputs.deployment.name
    placed = [(site, own) for site in sites if (own := _slots(site, name, workload.name))]
    if placed and slot_kinds.is_per_device(workload):
        yield "runs on every matching device, so it does not fail over"
    elif placed and (services := _volume_sharers(inputs.deployment, workload)):
        yield f"runs where {join_truncated(services)} runs, because they share a volume"
    elif placed and workload.failover == "none":
        yield "no failover; if its device goes down, the replica waits for it to return"
    else:
        for site, slots in placed[:MAX_SITES_SHOWN]:
            at = f"at {site.name}, " if len(placed) > 1 else ""
            yield at + _on_site(site, slots, workload)
        if len(placed) > MAX_SITES_SHOWN:
            yield f"failover is not shown for {len(placed) - MAX_SITES_SHOWN} more sites"


def _volume_sharers(deployment: Deployment, job: Workload) -> list[str]:
    services = volumes.services_sharing_volume(deployment.workloads, job)
    return [] if deployment.together else [service.name for service in services]


def _on_site(site: SiteSnapshot, slots: tuple[Slot, ...], workload: Workload) -> str:
    if workload.failover == "strict":
        return _describe_strict(site, slots)
    moves = _describe_moves(site, slots)
    if moves.startswith(NO_FAILOVER_MESSAGE):
        return moves
    return f"{moves}; {_describe_split_brain(len(site.nodes), workload.name)}"


def _describe_strict(site: SiteSnapshot, slots: tuple[Slot, ...]) -> str:
    """Describe at-most-once (``strict``) failover, which needs a lease from the site's quorum."""
    voters, count, need = site.voters, len(site.voters), quorum_size(len(site.voters))
    if not count:
        return f"does not run: {site.name} has no voters (quorum); see `edgectl site voters`"
    moves = _describe_moves(site, slots)
    if count == 1:
        return f"stops if {voters[0]}, the only quorum voter, goes down; otherwise {moves}"
    if count == TWO_DEVICE_SITE_SIZE:
        return (
            f"stops without failover if {voters[0]} or {voters[1]} goes down, as it"
            f" needs both voters for a quorum; add a third voter (a witness) at {site.name}"
        )
    half = min_devices_for_failover(len(site.nodes))
    needs_half = half > need and not moves.startswith(NO_FAILOVER_MESSAGE)
    also = f"; failover needs {half} of {len(site.nodes)} devices connected"
    quorum = f"{need} of {count} voters ({join_truncated(voters)})"
    return f"{moves}; never runs twice, and needs {quorum}{also if needs_half else ''}"


def _describe_split_brain(site_size: int, workload: str) -> str:
    """Describe the split-brain risk of a workload with ``failover = "available"``."""
    if site_size == TWO_DEVICE_SITE_SIZE:
        return (
            "warning: with only two devices, a network split looks like a failure,"
            f" so both may run {workload} until the split ends"
        )
    quorum = f"{min_devices_for_failover(site_size)} of {site_size} devices"
    return f"needs {quorum} connected, and may run twice during a network split"


def _describe_moves(site: SiteSnapshot, slots: tuple[Slot, ...]) -> str:
    """Describe where the replicas would fail over to, or why they cannot."""
    if len(site.nodes) == 1:
        return f"{NO_FAILOVER_MESSAGE}: its site has only one device"
    holders = sorted({site.running[slot].node for slot in slots})
    simulated = holders[:MAX_SIMULATED_FAILURES]
    by_slot = {each.slot: each for name in simulated for each in predict_takeovers(site, name)}
    takeovers = [by_slot[slot] for slot in slots if slot in by_slot]
    moved = [each for each in takeovers if each.standby]
    stuck = [each for each in takeovers if not each.standby]
    if not moved:
        return f"{NO_FAILOVER_MESSAGE}: {_why(stuck[0].reasons)}"
    targets = join_truncated(f"{replica_of(each.slot)} → {each.standby}" for each in moved)
    moves = f"fails over if a device goes down ({targets})"
    if len(slots) == 1:
        moves = f"fails over to {moved[0].standby} if {holders[0]} goes down"
    if len(holders) > MAX_SIMULATED_FAILURES:
        moves = f"{moves}, checked for {MAX_SIMULATED_FAILURES} of {len(holders)} devices"
    if not stuck:
        return moves
    replicas = join_truncated(replica_of(each.slot) for each in stuck)
    return f"{moves}; {replicas} {NO_FAILOVER_MESSAGE}: {_why(stuck[0].reasons)}"


def _sites(inputs: FailoverInput) -> tuple[SiteSnapshot, ...]:
    """Return a snapshot of each site, with only the approved devices, which form its quorum."""
    running: dict[Slot, Held] = dict(inputs.others)
    workloads = {replica.name: replica for replica in inputs.deployment.workloads}
    for slot, name in inputs.places.items():
        running[slot] = Held(node=name, workload=workloads[workload_of(slot)])
    nodes: dict[str, list[NodeView]] = {}
    for node in inputs.nodes:
        nodes.setdefault(node.site, []).extend([node] if node.ready else [])
    site_of = {node.name: node.site for node in inputs.nodes}
    held: dict[str, dict[Slot, Held]] = {}
    for slot, replica in sorted(running.items()):
        held.setdefault(site_of.get(replica.node, ""), {})[slot] = replica
    return tuple(
        SiteSnapshot(
            name=site,
            nodes=tuple(members),
            running=held.get(site, {}),
            ids=inputs.ids,
            voters=inputs.voters.get(site, ()),
            colocated=inputs.colocated,
        )
        for site, members in sorted(nodes.items())
    )


def _slots(site: SiteSnapshot, deployment: str, workload: str) -> tuple[Slot, ...]:
    own = (s for s in site.running if deployment_of(s) == deployment and workload_of(s) == workload)
    return tuple(sorted(own, key=lambda slot: (len(slot), slot)))


def _why(reasons: Mapping[NodeName, str]) -> str:
    """Format why devices cannot take over a replica, as ``reason (device, device); …``."""
    by_reason: dict[str, list[str]] = {}
    for name, why in sorted(reasons.items()):
        by_reason.setdefault(why, []).append(name)
    return "; ".join(f"{why} ({join_truncated(names)})" for why, names in by_reason.items())
