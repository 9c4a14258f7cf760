"""Ways between sites whose workloads call each other.

- There is one where a workload may call a service of another site that is open to the
  fleet (`reach = "fleet"` in its manifest).
- At each end one device has it, the *door*: the one that had it, while it reports, or
  else the first by name. The others of its site go through it.
- Both meet at a port of the relay, on the hub's machine, which stays theirs.
- An operator says how devices reach that, and which ports it has (`hub.settings`).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product

from msgspec import Struct

from edge.documents import Deployment, Plan, schemas
from edge.documents.voices import DOORS_MAX, Door
from edge.services import policy
from edge.settings import PORT_MAX
from hub.fleet.devices import Standing

PORTS_MAX = 1000
"""Of the relay, UDP."""
Workload = tuple[str, str]
"""Its deployment and its name."""


class Meeting(Struct, frozen=True, kw_only=True):
    """Where devices of two sites meet."""

    host: str = ""
    """How they reach the hub's machine, "" for as they reach the hub."""
    port: int = 8500
    """The first of those that it uses."""


class Sites(Struct, frozen=True, kw_only=True):
    """Who is where."""

    members: Mapping[str, Sequence[Standing]]
    """Devices of each site, by name."""
    running: Mapping[str, frozenset[Workload]]
    """What has a replica at each site."""
    numbers: Mapping[str, int]
    """Device → what tells its containers' addresses from those of others."""
    last: Mapping[str, Plan]
    relay: Meeting | None
    """None where sites have no way to each other."""


def between(
    sites: Sites, deployments: Mapping[str, Deployment]
) -> dict[str, tuple[Door, ...]]:
    """Return the doors of each site that has any."""
    opened = policy.open_to_fleet(deployments)
    if not opened or sites.relay is None:
        return {}
    found: dict[str, list[Door]] = {}
    first = sites.relay.port
    every = range(first, min(first + PORTS_MAX, PORT_MAX + 1))
    ports = {k: v for k, v in _ports(sites.last).items() if v in every}
    free = sorted(set(every) - set(ports.values()), reverse=True)
    calls = _calls(sites, deployments, opened)
    for one, other in sorted({(min(pair), max(pair)) for pair in calls}):
        is_full = any(len(found.get(e, ())) >= DOORS_MAX for e in (one, other))
        if is_full or not (free or (one, other) in ports):
            continue
        near, far = _door(sites, one, other), _door(sites, other, one)
        if near is None or far is None:
            continue
        port = ports.get((one, other)) or free.pop()
        there, here = calls.get((one, other), ()), calls.get((other, one), ())
        made = _made(sites, (one, near), (other, far), port, (there, here))
        for site, door in zip((one, other), made, strict=True):
            found.setdefault(site, []).append(door)
    return {site: tuple(doors) for site, doors in found.items()}


def _made(
    sites: Sites,
    here: tuple[str, Standing],
    there: tuple[str, Standing],
    port: int,
    services: tuple[tuple[str, ...], tuple[str, ...]],
) -> Iterator[Door]:
    """Yield both ends of a way."""
    for own, far, (called, welcome) in (
        (here, there, services),
        (there, here, services[::-1]),
    ):
        yield Door(
            site=far[0],
            by=own[1].device,
            device=far[1].device,
            number=sites.numbers[far[1].device],
            relay=sites.relay.host if sites.relay else "",
            port=port,
            services=called,
            welcome=welcome,
        )


def _calls(
    sites: Sites, deployments: Mapping[str, Deployment], opened: frozenset[Workload]
) -> dict[tuple[str, str], tuple[str, ...]]:
    """Return what one site may call at another, where that is anything.

    Sites that run the same are asked about once: 500 of them are 250,000 pairs.
    """
    alike: dict[frozenset[Workload], list[str]] = {}
    for site in sites.members:
        alike.setdefault(sites.running.get(site, frozenset()), []).append(site)
    serving = [names for runs, names in alike.items() if runs & opened]
    return {
        (at, there): services
        for near, far in product(alike.values(), serving)
        if (services := _called(sites, deployments, opened, near[0], far[0]))
        for at, there in product(near, far)
        if at != there
    }


def _called(
    sites: Sites,
    deployments: Mapping[str, Deployment],
    opened: frozenset[Workload],
    at: str,
    there: str,
) -> tuple[str, ...]:
    """Return the services at ``there`` that workloads ``at`` a site may call."""
    answering = opened & sites.running.get(there, frozenset())
    if not answering:
        return ()
    reached = (
        each.service
        for caller in sites.running.get(at, ())
        for each in policy.reached(deployments, *caller)
        if caller != (each.service.deployment, each.service.workload)  # it is there
    )
    names = {e.name for e in reached if (e.deployment, e.workload) in answering}
    return tuple(sorted(names))


def _door(sites: Sites, at: str, there: str) -> Standing | None:
    """Return the device of a site that has the way to another one, None without any."""
    last = sites.last.get(at)
    before = {each.site: each.by for each in last.doors} if last else {}
    able = [each for each in sites.members[at] if _is_able(each, sites.numbers)]
    kept = (each for each in able if each.device == before.get(there))
    return next(kept, able[0] if able else None)


def _is_able(standing: Standing, numbers: Mapping[str, int]) -> bool:
    """Return whether a device can have a way: it has to reach the relay itself."""
    is_new = standing.schema >= schemas.SINCE[schemas.NUMBERED]
    is_near = standing.heard is not None and not standing.heard.report.passed_on
    has_number = bool(numbers.get(standing.device))
    return is_new and is_near and has_number and standing.is_reporting


def _ports(last: Mapping[str, Plan]) -> dict[tuple[str, str], int]:
    """Return the port of each two sites that have one."""
    return {
        (min(site, door.site), max(site, door.site)): door.port
        for site, plan in last.items()
        for door in plan.doors
    }


def running(
    places: Iterable[tuple[str, Workload]],
) -> dict[str, frozenset[Workload]]:
    """Return what has a replica at each site, by pairs of a site and a workload."""
    found: dict[str, set[Workload]] = {}
    for site, workload in places:
        found.setdefault(site, set()).add(workload)
    return {site: frozenset(each) for site, each in found.items()}
