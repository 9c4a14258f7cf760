"""Advances the rollouts and the sites' layout switches, within one scheduling decision.

The rollouts see the fleet as if every site that is not held had the newest layout. If a site still
waits for its switch afterwards, the scheduler runs again with that site's own revision.
"""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import Slot
from hub.intake.scheduling import Schedule, SchedulingSnapshot, run_scheduler
from hub.placement import (
    site_revisions,
    switch_gate,
    switches,
)
from hub.placement.moves import ANY_SITE, DeploymentsToSchedule, SiteKey
from hub.placement.switch_gate import GateInput
from hub.placement.switches import Switches
from hub.rollouts import (
    manager,
    site_switches,
    units,
)
from hub.rollouts.failed_switches import returning_sites
from hub.rollouts.manager import RolloutState
from hub.store.state import HubState

MAX_ROLLOUT_PASSES = 2
"""How often one scheduler run may advance the rollouts.

A second pass is needed after a rollout finishes or starts to roll back.
"""


class AdvancedRollouts(Struct, frozen=True, kw_only=True):
    """The advanced rollouts. Their ``schedule`` is as if every site had switched its layout."""

    schedule: Schedule
    gate: GateInput
    waits: Mapping[SiteKey, switch_gate.SiteWait]
    states: Mapping[str, RolloutState]
    records: manager.RolloutRecords


def advance_rollouts(
    state: HubState, snapshot: SchedulingSnapshot, reports_known_at: float, now: float
) -> AdvancedRollouts:
    specs = state.rollout_specs
    targets = manager.deployments_to_schedule(
        state.ledger.deployments, specs, state.rollout_records
    )
    result = _prospect(state, snapshot, targets, now)
    for _ in range(MAX_ROLLOUT_PASSES if specs else 0):
        schedule = result.schedule
        fleet = units.take_fleet_snapshot(
            schedule.current, reports_known_at, schedule.placed.unplaced
        )
        switching = {
            key: snapshot.sites[key[1]] for key in switch_gate.switching_sites(result.gate)
        }
        fleet = replace(fleet, sites=snapshot.sites, switching=switching, site_waits=result.waits)
        places = schedule.desired.places
        states = manager.advance_all_rollouts(specs, result.records, fleet, places, now)
        records = manager.to_rollout_records(states)
        before = targets
        targets = manager.deployments_to_schedule(state.ledger.deployments, specs, records)
        # A rollout that has finished or begun to roll back changes what must be placed.
        result = result if targets == before else _prospect(state, snapshot, targets, now)
        result = replace(result, states=states, records=records)
        if targets == before:
            break
    return result


def _prospect(
    state: HubState, snapshot: SchedulingSnapshot, targets: DeploymentsToSchedule, now: float
) -> AdvancedRollouts:
    """Schedule ``targets`` wherever no hold applies, and find what the lagging sites wait for."""
    held = snapshot.held
    history = state.cache.history
    lagging = site_revisions.find_lagging(targets.deployments, held, snapshot.sites, history)
    if held:
        targets = _with_site_revisions(targets, held, snapshot)
    schedule = run_scheduler(state, snapshot, targets, lagging, now)
    scheduled = targets.deployments.items()
    gate = GateInput(
        targets=targets.deployments,
        held=held,
        lagging=lagging,
        sites=snapshot.sites,
        statuses=snapshot.statuses,
        history=history,
        last=state.assignments,
        placed=replace(schedule.placed, places=schedule.desired.places),
        voters=state.ledger.voters,
        emergencies={name for name, e in scheduled if state.ledger.is_emergency(name, e.version)},
    )
    waits = switch_gate.find_waits(gate)
    return AdvancedRollouts(
        schedule=schedule, gate=gate, waits=waits, states={}, records=state.rollout_records
    )


