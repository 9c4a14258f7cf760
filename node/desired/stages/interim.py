"""Stage 3: chooses the *interim* revision, which a replica runs while a hold blocks its update.

That is normally its present revision. A replica that is not running yet uses its rollback target
if its dependencies would keep the chosen revision from starting.
"""

from collections.abc import Mapping

from msgspec import Struct

from edge.names import deployment_of, workload_of
from edge.runs import dependencies
from node.desired.inputs import DesiredStateInput
from node.desired.resolved import ReplicaRevision, ResolvedReplica


class ProposedUpdate(Struct, frozen=True, kw_only=True):
    """A replica's update to the chosen revision, from ``interim``: the one it runs if it must wait.

    The two revisions may be the same.
    """

    replica: ResolvedReplica
    interim: ReplicaRevision
    is_stopped: bool = False
    """Whether an operator has stopped the replica at its present revision."""
    stays_stopped: bool = False
    """Whether it is stopped at the chosen revision too. A deploy can end a stop order."""
    has_failed_dependency: bool = False
    """Whether a dependency has failed in the chosen revision."""


def choose_interim_revisions(
    replicas: Mapping[str, ResolvedReplica], inputs: DesiredStateInput
) -> dict[str, ProposedUpdate]:
    """Return, by replica ID, each replica's pending update with the revision to run meanwhile.

    That *interim* revision is used only if the next stage finds that the update must wait.
    """
    return {slot: _propose_update(replica, inputs) for slot, replica in replicas.items()}


def _propose_update(replica: ResolvedReplica, inputs: DesiredStateInput) -> ProposedUpdate:
    present = replica.present or replica.chosen
    if _is_stopped(present, inputs):
        stays_stopped = _is_stopped(replica.chosen, inputs)
        return ProposedUpdate(
            replica=replica, interim=present, is_stopped=True, stays_stopped=stays_stopped
        )
    rollback = replica.rollback
    if rollback and _awaits_failed_dependency(replica.chosen, inputs):
        return ProposedUpdate(replica=replica, interim=rollback, has_failed_dependency=True)
    if rollback and _can_start_only_rollback(replica, inputs):
        return ProposedUpdate(replica=replica, interim=rollback)
    return ProposedUpdate(replica=replica, interim=present)


def _is_stopped(revision: ReplicaRevision, inputs: DesiredStateInput) -> bool:
    return any(each.stops(revision.place.slot, revision.version) for each in inputs.stops)


def _awaits_failed_dependency(chosen: ReplicaRevision, inputs: DesiredStateInput) -> bool:
    """Return whether a replica cannot start its revision, because a dependency has failed in it.

    For example, a replica moves here and gets revision 3 at once. Its database fails in revision 3,
    and the rollout pauses. The replica would stay down unless it ran its rollback target meanwhile.

    This device sees only its own failures. A dependency on another device counts as failed once it
    is overdue (`has_overdue_dependency`).
    """
    place = chosen.place
    signed = chosen.deployment
    watch = inputs.rollback_policy.bake.state.watched.get(place.slot)
    if signed is None or watch is None or watch.version != place.version or watch.has_begun:
        return False
    observed = inputs.observed
    is_alive = any(each.slot == place.slot and each.is_alive for each in observed.containers)
    if is_alive or not observed.is_complete:
        return False
    gates = inputs.rollback_policy.limits.device.rollout_gates
    needs = dependencies.all_dependencies(signed.workloads_by_name, place.workload)
    failed = (slot for slot, version in gates.failed_slots if version == place.version)
    if any(deployment_of(slot) == signed.name and workload_of(slot) in needs for slot in failed):
        return True
    site = inputs.site.readiness
    if site is None or place.slot not in inputs.rollback_policy.bake.state.before:
        return False
    waiting = (each for each in signed.workloads if each.name in {place.workload, *needs})
    return any(site.has_overdue_dependency(signed, each) for each in waiting)


def _can_start_only_rollback(replica: ResolvedReplica, inputs: DesiredStateInput) -> bool:
    """Return whether a replica that has not started here could start only at its rollback target.

    That is so if its dependencies at the site are ready for that revision, but not for the chosen
    one. Without this rule, a replica that arrives during a blocked update would stay down.
    """
    site = inputs.site.readiness
    if site is None or replica.rollback is None or not _is_yet_to_start(replica, inputs):
        return False

    def is_startable(revision: ReplicaRevision) -> bool:
        signed = revision.deployment
        workload = revision.workload
        return bool(signed and workload and not site.awaited_by_first_start(signed, workload))

    return not is_startable(replica.chosen) and is_startable(replica.rollback)


def _is_yet_to_start(replica: ResolvedReplica, inputs: DesiredStateInput) -> bool:
    """Return whether a replica has not run here, and this revision cannot have changed its data.

    After a boot, only the revision that the hub had assigned to its previous device is known.
    """
    place = replica.chosen.place
    workload = replica.chosen.workload
    observed = inputs.observed
    has_run = any(each.slot == place.slot and each.started_at for each in observed.containers)
    was_assigned = replica.last_version == place.version
    if place.slot in inputs.site.data.stored and (present := replica.present):
        was_assigned |= present.version == place.version  # the record is this device's own by now
    may_have_written = was_assigned and bool(workload and (workload.volumes or workload.run))
    has_passed = inputs.rollback_policy.bake.has_passed(place.slot, place.version)
    return observed.is_complete and not (has_run or may_have_written or has_passed)
