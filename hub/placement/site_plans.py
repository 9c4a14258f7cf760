"""One plan a site: what its survivors need to take over for each other.

- A slot moves when it belongs to no device and its ``failover`` is not ``none``; it
  is in the plan of the site its holder is at, once, whoever else still has it during
  a hand-over. So is one that serves others, for them to know whose word on it counts.
- Members are those that may run something and reported at least once. What is said
  of them is what a taker's eligibility is judged by, and nothing that flutters: free
  disk is left out, of ports and devices only those stay that some slot asks for.
- What equals the last signed plan is not signed again.
- Each device of a site gets its plan, and each plan names all of them: what is sent
  grows with their square. So a new one rests, the longer the larger the site is, and
  longer while devices still read the last one. That a slot moved or a device is gone is
  told at once.
- What does not fit into one document is left out, and said. While a device of the site
  runs an earlier release, a plan has only as many devices as that reads, and no slots
  of sites.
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

SLOTS_MAX = 1024  # `edge.documents.Plan` carries no more
TOLD_EACH_SECOND = 10_000.0
"""Devices that the plans of a site name each second, all copies counted: about 4 MB. A
site of 60 has a new plan after 0.4 s, one of 250 after 6 s."""
SLOWEST = 4
"""Times as long rests a plan at most, while some device does not have the last one."""
LOOK_EVERY = 1.0
"""Seconds between looks whether all have it."""


class PlanInput(Struct, frozen=True, kw_only=True):
    """What plans are made from: the fleet, and who is assigned what from now on."""

    fleet: str
    generation: int
    standings: Mapping[NodeName, Standing]
    ground: Ground
    assignments: Mapping[str, Assignment]
    """By device id."""
    term: int = 1
    """Of the hub that leads; another one is no reason for another plan."""
    outranked: frozenset[int] = frozenset()
    """Terms whose documents are signed again."""
    sealed: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Device id → names of the secrets sealed to it."""
    versions: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """Device id → versions of its member and node document, the latter 0 for none."""
    last: Mapping[str, Plan] = field(default_factory=dict)
    """Site → the last plan signed for it."""
    floors: Mapping[str, int] = field(default_factory=dict)
    """``plan/<site>`` → a sequence number that was used, where ``last`` is lost."""
    signed_at: Mapping[str, float] = field(default_factory=dict)
    """Site → when its last plan was signed; absent is long ago."""
    relay: Meeting | None = None
    """Where devices of two sites meet, None for nowhere."""


class Succession(Struct, frozen=True, kw_only=True):
    """Plans to sign, with their sequence numbers, and what did not fit into them."""

    plans: tuple[Plan, ...] = ()
    problems: tuple[tuple[str, str], ...] = ()
    """Site and sentence, for those that are signed."""
    signed_at: Mapping[str, float] = field(default_factory=dict)
    """Site → now, for those that are signed."""
    wake_at: float | None = None
    """When to look again, because a plan rests."""


class Links(Struct, frozen=True, kw_only=True):
    """How containers of a site are reached, and reach others."""

    numbers: Mapping[str, int] = field(default_factory=dict)
    """By device."""
    doors: tuple[Door, ...] = ()


class _Movable(Struct, frozen=True, kw_only=True):
    """A slot of a site, with what runs in it."""

    slot: PlanSlot
    workload: Workload


class _Needs(Struct, frozen=True, kw_only=True):
    """What some slot of a site asks of a device: the rest matters to nobody."""

    secrets: frozenset[str]
    devices: frozenset[str]
    ports: frozenset[tuple[int, str]]


def plan(known: PlanInput, now: float = 0.0) -> Succession:
    """Return what must be signed anew; empty when nothing changed."""
    plans: list[Plan] = []
    problems: list[tuple[str, str]] = []
    resting: list[float] = []
    movable = _movable(known)
    devices = (each.device for each in known.standings.values())
    given = allocate_numbers(devices, known.last)
    sites = _sites(known.standings)
    ways = doors.between(_whereabouts(known, sites, given), known.ground.deployments)
    for site, members in sorted(sites.items()):
        links = Links(numbers=given, doors=ways.get(site, ()))
        slots, unread = _read_by_all(movable.get(site, []), members)
        made, problem = _fitted(known, site, members, slots, links)
        problem = "; ".join(filter(None, (problem, unread)))
        last = known.last.get(site)
        if last and last.term not in known.outranked and _is_signed(last, made):
            continue
        wake_at = _rests_until(last, members, known.signed_at.get(site, -math.inf), now)
        if wake_at > now and not _is_urgent(last, made):
            resting.append(wake_at)
            continue
        plans.append(made)
        problems += [(site, problem)] if problem else []
    return Succession(
        plans=tuple(plans),
        problems=tuple(problems),
        signed_at={each.site: now for each in plans},
        wake_at=min(resting, default=None),
    )


