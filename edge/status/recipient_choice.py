"""Chooses a secret's recipients: devices that run its workload, and their standbys.

Only signed documents decide, never a device or the hub alone. A device's site and labels are those
that an operator signed, or until then those of its join token. ``fact.`` labels are ignored,
because a device reports them itself and could claim any. The hub's status (memory, ports,
placement) only chooses among devices that are already allowed.

A per-device workload goes to every matching device. A workload with ``replicas`` goes to the
devices that placement chooses, plus ``takers`` standbys in placement order, preferring devices that
already hold the secret. A per-site workload is the same, with that many standbys at each site.
The standbys of a replicated workload are at its own site, because its data is copied only there.
Offline devices are chosen only if replicas fit nowhere else, so that an offline bundle can start
them.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property
from itertools import islice

import msgspec
from msgspec.structs import replace

from edge import placement
from edge.documents import Deployment, schemas
from edge.model import Workload
from edge.names import FACT_PREFIX, NodeName, Slot, deployment_of, workload_of
from edge.placement import Held, NodeView, Placement, colocation, replica_counts, slot_kinds, spread
from edge.secrets import secret_values
from edge.status import replicated_data


class RecipientCandidates(msgspec.Struct, frozen=True, kw_only=True):
    """The devices that may hold secrets, and the device that each replica runs on now."""

    nodes: tuple[NodeView, ...]
    """Verified devices only, with the labels that operators signed."""
    current: Mapping[Slot, Held]


class _Schedule(msgspec.Struct, dict=True):
    """Where a deployment would run if all candidates had its secrets; computed at most once."""

    deployment: Deployment
    candidates: RecipientCandidates

    @cached_property
    def needed(self) -> dict[NodeName, set[str]]:
        """Return the values that each candidate needs to run all workloads."""
        secrets = secret_values.workloads_by_secret(self.deployment.name, self.deployment.workloads)
        return {
            e.name: {
                secret_values.value_on_device(name, per, e.site, e.name) for name, per in secrets
            }
            for e in self.candidates.nodes
        }

    @cached_property
    def nodes(self) -> tuple[NodeView, ...]:
        """Return the candidates as if they already held the secrets that they are about to get."""
        return tuple(
            replace(e, sealed=e.sealed | self.needed[e.name], labels=_signed_labels(e), ready=True)
            for e in self.candidates.nodes
        )

    @cached_property
    def required_schema(self) -> tuple[int, str]:
        return schemas.required_schema(self.deployment)

    @cached_property
    def online(self) -> Placement:
        return placement.assign([self.deployment], self.nodes, self.candidates.current)

    @cached_property
    def including_offline(self) -> Placement:
        if all(each.reporting for each in self.nodes):
            return self.online
        return placement.assign([self.deployment], _as_online(self.nodes), self.candidates.current)


def choose_recipients(
    deployment: Deployment, name: str, candidates: RecipientCandidates
) -> tuple[NodeName, ...]:
    """Return the sorted names of the devices that get a copy of a deployment's secret ``name``."""
    # The autoscaler cannot encrypt secrets later, so plan for the most replicas.
    deployment = replica_counts.with_max_replica_count(deployment)
    schedule = _Schedule(deployment, candidates)
    names: set[NodeName] = set()
    for workload in workloads_using_secret(deployment, name):
        if len(names) < len(candidates.nodes):
            names |= _workload_recipients(schedule, workload, name, names)
    return tuple(sorted(names))


def workloads_using_secret(deployment: Deployment, name: str) -> list[Workload]:
    return [each for each in deployment.workloads if name in each.all_secrets]


def _workload_recipients(
    schedule: _Schedule, workload: Workload, name: str, included: set[NodeName]
) -> set[NodeName]:
    """Return a workload's recipients; those that are already ``included`` may be left out."""
    deployment = schedule.deployment
    candidates = schedule.candidates
    group = colocation.colocated_workloads(deployment, workload)
    if slot_kinds.is_per_device(workload):
        return {
            n.name
            for n in candidates.nodes
            if not any(placement.eligible(w, site=n.site, labels=_signed_labels(n)) for w in group)
        }
    with_secrets = schedule.nodes
    online = _places(schedule.online, workload)
    is_same = schedule.including_offline is schedule.online
    everywhere = online if is_same else _places(schedule.including_offline, workload)
    places = set(online)
    if len(everywhere) > len(online):  # some replicas fit only on offline devices
        with_secrets = _as_online(with_secrets)
        places.update(everywhere)
    rest = [node for node in with_secrets if node.name not in places]
    if owner := replicated_data.replicating_workload(deployment, workload):
        sites = {node.site for node in with_secrets if node.name in places}
        allowed = [
            e for e in rest if not placement.eligible(workload, site=e.site, labels=e.labels)
        ]
        nearby = {node.name for node in allowed if node.site in sites}
        return places | _replication_standbys(schedule, owner, nearby, workload.takers)
    by_site: dict[str, list[NodeView]] = {}
    for node in rest:
        by_site.setdefault(node.site if workload.every else "", []).append(node)
    secret = f"{deployment.name}/{name}"
    per = workload.all_secrets.get(name, "")
    holders = {
        node.name
        for node in candidates.nodes
        if secret_values.value_on_device(secret, per, node.site, node.name) in node.sealed
    }
    chosen = set(places)
    for at_site in by_site.values():
        if any(node.name not in included for node in at_site):
            chosen |= _standbys(schedule, workload, at_site, holders)
    return chosen


