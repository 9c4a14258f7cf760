"""Stage 4: decides which updates must wait, and keeps those replicas at their interim revision.

An update waits for its update window, its dependencies, a secret, a move of its data, a busy
application, the other copies of a leader's data, or the site's disruption budget. These holds are
found here because they decide which revision is saved.
`node.reconcile.holds` has the holds that block a start or stop a replica.
"""

from collections.abc import Mapping

from msgspec import Struct, structs

from edge.model import ReplicaPlace, conditions
from edge.rollout import replacement
from edge.runs import dependencies
from node.containers.replica import Blocker
from node.desired import desired_replicas, leader_updates, restart_requests, update_order
from node.desired.inputs import DesiredStateInput
from node.desired.resolved import ReplicaRevision
from node.desired.restart_requests import PROBE_HOLD, RestartRequest
from node.desired.stages.interim import ProposedUpdate
from node.rollout.bake_time import BakeState
from node.rollout.limits import AssignedReplicas
from node.rollout.rollback import old_blue_green_replicas
from node.rollout.update_clock import UNSET_CLOCK
from node.rollout.update_permits import RevisionChange, needs_update_permit

WINDOW_HOLD = Blocker(
    conditions.WINDOW_HOLD,
    "blocks update",
    "waiting for the update window; `edgectl deploy --now` ends the wait",
)
CLOCK_HOLD = Blocker(
    conditions.WINDOW_HOLD, "blocks update", f"{UNSET_CLOCK}; `edgectl deploy --now` ends the wait"
)
PERMIT_HOLD = Blocker("permit", "blocks update", "waiting for the site's disruption limits")
FAILED_NEED_HOLD = Blocker("needs", "blocks update", "a dependency has failed in the new revision")
HANDOVER_HOLD = Blocker("handover", "blocks update", "waiting until its data has moved")


class BlockedUpdate(Struct, frozen=True):
    """A change of revision that must wait; the replica keeps running meanwhile."""

    place: ReplicaPlace
    hold: Blocker


class UpdateDecision(Struct, kw_only=True):
    """The revision that each replica runs now, and the updates that must wait."""

    places: dict[str, ReplicaPlace] = {}
    held_updates: dict[str, BlockedUpdate] = {}
    disruptive_updates: dict[str, ReplicaPlace] = {}
    restart_requests: set[RestartRequest] = set()


def hold_updates(
    updates: Mapping[str, ProposedUpdate], inputs: DesiredStateInput
) -> UpdateDecision:
    """Return each replica's revision: the new one, or the old one if its update must wait."""
    decision = UpdateDecision()
    chosen = {slot: each.replica.chosen.place for slot, each in updates.items()}
    for slot, update in updates.items():
        place = chosen[slot]
        hold = _find_hold(update, chosen, inputs)
        if hold is None and _must_ask_if_busy(update, inputs):
            request = RestartRequest(slot, "update", place.version)
            hold = inputs.restart_holds.get(request, PROBE_HOLD)
            decision.restart_requests.add(request)
        stops_copy = _stops_copy(update, inputs)
        if hold is None and stops_copy:
            hold = _copies_hold(update, inputs)
        if hold is None and _needs_permit(update, inputs, stops_copy=stops_copy):
            decision.disruptive_updates[slot] = place
            hold = None if (slot, place.version) in inputs.site.permits else PERMIT_HOLD
        if hold:
            decision.held_updates[slot] = BlockedUpdate(place, hold)
            version = _held_version(update, inputs.rollback_policy.bake.state)
            place = structs.replace(place, version=version)
        elif deferred := update.replica.deferred:
            at = inputs.rollback_policy.limits.device.rollout_gates.at
            decision.held_updates[slot] = BlockedUpdate(deferred, window_hold(at))
        decision.places[slot] = place
    return decision


def window_hold(at: float | None) -> Blocker:
    """Return the hold of an update outside its window; ``at`` is None if the clock is not set."""
    return CLOCK_HOLD if at is None else WINDOW_HOLD


def _find_hold(
    update: ProposedUpdate, places: AssignedReplicas, inputs: DesiredStateInput
) -> Blocker | None:
    """Return the first reason why an update must wait, or None.

    This checks dependencies, host ports, secrets and a handover of the replica's data. ``places``
    has all local replicas at their new revisions. The update window and the disruption budget are
    checked separately.
    """
    before = update.interim
    after = update.replica.chosen
    # Run-once jobs get no other hold, and their dependants would wait for them.
    if update.has_failed_dependency and update.replica.is_abandoned:
        return FAILED_NEED_HOLD
    # A replica that stays stopped waits for its dependencies when it starts. One that the update
    # starts must wait here, or `node.desired.stages.interim` would send it back at the next pass.
    if update.stays_stopped:
        hold = update_order.port_hold(before, after, places)
    else:
        readiness = inputs.site.readiness
        observed = inputs.observed
        if inputs.rollback_policy.is_unaffected(after.place):
            observed = update_order.without_hardware_waits(observed, before)
        hold = update_order.dependency_hold(before, after, places, observed, readiness)
    hold = hold or _secret_hold(before, after, inputs)
    if after.place.slot in inputs.site.data.in_handover and after.version > before.version:
        hold = hold or HANDOVER_HOLD
    return hold


