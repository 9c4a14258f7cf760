"""Builds each site's failover plan, which lets its devices fail over without the hub.

- A slot can fail over if it is not bound to a device and its ``failover`` is not
  ``none``. It appears once, in the plan of its owner's site, even during a hand-over.
  Slots that other devices call are listed too, so that they know the owner.
- Members are the approved devices that have reported at least once. The plan has what
  is needed to check their eligibility, and nothing volatile: no free disk space, and
  only the ports and host devices that some slot needs.
- A plan that equals the last signed one is not signed again.
- Every device gets a plan that lists all devices, so traffic grows with the square of
  the site's size. New plans are therefore rate-limited, more so for large sites and
  while devices are still processing the last one. A moved slot or a removed device is
  published at once.
- Whatever does not fit in one document is omitted and reported. While a device runs an
  earlier release, the plan has only as many devices as that release accepts, and no
  per-site slots.
"""

import math
from collections.abc import Iterable, Iterator, Mapping

import msgspec
from msgspec import Struct, field

from edge import documents, envelope
from edge.documents import Assignment, Plan, PlanSlot, SiteMember, schemas
from edge.documents.voices import NUMBER_MAX, Door
from edge.legible import counted, few
from edge.model import Facts, Port, ReplicaPlace, Workload
from edge.names import NodeName, Slot, deployment_of
from edge.placement import devices
from edge.services.policy import is_reached_from_afar
from hub.fleet.devices import Standing
from hub.placement import doors, moves
from hub.placement.doors import Meeting
from hub.placement.moves import Asked, Ground

SLOTS_MAX = 1024  # the limit of `edge.documents.Plan`
TOLD_EACH_SECOND = 10_000.0
"""Rate limit per site, summed over all copies of a plan: about 4 MB.

A site of 60 devices can get a new plan after 0.4 s, one of 250 after 6 s.
"""
SLOWEST = 4
"""Maximum multiple of the plan interval to wait while a device lacks the last plan."""
LOOK_EVERY = 1.0
"""Seconds between checks whether all devices have the last plan."""


class PlanInput(Struct, frozen=True, kw_only=True):
    """The input for site plans: device statuses and the new assignments."""

    fleet: str
    generation: int
    standings: Mapping[NodeName, Standing]
    ground: Ground
    assignments: Mapping[str, Assignment]
    """By device id."""
    term: int = 1
    """The leader hub's term; a new term alone does not cause a new plan."""
    outranked: frozenset[int] = frozenset()
    """Terms whose documents must be signed again."""
    sealed: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Device id → names of the secrets sealed to it."""
    versions: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """Device id → versions of its member and node document, the latter 0 for none."""
    last: Mapping[str, Plan] = field(default_factory=dict)
    """Site → the last plan signed for it."""
    floors: Mapping[str, int] = field(default_factory=dict)
    """``plan/<site>`` → a sequence number already used, if ``last`` was lost."""
    signed_at: Mapping[str, float] = field(default_factory=dict)
    """Site → when its last plan was signed; absent means long ago."""
    relay: Meeting | None = None
    """The address of the UDP relay between sites; None if it is off."""


class Succession(Struct, frozen=True, kw_only=True):
    """The site plans to sign, and what did not fit in them."""

    plans: tuple[Plan, ...] = ()
    problems: tuple[tuple[str, str], ...] = ()
    """(site, message) for each new plan that had to omit something."""
    signed_at: Mapping[str, float] = field(default_factory=dict)
    """Site → the current time, for each new plan."""
    wake_at: float | None = None
    """When to check again, because a plan was postponed."""


class Links(Struct, frozen=True, kw_only=True):
    """The network part of a site plan: device numbers and gateways."""

    numbers: Mapping[str, int] = field(default_factory=dict)
    """By device id."""
    doors: tuple[Door, ...] = ()


class _Movable(Struct, frozen=True, kw_only=True):
    """A slot in a site plan, with its workload."""

    slot: PlanSlot
    workload: Workload


class _Needs(Struct, frozen=True, kw_only=True):
    """The secrets, host devices and ports that any of a site's slots needs."""

    secrets: frozenset[str]
    devices: frozenset[str]
    ports: frozenset[tuple[int, str]]


