"""Builds API responses for rollouts and deployment revisions.

- A rollout's phase is the last decided one; its units show the current reports.
- A deployment without rollout limits, or without a rollback revision, updates
  everywhere at once. Its progress is still reported.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.api.deployments import ControlRow, Revision, RolloutRow, UnitRow, sealed_log_row
from edge.documents import Control, Deployment
from edge.model import ReplicaPlace
from edge.names import NodeName, Slot
from edge.rollout.shapes import Rollout, Wave
from hub.fleet.revisions import RevisionHistory
from hub.placement.assignments import CurrentPlacement
from hub.rollouts import units
from hub.rollouts.manager import RolloutState
from hub.rollouts.models import Phase, RolloutMemory, RolloutStep, RolloutUnit
from hub.rollouts.units import RolloutSpec
from hub.store.state import FleetView, HubState

ALL_AT_ONCE = Rollout(strategy="all-at-once", waves=(Wave(share=10_000),))
"""The rollout that is equivalent to a deployment without limits."""


class RolloutSnapshot(Struct, frozen=True, kw_only=True):
    """The fleet and rollout state from which rollout rows are built."""

    fleet: FleetView
    placement: CurrentPlacement
    rollouts: Mapping[str, RolloutState] = field(default_factory=dict)
    controls: Mapping[str, Control] = field(default_factory=dict)
    stranded: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Deployment → devices that update only after an operator's signed order."""


def take_snapshot(state: HubState, now: float) -> RolloutSnapshot:
    """Return the snapshot as of ``now``."""
    snapshot, ledger = state.view(now), state.ledger
    return RolloutSnapshot(
        fleet=snapshot,
        placement=CurrentPlacement(
            fleet=ledger.fleet,
            statuses=snapshot.statuses,
            last=state.assignments,
            slot_owners=state.slot_owners,
        ),
        rollouts=state.rollout_states,
        controls=ledger.controls,
        stranded={name: each.stranded for name, each in state.evidence.items()},
    )


def rollout_row(snapshot: RolloutSnapshot, name: str) -> RolloutRow | None:
    """Return a deployment's rollout status, or None if it does not exist."""
    newest = snapshot.fleet.ledger.deployments.get(name)
    if newest is None:
        return None
    progress = snapshot.rollouts.get(name)
    if progress is not None and progress.scope.version != newest.version:
        progress = None
    members = _units(snapshot, newest, progress)
    stage = progress.step if progress else _all_at_once_stage(newest, members)
    limits = newest.rollout or ALL_AT_ONCE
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
        control=_control(snapshot.controls.get(name)),
        stranded=snapshot.stranded.get(name, ()) if progress else (),
        units=tuple(_unit(each, stage) for each in members),
    )


def revision_rows(lineage: RevisionHistory, name: str) -> tuple[Revision, ...]:
    """Return a deployment's stored revisions, oldest first."""
    members = [document.document for document in lineage.revisions(name)]
    newest = max((document.version for document in members), default=0)
    return tuple(
        Revision(
            version=document.version,
            issued_at=document.issued_at,
            deleted=not isinstance(document, Deployment),
            is_newest=document.version == newest,
            workloads=len(document.workloads) if isinstance(document, Deployment) else 0,
        )
        for document in members
    )


def _units(
    snapshot: RolloutSnapshot, newest: Deployment, progress: RolloutState | None
) -> tuple[RolloutUnit, ...]:
    """Return a deployment's rollout units as currently reported."""
    terms = RolloutSpec(newest=newest, rollout=newest.rollout or ALL_AT_ONCE)
    if progress is not None:
        terms = progress.spec
        places = {Slot(u.slot): NodeName(u.node) for u in progress.scope.units}
    else:
        places = _assigned(snapshot, newest.name)
    return units.build_units(terms, units.take_snapshot(snapshot.placement), places).scope.units


def _assigned(snapshot: RolloutSnapshot, name: str) -> dict[Slot, NodeName]:
    return {
        Slot(place.slot): standing.name
        for standing in snapshot.fleet.statuses.values()
        for place in _places(snapshot, standing.device)
        if place.deployment == name and not standing.is_revoked
    }


def _places(snapshot: RolloutSnapshot, device: str) -> tuple[ReplicaPlace, ...]:
    assignment = snapshot.fleet.assignments.get(device)
    return assignment.replicas if assignment else ()


def _all_at_once_stage(newest: Deployment, members: Iterable[RolloutUnit]) -> RolloutStep:
    """Return the progress of a deployment that updates everywhere at once.

    With a rollback revision, or with no unit online, it counts as still rolling.
    """
    online = [unit for unit in members if unit.online]
    bad = next((unit for unit in online if unit.bad), None)
    phase: Phase = "rolling"
    if online and not newest.fallback:
        is_done = all(unit.proved for unit in online)
        phase = "failed" if bad else "done" if is_done else "rolling"
    memory = RolloutMemory(
        since=newest.issued_at,
        progress_at=newest.issued_at,
        phase=phase,
        reason=f"{bad.slot} failed on {bad.node}: {bad.reason}" if bad else "",
    )
    unavailable = sum(not unit.healthy for unit in online)
    return RolloutStep(memory=memory, versions={}, unavailable=unavailable, allowed=len(online))


def _control(order: Control | None) -> ControlRow | None:
    if order is None:
        return None
    return ControlRow(version=order.version, action=order.action, target=order.target)


def _unit(unit: RolloutUnit, stage: RolloutStep) -> UnitRow:
    return UnitRow(
        slot=unit.slot,
        node=unit.node,
        site=unit.site,
        wave=unit.wave + 1,
        version=unit.running,
        wanted=stage.versions.get(unit.slot, unit.assigned),
        state=unit.state if unit.online else "unknown",
        healthy=unit.healthy and unit.online,
        proved=unit.proved,
        bad=unit.bad,
        online=unit.online,
        reason=unit.reason,
        log=sealed_log_row(unit.log),
    )
