"""What the API says of rollouts and of a deployment's versions, as `edge.api` has it.

- A rollout stands as it was last decided; its units are as they are reported now.
- A deployment without limits, or without a version to go back to, goes everywhere at
  once: it is said how far it is all the same.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.api.deployments import ControlRow, Revision, RolloutRow, UnitRow, log_row
from edge.documents import Control, Deployment
from edge.model import ReplicaPlace
from edge.names import NodeName, Slot
from edge.rollout.shapes import Rollout, Wave
from hub.fleet.versions import Lineage
from hub.placement.assignments import SoFar
from hub.rollouts import units
from hub.rollouts.shapes import Memory, Phase, Stage, Unit
from hub.rollouts.under_way import Course
from hub.rollouts.units import Terms
from hub.store.state import FleetView, State

AT_ONCE = Rollout(strategy="all-at-once", waves=(Wave(share=10_000),))
"""What a deployment without limits amounts to."""


class View(Struct, frozen=True, kw_only=True):
    """Everything a rollout's row is made from, at one moment."""

    fleet: FleetView
    known: SoFar
    courses: Mapping[str, Course] = field(default_factory=dict)
    controls: Mapping[str, Control] = field(default_factory=dict)
    stranded: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By deployment, the devices that only the operator's word brings along."""


def view(state: State, now: float) -> View:
    """Return everything rows are made from, as of ``now``."""
    shown, ledger = state.view(now), state.ledger
    return View(
        fleet=shown,
        known=SoFar(
            fleet=ledger.fleet,
            standings=shown.standings,
            last=state.assignments,
            holdings=state.holdings,
        ),
        courses=state.courses,
        controls=ledger.controls,
        stranded={name: each.stranded for name, each in state.evidence.items()},
    )


def rollout(shown: View, name: str) -> RolloutRow | None:
    """Return how a deployment's rollout stands, None if there is none of that name."""
    newest = shown.fleet.ledger.deployments.get(name)
    if newest is None:
        return None
    course = shown.courses.get(name)
    if course is not None and course.fleet.version != newest.version:
        course = None
    found = _units(shown, newest, course)
    stage = course.stage if course else _at_once(newest, found)
    limits = newest.rollout or AT_ONCE
    return RolloutRow(
        name=name,
        version=newest.version,
        fallback=newest.fallback,
        strategy=limits.strategy if newest.rollout else "",
        phase=stage.memory.phase if newest.rollout else "idle",
        wave=stage.memory.wave + 1,
        waves=len(limits.waves),
        reason=stage.memory.reason,
        since=stage.memory.since,
        deadline=stage.deadline,
        unavailable=stage.unavailable,
        allowed=stage.allowed,
        control=_control(shown.controls.get(name)),
        stranded=shown.stranded.get(name, ()) if course else (),
        units=tuple(_unit(each, stage) for each in found),
    )


def revisions(lineage: Lineage, name: str) -> tuple[Revision, ...]:
    """Return the versions of a deployment that are kept, oldest first."""
    found = [each.document for each in lineage.revisions(name)]
    newest = max((each.version for each in found), default=0)
    return tuple(
        Revision(
            version=each.version,
            issued_at=each.issued_at,
            deleted=not isinstance(each, Deployment),
            is_newest=each.version == newest,
            workloads=len(each.workloads) if isinstance(each, Deployment) else 0,
        )
        for each in found
    )


def _units(shown: View, newest: Deployment, course: Course | None) -> tuple[Unit, ...]:
    """Return a deployment's units as they are reported now."""
    terms = Terms(newest=newest, rollout=newest.rollout or AT_ONCE)
    if course is not None:
        terms = course.terms
        places = {Slot(u.slot): NodeName(u.node) for u in course.fleet.units}
    else:
        places = _assigned(shown, newest.name)
    return units.fold(terms, units.scene(shown.known), places).fleet.units


def _assigned(shown: View, name: str) -> dict[Slot, NodeName]:
    return {
        Slot(place.slot): standing.name
        for standing in shown.fleet.standings.values()
        for place in _places(shown, standing.device)
        if place.deployment == name and not standing.is_revoked
    }


def _places(shown: View, device: str) -> tuple[ReplicaPlace, ...]:
    assignment = shown.fleet.assignments.get(device)
    return assignment.replicas if assignment else ()


def _at_once(newest: Deployment, found: Iterable[Unit]) -> Stage:
    """Return how far a deployment is that goes everywhere at once.

    With a way back, or nobody to run it, it is about to be decided.
    """
    here = [unit for unit in found if unit.online]
    bad = next((unit for unit in here if unit.bad), None)
    phase: Phase = "rolling"
    if here and not newest.fallback:
        is_done = all(unit.proved for unit in here)
        phase = "failed" if bad else "done" if is_done else "rolling"
    memory = Memory(
        since=newest.issued_at,
        progress_at=newest.issued_at,
        phase=phase,
        reason=f"{bad.slot} failed on {bad.node}: {bad.reason}" if bad else "",
    )
    unavailable = sum(not unit.healthy for unit in here)
    return Stage(memory=memory, versions={}, unavailable=unavailable, allowed=len(here))


def _control(word: Control | None) -> ControlRow | None:
    if word is None:
        return None
    return ControlRow(version=word.version, action=word.action, target=word.target)


def _unit(unit: Unit, stage: Stage) -> UnitRow:
    return UnitRow(
        slot=unit.slot,
        node=unit.node,
        site=unit.site,
        wave=unit.wave + 1,
        version=unit.has,
        wanted=stage.versions.get(unit.slot, unit.assigned),
        state=unit.state if unit.online else "unknown",
        healthy=unit.healthy and unit.online,
        proved=unit.proved,
        bad=unit.bad,
        online=unit.online,
        reason=unit.reason,
        log=log_row(unit.log),
    )
