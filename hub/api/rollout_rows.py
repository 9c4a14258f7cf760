"""Builds API responses for rollouts and deployment revisions.

- A rollout's phase is the one that the hub last decided; the state of each replica comes from the
  latest device reports.
- A deployment without a revision to roll back to updates everywhere at once. Its progress is still
  reported.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct, structs

from edge.api.deployments import ControlRow, Revision, RolloutRow, UnitRow, sealed_log_row
from edge.documents import Deployment, schemas
from edge.model.conditions import UNVERIFIED_HARDWARE, UNVERIFIED_STOPPED
from edge.names import NodeName, Slot, workload_of
from edge.placement import data_moves
from edge.rollout.shapes import Rollout, Wave
from edge.status.rollout_status import ROLLED_BACK_PHASES, describe_closed_wait
from hub.api import closed_rows
from hub.api.switch_rows import switch_rows
from hub.fleet.revisions import RevisionHistory
from hub.placement.inputs import CurrentPlacement
from hub.rollouts import delays, units
from hub.rollouts.inputs import RolloutSpec
from hub.rollouts.manager import RolloutState
from hub.rollouts.models import Phase, RolloutProgress, RolloutReplica, RolloutStep
from hub.store.state import FleetView, HubState

ALL_AT_ONCE_ROLLOUT = Rollout(strategy="all-at-once", waves=(Wave(share=10_000),))
"""The settings assumed for a deployment that defines no rollout: update everything at once."""


class RolloutSnapshot(Struct, frozen=True, kw_only=True):
    """The fleet and rollout state from which the API's rollout responses are built."""

    fleet: FleetView
    placement: CurrentPlacement
    rollouts: Mapping[str, RolloutState]
    stranded: Mapping[str, tuple[str, ...]]
    """Deployment name → devices that cannot update until an operator signs a rollout command."""
    now: float = 0.0

    def find_rollout(self, newest: Deployment) -> RolloutState | None:
        """Return the rollout of a deployment's newest revision, or None if it has none."""
        rollout = self.rollouts.get(newest.name)
        return rollout if rollout and rollout.scope.version == newest.version else None


def take_rollout_snapshot(state: HubState, now: float) -> RolloutSnapshot:
    """Return a snapshot of the fleet and its rollouts as of ``now``."""
    view = state.view(now)
    return RolloutSnapshot(
        fleet=view,
        placement=CurrentPlacement(
            fleet=state.ledger.fleet,
            statuses=view.statuses,
            last=state.assignments,
            slot_owners=state.slot_owners,
        ),
        rollouts=state.rollout_states,
        stranded={name: each.stranded for name, each in state.evidence.items()},
        now=now,
    )


def build_rollout_status(snapshot: RolloutSnapshot, name: str) -> RolloutRow | None:
    """Return a deployment's rollout status, or None if it does not exist."""
    newest = snapshot.fleet.ledger.deployments.get(name)
    if newest is None:
        return None
    progress = snapshot.find_rollout(newest)
    row = _rollout_row(snapshot, newest, progress, _replica_progress(snapshot, newest, progress))
    if newest.rollout or not newest.grant:
        return row
    sites = {each.site for each in row.units}
    devices = (e for e in snapshot.fleet.statuses.values() if e.site in sites and not e.is_revoked)
    # UNTIL 0.8.0: a device of 0.6.0 reports the oldest schema, and so does one on trial from it.
    is_upgraded = bool(sites) and all(each.schema > schemas.OLDEST_SCHEMA for each in devices)
    return structs.replace(row, can_stage_releases=is_upgraded)