def _with_site_revisions(
    targets: DeploymentsToSchedule, own: Mapping[SiteKey, Deployment], snapshot: SchedulingSnapshot
) -> DeploymentsToSchedule:
    revisions = site_revisions.by_site(
        targets.deployments, own, snapshot.statuses, snapshot.last_nodes
    )
    rolling = targets.rolling.union(name for name, _ in own)
    return replace(targets, deployments=revisions, rolling=rolling)


def _with_reverted_sites(
    state: HubState, snapshot: SchedulingSnapshot, rollouts: AdvancedRollouts, now: float
) -> tuple[SchedulingSnapshot, AdvancedRollouts]:
    """Schedule the sites of a failed switch from the rollback target (`failed_switches`).

    A single site is scheduled as if it were held. After a joint switch, the whole fleet goes back.
    """
    reverted = {
        (name, site): state.cache.history.deployment(name, version) or previous
        for name, each in rollouts.states.items()
        if (previous := each.spec.previous)
        for site, version in returning_sites(each.step.memory, previous.version).items()
    }
    if not reverted:
        return snapshot, rollouts
    joint = {name: each for (name, site), each in reverted.items() if site == ANY_SITE}
    held = {key: each for key, each in reverted.items() if key[0] not in joint}
    snapshot = replace(snapshot, held={**held, **snapshot.held})
    states = {name: each for name, each in rollouts.states.items() if name not in joint}
    specs = {name: each.spec for name, each in states.items()}
    deployments = {**state.ledger.deployments, **joint}
    targets = manager.deployments_to_schedule(deployments, specs, rollouts.records)
    return snapshot, replace(_prospect(state, snapshot, targets, now), states=states)


def switch_sites(
    state: HubState, snapshot: SchedulingSnapshot, rollouts: AdvancedRollouts, now: float
) -> tuple[Switches, Schedule]:
    """Begin the layout switches that are due, and schedule each other site from its revision."""
    snapshot, rollouts = _with_reverted_sites(state, snapshot, rollouts, now)
    gate = rollouts.gate
    turns = site_switches.find_turns(switch_gate.switching_sites(gate), rollouts.states, now)
    newest = {name: each.version for name, each in state.ledger.deployments.items()}
    switching = switches.decide(gate, rollouts.waits, turns, newest)
    schedule = rollouts.schedule
    waiting = {(key[0], ANY_SITE) for key in switching.waits if gate.is_joint(key)}
    waiting.update(switching.waits)
    if lagging := {key: each for key, each in gate.lagging.items() if key in waiting}:
        targets = _with_site_revisions(schedule.targets, {**gate.held, **lagging}, snapshot)
        schedule = run_scheduler(state, snapshot, targets, gate.lagging, now)
    revisions = schedule.targets.deployments
    desired = schedule.desired
    places = desired.places
    versions = _revisions(state, snapshot, rollouts.states)
    desired = replace(
        desired,
        versions=switches.align_revisions(gate, switching, revisions, places, versions),
        switches=switching.by_site(),
        upcoming=switching.upcoming,
        withheld=switches.awaiting_other_sites(gate, switching, places, snapshot.last_nodes),
    )
    return switching, replace(schedule, desired=desired)


def _revisions(
    state: HubState, snapshot: SchedulingSnapshot, rollouts: Mapping[str, RolloutState]
) -> dict[Slot, int]:
    """Return the revision of each replica in a rollout. A bundle's revisions stay as exported."""
    revisions = manager.revisions_by_replica(rollouts.values())
    ahead = (state.assignments[device] for device in snapshot.awaited)
    if bundled := {(each.node, e.slot): e.version for each in ahead for e in each.replicas}:
        keys = ((unit.node, unit.slot) for each in rollouts.values() for unit in each.scope.units)
        revisions |= {
            Slot(slot): bundled[node, slot] for node, slot in keys if (node, slot) in bundled
        }
    if not snapshot.exported:
        return revisions
    return revisions | manager.revisions_ahead(
        rollouts.values(), snapshot.exported, snapshot.holders
    )