def plan(inputs: PlanInput, now: float = 0.0) -> Succession:
    """Return the site plans that must be signed; empty if nothing changed."""
    plans: list[Plan] = []
    problems: list[tuple[str, str]] = []
    postponed: list[float] = []
    movable = _movable(inputs)
    devices = (each.device for each in inputs.standings.values())
    numbers = allocate_numbers(devices, inputs.last)
    sites = _sites(inputs.standings)
    site_gateways = doors.between(
        _gateway_input(inputs, sites, numbers), inputs.ground.deployments
    )
    for site, members in sorted(sites.items()):
        network = Links(numbers=numbers, doors=site_gateways.get(site, ()))
        slots, unsupported = _supported_slots(movable.get(site, []), members)
        new_plan, problem = _fit_plan(inputs, site, members, slots, network)
        problem = "; ".join(filter(None, (problem, unsupported)))
        last = inputs.last.get(site)
        if last and last.term not in inputs.outranked and _is_unchanged(last, new_plan):
            continue
        wake_at = _postponed_until(
            last, members, inputs.signed_at.get(site, -math.inf), now
        )
        if wake_at > now and not _is_urgent(last, new_plan):
            postponed.append(wake_at)
            continue
        plans.append(new_plan)
        problems += [(site, problem)] if problem else []
    return Succession(
        plans=tuple(plans),
        problems=tuple(problems),
        signed_at={each.site: now for each in plans},
        wake_at=min(postponed, default=None),
    )


def rest(members: int) -> float:
    """Return the minimum seconds between two plans of a site with this many devices."""
    return members**2 / TOLD_EACH_SECOND


def allocate_numbers(
    devices: Iterable[str], last: Mapping[str, Plan]
) -> dict[str, int]:
    """Give each device a unique number, from which its containers' addresses derive.

    ``last`` are the plans of all sites: a device keeps its number while a plan names
    it. When all numbers are taken, a new device gets 0, which means none.
    """
    ordered = sorted(devices)
    owners: dict[int, str] = {}
    for _, plan in sorted(last.items()):
        for member in plan.members:
            if member.number:
                owners.setdefault(member.number, member.device)
    existing = {device: number for number, device in owners.items()}
    used = {existing[device] for device in ordered if device in existing}
    free = (number for number in range(1, NUMBER_MAX + 1) if number not in used)
    return {
        device: existing[device] if device in existing else next(free, 0)
        for device in ordered
    }


def _sites(statuses: Mapping[NodeName, Standing]) -> dict[str, list[Standing]]:
    sites: dict[str, list[Standing]] = {}
    for _, status in sorted(statuses.items()):
        is_member = status.is_approved and not status.is_revoked
        if is_member and status.heard is not None:
            sites.setdefault(status.site, []).append(status)
    return sites


def _gateway_input(
    inputs: PlanInput, sites: Mapping[str, list[Standing]], numbers: Mapping[str, int]
) -> doors.Sites:
    """Return the devices and workloads of each site."""
    places = (
        (status.site, (place.deployment, place.workload))
        for status in inputs.standings.values()
        for place in _places(inputs, status)
    )
    running = doors.running(places)
    return doors.Sites(
        members=sites,
        running=running,
        numbers=numbers,
        last=inputs.last,
        relay=inputs.relay,
    )


def _movable(inputs: PlanInput) -> dict[str, list[_Movable]]:
    """Return each site's slots in order; the highest term decides the owner."""
    holders: dict[str, tuple[int, NodeName, ReplicaPlace]] = {}
    for name, status in inputs.standings.items():
        for place in _places(inputs, status):
            best = holders.get(place.slot)
            if best is None or (place.term, name) > best[:2]:
                holders[place.slot] = (place.term, name, place)
    sites: dict[str, list[_Movable]] = {}
    for slot, (_, name, place) in sorted(holders.items()):
        spec = _spec_for(inputs, place)
        if spec is None:
            continue
        if not (moves.can_move(spec[1], slot) or is_reached_from_afar(spec[1])):
            continue
        holder = inputs.standings[name]
        entry = PlanSlot(
            slot=slot,
            node=name,
            device=holder.device,
            version=place.version,
            term=place.term,
        )
        sites.setdefault(holder.site, []).append(_Movable(slot=entry, workload=spec[1]))
    return sites