def decided_rollout_rows(snapshot: RolloutSnapshot) -> Iterator[RolloutRow]:
    """Yield the rollouts as the hub last decided them, and others that failed or must switch.

    Unlike `build_rollout_status`, this does not walk all devices for every deployment.
    """
    reports = (each.latest.report for each in snapshot.fleet.statuses.values() if each.latest)
    failed = {(each.deployment, each.version) for report in reports for each in report.failures}
    switches = snapshot.fleet.switches
    switching = {name for name, _ in (*switches.waits, *switches.listed)}
    for name, newest in sorted(snapshot.fleet.ledger.deployments.items()):
        if progress := snapshot.find_rollout(newest):
            row = _rollout_row(snapshot, newest, progress, progress.scope.units)
            if row.phase in ROLLED_BACK_PHASES:
                strays = (
                    UnitRow(slot="", node=e.node, version=row.version)
                    for e in progress.scope.strays
                )
                row = structs.replace(row, units=(*row.units, *strays))
            yield row
        elif name in switching or (newest.rollout and (name, newest.version) in failed):
            yield _rollout_row(snapshot, newest, None, _replica_progress(snapshot, newest, None))


def _rollout_row(
    snapshot: RolloutSnapshot,
    newest: Deployment,
    progress: RolloutState | None,
    replicas: tuple[RolloutReplica, ...],
) -> RolloutRow:
    name = newest.name
    step = progress.step if progress else _all_at_once_step(newest, replicas, snapshot)
    limits = newest.rollout or ALL_AT_ONCE_ROLLOUT
    control = None
    if order := snapshot.fleet.ledger.controls.get(name):
        control = ControlRow(version=order.version, action=order.action, target=order.target)
    row = RolloutRow(
        name=name,
        version=newest.version,
        fallback=newest.fallback,
        strategy=limits.strategy if newest.rollout else "",
        phase=step.memory.phase if newest.effective_rollout else "idle",
        wave=step.memory.wave + 1,
        waves=len(limits.waves),
        reason=step.memory.reason,
        since=step.memory.since,
        deadline=step.deadline,
        unavailable=step.unavailable,
        allowed=step.allowed,
        control=control,
        awaits_only_sites=step.memory.awaits_only_sites,
        began_healthy=step.memory.began_healthy,
        stranded=snapshot.stranded.get(name, ()) if progress else (),
        units=tuple(_replica_row(newest, each, step, snapshot.fleet) for each in replicas),
        switches=switch_rows(snapshot.fleet, name),
    )
    return structs.replace(row, reason=describe_closed_wait(row) or row.reason)


def list_deployment_revisions(history: RevisionHistory, name: str) -> tuple[Revision, ...]:
    """Return a deployment's stored revisions, oldest first."""
    documents = [document.document for document in history.revisions(name)]
    newest = max((document.version for document in documents), default=0)
    failures = sorted(each[1:] for each in history.site_failures if each[0] == name)
    return tuple(
        Revision(
            version=document.version,
            issued_at=document.issued_at,
            deleted=not isinstance(document, Deployment),
            is_newest=document.version == newest,
            is_rolled_back=(name, document.version) in history.rolled_back,
            failed_sites=tuple(site for number, site in failures if number == document.version),
            workloads=len(document.workloads) if isinstance(document, Deployment) else 0,
        )
        for document in documents
    )


def _replica_progress(
    snapshot: RolloutSnapshot, newest: Deployment, progress: RolloutState | None
) -> tuple[RolloutReplica, ...]:
    """Return the rollout progress of each of a deployment's replicas, as last reported."""
    stops = snapshot.fleet.ledger.stops.get(newest.name, {})
    holds = snapshot.fleet.ledger.holds.get(newest.name, {})
    rollout = newest.rollout or ALL_AT_ONCE_ROLLOUT
    spec = RolloutSpec(newest=newest, rollout=rollout, stops=stops, holds=holds)
    if progress is not None:
        spec = progress.spec
        places = {Slot(u.slot): NodeName(u.node) for u in progress.scope.units}
    else:
        places = _assigned(snapshot, newest.name)
    fleet = units.take_fleet_snapshot(snapshot.placement)
    return units.collect_rollout_replicas(spec, fleet, places).scope.units


def _assigned(snapshot: RolloutSnapshot, name: str) -> dict[Slot, NodeName]:
    fleet = snapshot.fleet
    return {
        Slot(place.slot): device.name
        for device in fleet.statuses.values()
        for place in device.assigned_replicas(fleet.assignments)
        if place.deployment == name
    }