def rest(members: int) -> float:
    """Return the seconds between two plans of a site of so many devices."""
    return members**2 / TOLD_EACH_SECOND


def allocate_numbers(
    devices: Iterable[str], last: Mapping[str, Plan]
) -> dict[str, int]:
    """Give each device a unique number, from which its containers' addresses derive.

    ``last`` are the plans of all sites: a device keeps its number while a plan names
    it. When all numbers are taken, a new device gets 0, which means none.
    """
    wanted = sorted(devices)
    owners: dict[int, str] = {}
    for _, plan in sorted(last.items()):
        for member in plan.members:
            if member.number:
                owners.setdefault(member.number, member.device)
    held = {device: number for number, device in owners.items()}
    taken = {held[device] for device in wanted if device in held}
    free = (number for number in range(1, NUMBER_MAX + 1) if number not in taken)
    return {
        device: held[device] if device in held else next(free, 0) for device in wanted
    }


def _sites(standings: Mapping[NodeName, Standing]) -> dict[str, list[Standing]]:
    sites: dict[str, list[Standing]] = {}
    for _, standing in sorted(standings.items()):
        is_member = standing.is_approved and not standing.is_revoked
        if is_member and standing.heard is not None:
            sites.setdefault(standing.site, []).append(standing)
    return sites


def _whereabouts(
    known: PlanInput, sites: Mapping[str, list[Standing]], given: Mapping[str, int]
) -> doors.Sites:
    """Return who and what is at each site."""
    places = (
        (standing.site, (place.deployment, place.workload))
        for standing in known.standings.values()
        for place in _places(known, standing)
    )
    running = doors.running(places)
    return doors.Sites(
        members=sites,
        running=running,
        numbers=given,
        last=known.last,
        relay=known.relay,
    )


def _movable(known: PlanInput) -> dict[str, list[_Movable]]:
    """Return the slots of each site, in their order; the highest term holds one."""
    holders: dict[str, tuple[int, NodeName, ReplicaPlace]] = {}
    for name, standing in known.standings.items():
        for place in _places(known, standing):
            best = holders.get(place.slot)
            if best is None or (place.term, name) > best[:2]:
                holders[place.slot] = (place.term, name, place)
    sites: dict[str, list[_Movable]] = {}
    for slot, (_, name, place) in sorted(holders.items()):
        asked = _asked(known, place)
        if asked is None:
            continue
        if not (moves.can_move(asked[1], slot) or is_reached_from_afar(asked[1])):
            continue
        holder = known.standings[name]
        held = PlanSlot(
            slot=slot,
            node=name,
            device=holder.device,
            version=place.version,
            term=place.term,
        )
        sites.setdefault(holder.site, []).append(_Movable(slot=held, workload=asked[1]))
    return sites


def _places(known: PlanInput, standing: Standing) -> tuple[ReplicaPlace, ...]:
    assignment = known.assignments.get(standing.device)
    return () if standing.is_revoked or assignment is None else assignment.replicas


def _asked(known: PlanInput, place: ReplicaPlace) -> Asked | None:
    """Return what a place belongs to, in its own version where that is known."""
    before = known.ground.before.get(place.deployment)
    if before is not None and before.version == place.version:
        return moves.workload_of({before.name: before}, Slot(place.slot))
    return known.ground.asked(Slot(place.slot))


def _read_by_all(
    movable: list[_Movable], members: Iterable[Standing]
) -> tuple[list[_Movable], str]:
    """Return the slots that every device of a site can read of, and who cannot."""
    since = schemas.SINCE[schemas.SITE_SLOTS]
    old = [each.name for each in members if each.schema < since]
    kept = [each for each in movable if not old or "~" not in each.slot.slot]
    if len(kept) == len(movable):
        return movable, ""
    lost = few(each.slot.slot for each in movable if each not in kept)
    return kept, f"no neighbour takes {lost} over: upgrade edge-node of {few(old)}"