def _secret_hold(
    before: ReplicaRevision, after: ReplicaRevision, inputs: DesiredStateInput
) -> Blocker | None:
    """Return the hold on a service's rollout if only the new revision lacks a secret.

    The old container would keep running without the hold, but could not restart or fail over.
    """
    signed = after.deployment
    if before.version >= after.version or signed is None or signed.effective_rollout is None:
        return None
    if before.workload is None or after.workload is None:
        return None
    device = inputs.rollback_policy.limits.device
    old = desired_replicas.localise_workload(before.workload, device)
    new = desired_replicas.localise_workload(after.workload, device)
    stored = inputs.secret_versions
    if old.run or new.run or desired_replicas.missing_secret_hold(signed.name, old, stored):
        return None
    if missing := desired_replicas.missing_secret_hold(signed.name, new, stored):
        return Blocker("secret", "blocks update", f"revision {after.version} is {missing.reason}")
    return None


def _must_ask_if_busy(update: ProposedUpdate, inputs: DesiredStateInput) -> bool:
    """Return whether an update must wait for the answer of a ``busy`` probe.

    It must if it restarts a replica that such a probe protects. A takeover, a rollback, a stopped
    replica and an update with ``--now`` never wait. Nor does a copy of a site that cannot write.
    """
    before = update.replica.present
    after = update.replica.chosen
    if before is None or before.version >= after.version or update.is_stopped:
        return False
    signed = after.deployment
    if signed is None or before.workload is None or after.workload is None:
        return False
    rules = inputs.rollback_policy.limits
    name = after.workload.name
    if not restart_requests.is_protected(signed.name, name, rules.revisions.values()):
        return False
    is_job = bool(before.workload.run and after.workload.run)
    if is_job and not dependencies.is_run_once_job(name, signed.workloads_by_name):
        return False  # a running attempt finishes in its old revision
    is_stuck = leader_updates.is_stuck(after.place.slot, inputs.site.leaders)
    if is_stuck or rules.device.rollout_gates.is_emergency(signed):
        return False
    return not replacement.can_keep_container(before.workload, after.workload, rules.device)


def _stops_copy(update: ProposedUpdate, inputs: DesiredStateInput) -> bool:
    """Return whether a change of revision would restart a ``leader`` workload's working replica.

    A replica that is down, as after a boot, takes an update at once. It takes a rollback at once
    only if it has failed, because it may be the last one that can open its data.
    """
    before = update.replica.present
    after = update.replica.chosen
    if before is None or before.version == after.version or update.is_stopped:
        return False
    if not (before.workload and after.workload and before.workload.leader):
        return False
    observed = inputs.observed
    is_running = any(e.slot == before.place.slot and e.is_running for e in observed.containers)
    has_failed = inputs.rollback_policy.bake.has_failed(before.place.slot, before.version)
    if observed.is_complete and not is_running and (has_failed or after.version > before.version):
        return False
    device = inputs.rollback_policy.limits.device
    return not replacement.can_keep_container(before.workload, after.workload, device)


def _copies_hold(update: ProposedUpdate, inputs: DesiredStateInput) -> Blocker | None:
    place = update.replica.chosen.place
    version = update.interim.version
    own = (each for each in inputs.observed.statuses if each.slot == place.slot)
    is_failing = any(each.state in conditions.FAILING_STATES for each in own)
    return leader_updates.update_hold(
        place.slot,
        place.version,
        inputs.site,
        is_rollback=place.version < version,
        is_failing=is_failing or inputs.rollback_policy.bake.has_failed(place.slot, version),
    )


def _needs_permit(update: ProposedUpdate, inputs: DesiredStateInput, *, stops_copy: bool) -> bool:
    """Return whether an update stops a replica and so counts against the disruption budget."""
    replica = update.replica
    if update.is_stopped:
        return False
    if stops_copy or (replica.chosen.workload and replica.chosen.workload.leader):
        return stops_copy
    if replica.present is None or inputs.rollback_policy.is_unaffected(replica.chosen.place):
        return False
    bake = inputs.rollback_policy.bake
    place = replica.chosen.place
    current = replica.present.place
    change = RevisionChange(
        place=place,
        current=current,
        newest=replica.newest,
        has_failed=bake.has_failed(current.slot, current.version),
        starts_first=_starts_first(replica.chosen, inputs),
        is_running_as_blue=place in old_blue_green_replicas({current.slot: current}, bake.state),
    )
    return needs_update_permit(change)


def _starts_first(chosen: ReplicaRevision, inputs: DesiredStateInput) -> bool:
    """Return whether the new container can start before the old one stops."""
    slot = chosen.place.slot
    observed = inputs.observed
    may_have_volumes = observed.has_image_volumes(slot) or not observed.is_complete
    if may_have_volumes and desired_replicas.stops_for_image_volumes(chosen):
        return False
    if chosen.workload and observed.may_block_port_switch(slot, chosen.workload):
        return False
    revisions = inputs.rollback_policy.limits.revisions
    return desired_replicas.starts_new_before_stopping_old(chosen, revisions)


def _held_version(update: ProposedUpdate, bake: BakeState) -> int:
    """Return the revision that a replica keeps while its update waits.

    That is normally ``update.interim``. But if that revision is the new (green) side of a
    blue-green rollout that was never promoted, the replica returns to the old (blue) revision.
    """
    blue = bake.blue_revision(update.interim.place)
    new = update.replica.chosen.deployment
    return blue if blue and new and blue == new.fallback else update.interim.version
