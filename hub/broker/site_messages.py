"""What a device is given with its site's plan: everything the plan rests on.

- In the order of judging: vouchers, members, node documents, voters, deployments; the
  plan comes last.
- A report lists no neighbours' documents (`node.desired.inventory`). It lists a plan
  only while all that it rests on is on the disk: so whoever lists a plan that this hub
  signed holds the ``basis`` of that plan, and lacks what the newest one adds.
- The broker keeps the plan for each device, with what the device lacks. On a large site
  that is sent ahead, once, and kept nowhere: 250 devices would need 100 MB.
"""

import math
from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from edge import topics
from edge.documents import Plan
from edge.names import FleetName, deployment_of
from edge.trust import Ledger
from hub.broker import messages
from hub.fleet.devices import Standing
from hub.fleet.envelopes import COMMA, Kept, Shelf, fitting, told_of
from hub.fleet.retained import Wanted

LARGE = 60
"""Devices of a site, beyond which the broker keeps the plan alone."""
SPARE_MAX = 10
"""Documents that stay beside a plan although the device holds them. Each is a kilobyte
of the broker's memory, and of every new connection."""
Bases = Mapping[str, frozenset[str]]
"""Digest of a plan → digests of what it rests on."""


class Library(Struct, frozen=True, kw_only=True):
    """Where documents are, and what earlier plans rested on."""

    fleet: FleetName
    ledger: Ledger
    shelf: Shelf
    bases: Bases


def wanted(library: Library, standing: Standing, plan: Plan | None) -> Wanted:
    """Return what a device should find at its topic; nothing if no plan names it."""
    topic = topics.plan(library.fleet, standing.name)
    kept = library.shelf.get(f"plan/{standing.site}")
    is_named = plan and any(each.device == standing.device for each in plan.members)
    if plan is None or kept is None or not is_named:
        return Wanted(topic=topic, rank=messages.PLAN)
    held = messages.held_by(standing.heard.report if standing.heard else None)
    listed = held.get(plan.stream)
    known = library.bases.get(listed.digest, frozenset()) if listed else frozenset()
    is_listed = listed is not None and listed.digest == kept.digest
    about = () if is_listed and known else told_of(library.ledger, plan)
    lacking = standing.readable(_lacking(library, plan, about, known))
    found = tuple(messages.lacking(lacking, held))
    room = fitting(iter(found), len(kept.envelope) + COMMA, 1)
    is_kept = len(plan.members) <= LARGE and room == found
    return Wanted(
        topic=topic,
        documents=(*found, kept) if is_kept else (kept,),
        ahead=() if is_kept else found,
        spare=frozenset(each.digest for each in held.values()) | known,
        spare_max=SPARE_MAX if is_kept else math.inf,
        rank=messages.PLAN if _is_strict(library.ledger, plan) else messages.LATER,
    )


def _named(plan: Plan) -> Iterator[str]:
    """Yield each slot, and each service of other sites."""
    yield from (each.slot for each in plan.slots)
    for door in plan.doors:
        yield from door.services


def _is_strict(ledger: Ledger, plan: Plan) -> bool:
    """Return whether voters must know the plan before anything of it starts.

    Nothing else waits for it, and the device that judges it does nothing else.
    """
    names = {deployment_of(each.slot) for each in plan.slots}
    found = (ledger.deployments.get(name) for name in names)
    return any(
        workload.failover == "strict"
        for deployment in found
        if deployment is not None
        for workload in deployment.workloads
    )


def _lacking(
    library: Library, plan: Plan, about: Iterable[str], known: frozenset[str]
) -> Iterator[Kept]:
    """Yield what a device may lack; of what it lists, the report says more.

    ``about`` are the streams that say who is who; what is new there brings a new plan.
    """
    streams = (
        *about,
        plan.stream.replace("plan/", "voters/", 1),
        plan.stream.replace("plan/", "site/", 1),
        *dict.fromkeys(f"deployment/{deployment_of(each)}" for each in _named(plan)),
    )
    found = (library.shelf.get(stream) for stream in streams)
    new = (kept for kept in found if kept is not None and kept.digest not in known)
    return messages.with_ways_back(library.shelf, new)