def _passed_before_move(
    newest: Deployment, replicas: Iterable[RolloutReplica], snapshot: RolloutSnapshot
) -> set[str]:
    """Return the moved replicas whose bake time on the new device is not part of the deploy.

    The hub keeps no progress for a first revision. So either the last report of the previous device
    must show a pass, or the deploy's deadline must be over.
    """
    moved = {each.slot for each in replicas if each.has_moved and not each.proved}
    deadline = newest.issued_at + (newest.rollout or ALL_AT_ONCE_ROLLOUT).progress_deadline
    if not moved or snapshot.now > deadline:
        return moved
    reported = (each for device in snapshot.fleet.statuses.values() for each in device.replicas)
    return moved.intersection(e.slot for e in reported if e.proved and e.version == newest.version)


def _all_at_once_step(
    newest: Deployment, replicas: Iterable[RolloutReplica], snapshot: RolloutSnapshot
) -> RolloutStep:
    """Return the progress of a deployment that updates everywhere at once.

    It stays in progress if it has a revision to roll back to, or if no replica is online.
    """
    online = [unit for unit in replicas if unit.online and not unit.missing_need]
    bad = next((unit for unit in online if unit.bad), None)
    times = delays.WindowTimes(rollout=newest.rollout or ALL_AT_ONCE_ROLLOUT, now=snapshot.now)
    waiting = {
        unit.slot: delays.reported_delay(unit, times)
        for unit in online
        if unit.delay and unit.is_behind(newest.version)
    }
    phase: Phase = "rolling"
    if online and not newest.fallback:
        pending = {e.slot for e in online if not (e.proved or e.unverified == UNVERIFIED_STOPPED)}
        pending -= _passed_before_move(newest, online, snapshot)
        if bad or not pending:
            phase = "failed" if bad else "done"
        elif pending <= waiting.keys():
            phase = "waiting"
    memory = RolloutProgress(
        since=newest.issued_at,
        progress_at=newest.issued_at,
        phase=phase,
        reason=f"{bad.slot} failed on {bad.node}: {bad.reason}" if bad else "",
    )
    unhealthy = sum(not unit.healthy for unit in online)
    return RolloutStep(
        memory=memory, versions={}, delays=waiting, unavailable=unhealthy, allowed=len(online)
    )


def _may_fail_over(newest: Deployment, unit: RolloutReplica, fleet: FleetView) -> bool:
    """Return whether a neighbour has seen a replica's device fail, and may take the replica."""
    node = NodeName(unit.node)
    link = fleet.connectivity.get(node)
    if link is None or link.state != "dead" or link.closure or "@" in unit.slot:
        return False
    workload = newest.workloads_by_name.get(workload_of(unit.slot))
    if workload is None or workload.failover == "none":
        return False
    report = fleet.statuses[node].report
    return not data_moves.waits_for_device(newest, unit.slot, report.volumes if report else None)


def _replica_row(
    newest: Deployment, unit: RolloutReplica, step: RolloutStep, fleet: FleetView
) -> UnitRow:
    device = fleet.statuses.get(NodeName(unit.node))
    delay = step.delays.get(unit.slot) if unit.online else None
    is_online = unit.online or unit.awaits_site
    return UnitRow(
        slot=unit.slot,
        node=unit.node,
        site=unit.site,
        wave=unit.wave + 1,
        version=unit.running,
        wanted=step.versions.get(unit.slot, unit.assigned),
        state=unit.state if is_online else "unknown",
        healthy=unit.healthy and is_online,
        proved=unit.proved,
        bad=unit.bad,
        online=is_online,
        unverified=UNVERIFIED_HARDWARE if unit.lacks_hardware else unit.unverified,
        awaited_rules=unit.awaited_rules,
        ignored_rules=unit.ignored_rules,
        missing_need=unit.missing_need,
        waits_for=delay.cause if delay else "",
        opens_at=delay.opens_at if delay else None,
        reason=unit.reason,
        log=sealed_log_row(unit.log),
        reconnecting=device is not None and device.is_reconnecting,
        closed_until=closed_rows.closed_until(fleet, unit.node),
        may_fail_over=_may_fail_over(newest, unit, fleet),
    )