def _fitted(
    known: PlanInput,
    site: str,
    members: list[Standing],
    movable: Iterable[_Movable],
    links: Links,
) -> tuple[Plan, str]:
    """Return a site's plan as far as it fits into one document, and what did not."""
    kept, slots = _named(members), sorted(movable, key=_is_spared)
    left = slots[:SLOTS_MAX]
    is_read = all(each.schema >= schemas.SINCE[schemas.NUMBERED] for each in members)
    is_needed = any(is_reached_from_afar(each.workload) for each in slots)
    if not is_read or not (is_needed or links.doors):
        links = Links()
    made = _plan(known, site, kept, left, links)
    while left and len(documents.encode(made)) > envelope.PAYLOAD_MAX:
        left = left[: len(left) // 2]
        made = _plan(known, site, kept, left, links)
    lost = len(members) - len(kept), len(slots) - len(left)
    if not any(lost):
        return made, ""
    said = f"{counted(lost[0], 'device')} and {counted(lost[1], 'slot')}"
    return made, f"{said} are too many for its plan"


def _named(members: list[Standing]) -> list[Standing]:
    """Return those that a plan can name; who reads only a short one comes first."""
    most = schemas.plan_members(each.schema for each in members)
    kept = sorted(members, key=lambda each: (each.schema, each.name))[:most]
    return sorted(kept, key=lambda each: each.name)


def _is_spared(movable: _Movable) -> bool:
    """Order what is left out first last: unnamed, a ``strict`` slot gets no lease."""
    return movable.workload.failover != "strict"


def _plan(
    known: PlanInput,
    site: str,
    members: Iterable[Standing],
    movable: list[_Movable],
    links: Links,
) -> Plan:
    needs = _needs(movable)
    last = known.last.get(site)
    floor = known.floors.get(f"plan/{site}", 0)
    return Plan(
        fleet=known.fleet,
        site=site,
        generation=known.generation,
        term=known.term,
        seq=max(last.seq if last else 0, floor) + 1,
        members=tuple(_member(known, each, needs, links.numbers) for each in members),
        slots=tuple(sorted((each.slot for each in movable), key=lambda it: it.slot)),
        doors=links.doors,
    )


def _is_signed(last: Plan, made: Plan) -> bool:
    return msgspec.structs.replace(made, term=last.term, seq=last.seq) == last


def _rests_until(
    last: Plan | None, members: list[Standing], signed_at: float, now: float
) -> float:
    """Return when to look at a site again, ``now`` if its plan may be signed."""
    rests_for = rest(len(members))
    if last is None or not 0 <= now - signed_at < SLOWEST * rests_for:
        return now  # or the clock was set
    if now < signed_at + rests_for:
        return signed_at + rests_for
    told = {each.device for each in last.members}
    reached = (each for each in members if each.is_reporting and each.device in told)
    if all(_holds(each, last) for each in reached):
        return now
    return min(now + LOOK_EVERY, signed_at + SLOWEST * rests_for)


def _holds(standing: Standing, last: Plan) -> bool:
    held = standing.heard.report.held if standing.heard else ()
    return any(each.stream == last.stream and each.version >= last.seq for each in held)


def _is_urgent(last: Plan | None, made: Plan) -> bool:
    """Return whether neighbours would go by something that is no longer so."""
    if last is None:
        return True
    members = {each.device for each in made.members}
    holders = {each.slot: (each.device, each.term) for each in made.slots}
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
    known: PlanInput, standing: Standing, needs: _Needs, given: Mapping[str, int]
) -> SiteMember:
    fixed = tuple(_fixed(known, standing))
    sealed = known.sealed.get(standing.device, frozenset())
    versions = known.versions.get(standing.device, (1, 0))
    heard = standing.heard
    return SiteMember(
        name=standing.name,
        device=standing.device,
        address=heard.report.address if heard else "",
        facts=_facts(heard.facts if heard else None, fixed, needs),
        reserved=sum(each.reserved for each in fixed),
        sealed=tuple(sorted(needs.secrets & sealed)),
        member_version=versions[0],
        node_version=versions[1],
        number=given.get(standing.device, 0),
    )


def _fixed(known: PlanInput, standing: Standing) -> Iterator[Workload]:
    """Yield what runs on a device and never moves, once for each replica."""
    for place in _places(known, standing):
        asked = _asked(known, place)
        if asked is not None and not moves.can_move(asked[1], place.slot):
            yield asked[1]


def _facts(
    facts: Facts | None, fixed: Iterable[Workload], needs: _Needs
) -> Facts | None:
    """Return what a device is, without what flutters or matters to no slot."""
    if facts is None:
        return None
    taken = [*facts.ports, *(port for each in fixed for port in each.ports)]
    return Facts(
        architecture=facts.architecture,
        # What needs a limit cannot go where none holds: every release reads it so.
        memory=0 if "memory" in facts.unlimited else facts.memory,
        cpus=0 if "cpu" in facts.unlimited else facts.cpus,
        model=facts.model,
        devices=devices.given(needs.devices, facts.devices, facts.device_marks),
        ports=_ports(p for p in taken if (p.host, p.protocol) in needs.ports),
    )


def _ports(taken: Iterable[Port]) -> tuple[Port, ...]:
    """Return each port once, in order; what is behind it inside does not matter."""
    bare = {(port.host, port.protocol, port.address): port for port in taken}
    return tuple(
        Port(host=host, container=host, protocol=protocol, address=address)
        for host, protocol, address in sorted(bare)
    )
