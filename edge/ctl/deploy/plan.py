"""What a deploy would change, slot by slot, before anyone signs it.

- *new* has no place yet, *moved* leaves its device, *changed* gets a new container
  where it is, *unchanged* keeps its container, *removed* ends. Which containers are
  kept is the device's own rule (`edge.rollout.replacement`).
- What cannot be placed says why, for each device. A workload none of whose replicas
  can be placed is `hopeless`: it is refused before anything is signed.
"""

from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Literal

import msgspec

from edge import manifest, placement
from edge.ctl.deploy import difference, rollout_limits
from edge.ctl.deploy.difference import Part
from edge.documents import Deployment
from edge.model import Workload
from edge.names import NodeName, Slot, slot_order, workload_of
from edge.placement import Placement
from edge.rollout import replacement

NOTHING: Mapping[Slot, Workload] = MappingProxyType({})
Kind = Literal["new", "moved", "changed", "unchanged", "removed"]


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """One slot before and after; ``node`` is where it will be, "" when removed."""

    slot: Slot
    workload: str
    kind: Kind
    node: str
    before: str = ""
    wave: int = 0
    """Counted from 1; 0 where no rollout says when, and where nothing happens."""
    order: Literal["", "start-first", "stop-first"] = ""
    """How what runs on the device is replaced; "" where nothing is."""
    pull: int | None = None
    """Bytes to fetch for it, compressed; None where nobody knows."""


class Call(msgspec.Struct, frozen=True, kw_only=True):
    """Who may call a service, at these of its ports, or no longer may."""

    caller: str
    """``reports/daily``, or ``shop/*`` for all of a deployment."""
    service: str
    ports: tuple[str, ...]
    kind: Kind
    """New, unchanged or removed."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """Everything `edgectl plan` says."""

    name: str
    version: int
    """The number the deploy would sign; the one it has when nothing changes."""
    is_new_version: bool
    changes: tuple[Change, ...]
    unplaced: tuple[str, ...] = ()
    """Sentences, one for each slot or ``every`` workload without a place."""
    hopeless: tuple[str, ...] = ()
    """Workloads that would run nowhere."""
    weakenings: tuple[str, ...] = ()
    new_weakenings: tuple[str, ...] = ()
    """Those the version before did not have."""
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    """Sentences about data that a new container will not have."""
    secrets: tuple[str, ...] = ()
    """Sentences about secrets that stand in the way."""
    prospects: tuple[str, ...] = ()
    """Sentences about what happens to each workload when a device is lost."""
    voters: tuple[str, ...] = ()
    """Sentences about sites whose first voters are signed along."""
    calls: tuple[Call, ...] = ()
    """Who may call whom, and what changes about it."""
    call_notes: tuple[str, ...] = ()
    """Sentences about calls that will not go where one may expect."""
    parts: tuple[Part, ...] = ()
    """What the manifest says otherwise than what is signed now."""
    course: tuple[str, ...] = ()
    """Sentences about the waves it goes through."""
    losses: tuple[str, ...] = ()
    """Sentences about who is without service meanwhile, and for how long."""
    pulls: tuple[str, ...] = ()
    """Sentences about what has to be fetched."""
    shortages: tuple[str, ...] = ()
    """Sentences about devices that may have too little room for it."""


def make(
    before: Deployment | None,
    after: Deployment,
    placed: Placement,
    where: Mapping[Slot, NodeName],
    runs: Mapping[Slot, Workload] = NOTHING,
) -> Plan:
    """Return the plan; ``where`` is where the deployment's slots are now.

    ``runs`` is what slots run that are not at the version before: those that went back.
    """
    old = {each.name: each for each in before.workloads} if before else {}
    weak = _sentences(after.workloads, manifest.weakenings)
    said = {name: set(manifest.weakenings(each)) for name, each in old.items()}
    return Plan(
        name=after.name,
        version=after.version,
        is_new_version=before is None or before.version != after.version,
        changes=tuple(
            _changes(
                {slot: runs.get(slot, old.get(workload_of(slot))) for slot in where},
                after,
                placed,
                where,
            )
        ),
        unplaced=(
            *(placement.explain(each) for each in placed.unplaced),
            *(placement.explain(each) for each in placed.unmatched),
        ),
        hopeless=_hopeless(after, placed),
        weakenings=weak,
        new_weakenings=_sentences(after.workloads, lambda e: _new(e, said)),
        notes=_sentences(after.workloads, manifest.notes),
        parts=difference.between(before, after),
    )


def is_same(before: Deployment | None, after: Deployment) -> bool:
    """Return whether a new version would say what the one before says."""
    if before is None or not rollout_limits.is_alike(before.rollout, after.rollout):
        return False
    said, says = (
        (each.workloads, each.together, each.scope, each.set)
        for each in (before, after)
    )
    return said == says


def _changes(
    runs: Mapping[Slot, Workload | None],
    after: Deployment,
    placed: Placement,
    where: Mapping[Slot, NodeName],
) -> Iterable[Change]:
    new = {each.name: each for each in after.workloads}
    unplaced = {each.slot for each in placed.unplaced}
    for slot in sorted(placed.places.keys() | where.keys(), key=slot_order):
        workload = workload_of(slot)
        node, now = placed.places.get(slot, ""), where.get(slot, "")
        if not node and slot in unplaced:
            continue  # it is said why, where it matters
        yield Change(
            slot=slot,
            workload=workload,
            kind=_kind(node, now, is_same=_is_kept(runs.get(slot), new.get(workload))),
            node=node,
            before=now,
        )


def _is_kept(old: Workload | None, new: Workload | None) -> bool:
    """Return whether a device keeps the container that it has of a slot."""
    if old is None or new is None:
        return False
    return old is new or replacement.is_kept(old, new)


def _kind(node: str, now: str, *, is_same: bool) -> Kind:
    if not node:
        return "removed"
    if not now:
        return "new"
    if node != now:
        return "moved"
    return "unchanged" if is_same else "changed"


def _hopeless(after: Deployment, placed: Placement) -> tuple[str, ...]:
    running = {workload_of(slot) for slot in placed.places}
    running |= {workload_of(each.slot) for each in placed.unplaced if each.waits_for}
    return tuple(
        each.name
        for each in after.workloads
        if each.name not in running and (each.every or each.replicas)
    )


def _new(workload: Workload, said: Mapping[str, set[str]]) -> tuple[str, ...]:
    """Return what is weaker in a workload, and was not before."""
    known = said.get(workload.name, set())
    return tuple(each for each in manifest.weakenings(workload) if each not in known)


def _sentences(
    workloads: Iterable[Workload], say: Callable[[Workload], tuple[str, ...]]
) -> tuple[str, ...]:
    """Return what is to be said of workloads, each sentence once."""
    found: dict[str, list[str]] = {}
    for workload in workloads:
        for sentence in say(workload):
            found.setdefault(sentence, []).append(workload.name)
    return tuple(f"{', '.join(names)}: {each}" for each, names in found.items())
