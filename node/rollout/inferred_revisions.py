"""Infers a replica's revision where there is no record of it (`node.failover.revision_records`).

There is no record before an owner's first announcement, or after a record has become invalid. All
devices of a site must infer the same revision, also in an upgrade, so do not extend these rules.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload
from edge.names import Slot, deployment_of, parts_of
from edge.placement import colocation, slot_kinds
from edge.placement.replica_revisions import (
    FailoverSettings,
    is_outgoing,
    is_superseded,
    replica_spec,
)
from edge.trust import Ledger
from node.rollout.limits import LocalDevice, PlacementRules
from node.rollout.revision_rules import Candidate, Candidates, DeploymentsByRevision


def takeover_candidates(place: ReplicaPlace, rules: PlacementRules) -> Candidates:
    """Return the revisions at which a replica may be taken over in a rollout, best first.

    ``place`` is the replica at the newest revision. If its last owner ran the rollback target, that
    is the only candidate. Otherwise the newest revision comes first, and then the rollback target.
    """
    device = rules.device
    newest = rules.deployments[place.deployment]
    fallback = replace(place, version=newest.fallback)
    if _last_revision(place.slot, device) == newest.fallback:
        return (Candidate(fallback, "takeover"),)  # even if not stored: the newest may have failed
    has_fallback = rules.deployment_for_replica(fallback) is not None
    is_admitted = not has_fallback or device.rollout_gates.has_begun_here(newest)
    return Candidate(place, "takeover", is_admitted=is_admitted), Candidate(fallback, "fallback")


def _last_revision(slot: str, device: LocalDevice) -> int:
    """Return the revision at which a neighbour last ran a replica; 0 if unknown.

    It comes from the neighbour's gossip, or else from the site's failover plan.
    """
    planned = device.planned.get(slot)  # the only source for a replica without failover
    return device.ownership.versions.get(slot, planned.version if planned else 0)


def missed_revision(place: ReplicaPlace, device: LocalDevice, *, is_assigned: bool) -> int:
    """Return the revision that a local replica had on a neighbour while this device was away, or 0.

    A device that returns without the hub still has its old assignment, and could start an old
    revision on newer data. Its neighbours forward the failover plan, which shows the update. If
    ``place`` comes from the assignment (``is_assigned``), the plan must have a higher term.
    """
    planned = device.planned.get(place.slot)
    if planned is None or planned.node == device.name or place.slot not in device.ownership.ours:
        return 0
    if is_assigned and planned.term <= place.term:
        return 0
    return min(planned.version, device.ownership.versions.get(place.slot, 0))


def superseded_announcements(ledger: Ledger, announced: Mapping[Slot, int]) -> dict[str, int]:
    """Return the revisions that neighbours have gossiped, where a later deploy has replaced them.

    ``announced`` and the result map replica IDs to revisions. A deployment's newest revision and
    its rollback target are left out.
    """
    return {
        slot: version
        for slot, version in announced.items()
        if is_superseded(version, ledger.site_revisions.get(deployment_of(slot)))
    }


def replica_settings(
    ledger: Ledger, slot: str, revisions: DeploymentsByRevision, running: Mapping[str, int]
) -> FailoverSettings:
    """Return the revision whose failover settings apply to a replica that has no revision record.

    In a rollout, that may be an older revision than the newest. ``running`` has each replica's
    presumed revision, from the neighbours' gossip and the failover plan.
    """
    newest = ledger.site_revisions[deployment_of(slot)]
    deployment = _defining_revision(ledger, slot, revisions, running)
    is_pinned = False
    if own := replica_spec(slot, running.get(slot, 0), revisions):
        modes = (own[1].failover, _failover_mode(deployment, slot))
        is_outgoing_group = own[0].together and is_outgoing(own[0].version, newest)
        is_pinned = is_outgoing_group and modes == ("strict", None)
        if is_pinned or _keeps_failover_mode(ledger, slot, *modes):
            deployment = own[0]
    return FailoverSettings(
        _without_unused_secrets(deployment, slot, revisions, running), is_pinned
    )


def _without_unused_secrets(
    new: Deployment, slot: str, revisions: DeploymentsByRevision, running: Mapping[str, int]
) -> Deployment:
    """Return the revision ``new`` without the secrets that a takeover of ``slot`` would not need.

    A replica that is not updated yet, according to ``running``, is taken over at its old revision.
    A secret that only ``new`` uses may never have been set, and must not prevent that takeover.
    """
    _, separator, suffix = parts_of(slot)

    def as_running(workload: Workload) -> Workload:
        member = f"{new.name}/{workload.name}{separator}{suffix}"
        own = replica_spec(member, running.get(member, 0), revisions)
        if own is None or not is_outgoing(own[0].version, new):
            return workload
        used = {name: each for name, each in workload.secrets.items() if name in own[1].secrets}
        return replace(workload, secrets=used)

    return replace(new, workloads=tuple(map(as_running, new.workloads))) if new.fallback else new


def _outgoing_revision(
    ledger: Ledger, slot: str, revisions: DeploymentsByRevision, in_use: Mapping[str, int]
) -> Deployment | None:
    """Return the old revision that a replica or its group runs, or else the rollback target."""
    newest = ledger.site_revisions[deployment_of(slot)]
    stored = [each for each in revisions.values() if each.name == newest.name]
    members = [slot]
    if any(e.together for e in stored) and any(is_superseded(e.version, newest) for e in stored):
        group = colocation.colocation_group_key(slot)
        placed = _scheduled_revisions(ledger, newest.name, in_use)
        members = [each for each in placed if colocation.colocation_group_key(each) == group]
    for member in sorted(members, key=lambda each: (each != slot, each)):
        own = replica_spec(member, in_use.get(member, 0), revisions)
        if own is None or not is_outgoing(own[0].version, newest):
            continue
        if member == slot or own[0].together or newest.together:
            return own[0]
    return revisions.get((newest.name, newest.fallback))


def _defining_revision(
    ledger: Ledger, slot: str, revisions: DeploymentsByRevision, in_use: Mapping[str, int]
) -> Deployment:
    """Return the revision whose failover settings apply to a replica.

    That is normally the newest revision. But an update may rename or remove the replica. At a site
    of one device, it may also regroup it or change its failover mode. The revision that the replica
    still runs (``in_use``) can then apply instead. Otherwise the replica would lose its failover
    and its lease before the rollout reaches it, and permanently after a rollback.
    """
    name = deployment_of(slot)
    newest = ledger.site_revisions[name]
    previous = _outgoing_revision(ledger, slot, revisions, in_use)
    if previous is None:
        return newest
    is_kept = any(slot_kinds.workload_has_replica(each, slot) for each in newest.workloads)
    is_regrouped = _group_members(previous) != _group_members(newest)
    is_changed = is_regrouped or _switches_failover(previous, newest)
    if is_kept and not is_changed:
        return newest
    running = _scheduled_revisions(ledger, name, in_use)
    if is_changed and {*running.values()} == {previous.version}:
        return previous
    if running.get(slot) != previous.version or previous.together or (is_kept and is_regrouped):
        return newest
    return previous


def _switches_failover(previous: Deployment, newest: Deployment) -> bool:
    """Return whether a workload has different failover modes in two revisions."""
    old = previous.workloads_by_name
    return any(e.failover != old[e.name].failover for e in newest.workloads if e.name in old)


def _keeps_failover_mode(ledger: Ledger, slot: str, before: str, after: str | None) -> bool:
    """Return whether a replica keeps failover mode ``before``, although an update sets ``after``.

    A ``strict`` replica stays ``strict`` until it is updated. A replica without failover becomes
    ``strict`` only once the failover plan lists it, because the voters would refuse its lease
    before that.
    """
    if (before, after) == ("none", "strict"):
        return all(each.slot != slot for each in ledger.plan_slots)
    return before == "strict" and after in {"available", "none"}


def _failover_mode(revision: Deployment, slot: str) -> str | None:
    modes = (e.failover for e in revision.workloads if slot_kinds.workload_has_replica(e, slot))
    return next(modes, None)


def _group_members(deployment: Deployment) -> set[str]:
    return {each.name for each in deployment.workloads if deployment.together}


def _scheduled_revisions(
    ledger: Ledger, deployment: str, in_use: Mapping[str, int]
) -> dict[str, int]:
    """Return the revision of each replica that the hub has placed at the site or on this device."""
    versions = {each.slot: each.version for each in ledger.plan_slots}
    for place in ledger.assigned_replicas:
        # A paused rollout still assigns a revision that the device has rolled back.
        is_reverted = versions.get(place.slot) == in_use.get(place.slot, 0) < place.version
        if not is_reverted:
            versions[place.slot] = place.version
    return {slot: each for slot, each in versions.items() if deployment_of(slot) == deployment}