def _as_online(nodes: Iterable[NodeView]) -> tuple[NodeView, ...]:
    return tuple(replace(each, reporting=True) for each in nodes)


def _standbys(
    schedule: _Schedule, workload: Workload, nodes: list[NodeView], holders: set[NodeName]
) -> set[NodeName]:
    known = [node for node in nodes if node.name in holders]
    chosen = _first_placed(schedule, workload, known, workload.takers)
    fresh = [node for node in nodes if node.name not in chosen]
    return chosen | _first_placed(schedule, workload, fresh, workload.takers - len(chosen))


def _replication_standbys(
    schedule: _Schedule, owner: Workload, nearby: set[NodeName], count: int
) -> set[NodeName]:
    """Return up to ``count`` standbys at each site for the unit that ``owner`` replicates.

    A standby needs all secrets of the unit, so the order is the same for each: devices that have a
    copy, then those that hold any of the secrets, then the others.
    """
    ranked: dict[tuple[str, bool, bool], list[NodeView]] = {}
    deployment = schedule.deployment
    for node, with_secrets in zip(schedule.candidates.nodes, schedule.nodes, strict=True):
        if node.name not in nearby:
            continue
        slots = (slot for each in node.data or () if each.role == "copy" for slot in each.slots)
        stored = {(deployment_of(slot), workload_of(slot)) for slot in slots}
        lacks_copy = (deployment.name, owner.name) not in stored
        rank = (node.site, lacks_copy, schedule.needed[node.name].isdisjoint(node.sealed))
        ranked.setdefault(rank, []).append(with_secrets)
    by_site: dict[str, set[NodeName]] = {}
    for (site, *_), equals in sorted(ranked.items()):
        chosen = by_site.setdefault(site, set())
        chosen |= _first_placed(schedule, owner, equals, count - len(chosen))
    return {name for chosen in by_site.values() for name in chosen}


def _places(placed: Placement, workload: Workload) -> list[NodeName]:
    """Return the devices that a workload is scheduled on, or waits for because of its data."""
    awaited = {each.slot: each.waits_for for each in placed.unplaced if each.waits_for}
    places = {**placed.places, **awaited}
    return [name for slot, name in places.items() if workload_of(slot) == workload.name]


def _first_placed(
    schedule: _Schedule, workload: Workload, nodes: list[NodeView], count: int
) -> set[NodeName]:
    """Return up to ``count`` standby devices for a workload, in the scheduler's preferred order.

    Ports and memory in use are ignored, because a standby is needed only later.
    """
    if count <= 0 or not nodes:
        return set()
    deployment = schedule.deployment
    if workload.every:  # called for each site, where running the whole scheduler is too slow
        ask = colocation.ask(deployment, workload, schedule.required_schema)
        return set(islice(spread.rank_idle_nodes(ask, (e for e in nodes if e.site)), count))
    chosen: set[NodeName] = set()
    group = colocation.colocated_workloads(deployment, workload)
    each_once = tuple(replace(each, replicas=1) for each in group)
    single = replace(deployment, workloads=each_once)
    # Data is ignored too: a replica would wait for the device that has its data.
    nodes = [replace(e, volumes=(), former_slots=(), data=()) for e in nodes]
    for _ in range(min(count, len(nodes))):
        rest = [node for node in nodes if node.name not in chosen]
        placed = placement.assign([single], rest, {})
        if not placed.places:
            break
        chosen |= set(placed.places.values())
    return chosen


def _signed_labels(node: NodeView) -> dict[str, str]:
    """Return the labels that operators gave a device."""
    return {key: value for key, value in node.labels.items() if not key.startswith(FACT_PREFIX)}