def _places(inputs: PlanInput, status: Standing) -> tuple[ReplicaPlace, ...]:
    assignment = inputs.assignments.get(status.device)
    return () if status.is_revoked or assignment is None else assignment.replicas


def _spec_for(inputs: PlanInput, place: ReplicaPlace) -> Asked | None:
    """Return a place's deployment and workload, at its own revision if known."""
    before = inputs.ground.before.get(place.deployment)
    if before is not None and before.version == place.version:
        return moves.workload_of({before.name: before}, Slot(place.slot))
    return inputs.ground.asked(Slot(place.slot))


def _supported_slots(
    movable: list[_Movable], members: Iterable[Standing]
) -> tuple[list[_Movable], str]:
    """Return the slots that all devices' releases support, and any problem."""
    since = schemas.SINCE[schemas.SITE_SLOTS]
    old = [each.name for each in members if each.schema < since]
    supported = [each for each in movable if not old or "~" not in each.slot.slot]
    if len(supported) == len(movable):
        return movable, ""
    omitted = few(each.slot.slot for each in movable if each not in supported)
    return supported, f"{omitted} cannot fail over: upgrade edge-node on {few(old)}"


def _fit_plan(
    inputs: PlanInput,
    site: str,
    members: list[Standing],
    movable: Iterable[_Movable],
    network: Links,
) -> tuple[Plan, str]:
    """Return a site's plan, cut to fit one document, and what was omitted."""
    listed, slots = _listed_members(members), sorted(movable, key=_is_droppable)
    included = slots[:SLOTS_MAX]
    is_supported = all(
        each.schema >= schemas.SINCE[schemas.NUMBERED] for each in members
    )
    is_needed = any(is_reached_from_afar(each.workload) for each in slots)
    if not is_supported or not (is_needed or network.doors):
        network = Links()
    new_plan = _build_plan(inputs, site, listed, included, network)
    while included and len(documents.encode(new_plan)) > envelope.PAYLOAD_MAX:
        included = included[: len(included) // 2]
        new_plan = _build_plan(inputs, site, listed, included, network)
    omitted = len(members) - len(listed), len(slots) - len(included)
    if not any(omitted):
        return new_plan, ""
    counts = f"{counted(omitted[0], 'device')} and {counted(omitted[1], 'slot')}"
    return new_plan, f"{counts} do not fit in its failover plan"


def _listed_members(members: list[Standing]) -> list[Standing]:
    """Return the members that fit in a plan, preferring those with old releases."""
    limit = schemas.plan_members(each.schema for each in members)
    listed = sorted(members, key=lambda each: (each.schema, each.name))[:limit]
    return sorted(listed, key=lambda each: each.name)


def _is_droppable(movable: _Movable) -> bool:
    """Sort ``strict`` slots first, because an unlisted one gets no lease."""
    return movable.workload.failover != "strict"


def _build_plan(
    inputs: PlanInput,
    site: str,
    members: Iterable[Standing],
    movable: list[_Movable],
    network: Links,
) -> Plan:
    needs = _needs(movable)
    last = inputs.last.get(site)
    floor = inputs.floors.get(f"plan/{site}", 0)
    return Plan(
        fleet=inputs.fleet,
        site=site,
        generation=inputs.generation,
        term=inputs.term,
        seq=max(last.seq if last else 0, floor) + 1,
        members=tuple(
            _member(inputs, each, needs, network.numbers) for each in members
        ),
        slots=tuple(sorted((each.slot for each in movable), key=lambda it: it.slot)),
        doors=network.doors,
    )


def _is_unchanged(last: Plan, new_plan: Plan) -> bool:
    return msgspec.structs.replace(new_plan, term=last.term, seq=last.seq) == last


def _postponed_until(
    last: Plan | None, members: list[Standing], signed_at: float, now: float
) -> float:
    """Return when to check a site again, or ``now`` if its plan may be signed."""
    interval = rest(len(members))
    if last is None or not 0 <= now - signed_at < SLOWEST * interval:
        return now  # or the clock was set
    if now < signed_at + interval:
        return signed_at + interval
    listed = {each.device for each in last.members}
    online = (each for each in members if each.is_reporting and each.device in listed)
    if all(_holds(each, last) for each in online):
        return now
    return min(now + LOOK_EVERY, signed_at + SLOWEST * interval)


def _holds(status: Standing, last: Plan) -> bool:
    held = status.heard.report.held if status.heard else ()
    return any(each.stream == last.stream and each.version >= last.seq for each in held)


def _is_urgent(last: Plan | None, new_plan: Plan) -> bool:
    """Return whether the last plan lists an owner or a member that has changed."""
    if last is None:
        return True
    members = {each.device for each in new_plan.members}
    holders = {each.slot: (each.device, each.term) for each in new_plan.slots}
    return any(each.device not in members for each in last.members) or any(
        holders.get(each.slot) != (each.device, each.term) for each in last.slots
    )


def _needs(movable: Iterable[_Movable]) -> _Needs:
    workloads = {
        (deployment_of(each.slot.slot), each.workload.name): each.workload
        for each in movable
    }
    return _Needs(
        secrets=frozenset(
            f"{owner}/{name}"
            for (owner, _), each in workloads.items()
            for name in each.secrets
        ),
        devices=frozenset(d for each in workloads.values() for d in each.devices),
        ports=frozenset(
            (port.host, port.protocol)
            for each in workloads.values()
            for port in each.ports
        ),
    )


def _member(
    inputs: PlanInput, status: Standing, needs: _Needs, numbers: Mapping[str, int]
) -> SiteMember:
    fixed = tuple(_fixed(inputs, status))
    sealed = inputs.sealed.get(status.device, frozenset())
    versions = inputs.versions.get(status.device, (1, 0))
    latest = status.heard
    return SiteMember(
        name=status.name,
        device=status.device,
        address=latest.report.address if latest else "",
        facts=_facts(latest.facts if latest else None, fixed, needs),
        reserved=sum(each.reserved for each in fixed),
        sealed=tuple(sorted(needs.secrets & sealed)),
        member_version=versions[0],
        node_version=versions[1],
        number=numbers.get(status.device, 0),
    )


def _fixed(inputs: PlanInput, status: Standing) -> Iterator[Workload]:
    """Yield the workloads on a device that never fail over, once per replica."""
    for place in _places(inputs, status):
        spec = _spec_for(inputs, place)
        if spec is not None and not moves.can_move(spec[1], place.slot):
            yield spec[1]


def _facts(
    facts: Facts | None, fixed: Iterable[Workload], needs: _Needs
) -> Facts | None:
    """Return a device's facts, without those that are volatile or not needed."""
    if facts is None:
        return None
    used = [*facts.ports, *(port for each in fixed for port in each.ports)]
    return Facts(
        architecture=facts.architecture,
        # Zero excludes workloads that need this limit; all releases read it that way.
        memory=0 if "memory" in facts.unlimited else facts.memory,
        cpus=0 if "cpu" in facts.unlimited else facts.cpus,
        model=facts.model,
        devices=devices.given(needs.devices, facts.devices, facts.device_marks),
        ports=_ports(p for p in used if (p.host, p.protocol) in needs.ports),
    )


def _ports(ports: Iterable[Port]) -> tuple[Port, ...]:
    """Return the distinct host ports in order; container ports do not matter."""
    bare = {(port.host, port.protocol, port.address): port for port in ports}
    return tuple(
        Port(host=host, container=host, protocol=protocol, address=address)
        for host, protocol, address in sorted(bare)
    )
