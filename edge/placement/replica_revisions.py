"""Decides which revision's settings apply to a replica, for the hub and for devices.

A deploy during a rollout leaves some replicas on a *superseded* revision: one that is neither the
newest nor its rollback target. They keep its settings until the new rollout reaches them.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Deployment, Plan, PlanSlot
from edge.model import Workload
from edge.names import deployment_of, parts_of, workload_of
from edge.placement import colocation, slot_kinds

RevisionsByKey = Mapping[tuple[str, int], Deployment]
"""(Deployment name, revision number) → revision."""


class FailoverSettings(Struct, frozen=True):
    """The revision from which a replica takes its failover mode, lease, group and secrets."""

    revision: Deployment
    is_pinned: bool = False
    """Whether its group has dropped it. It keeps its lease, but stays."""


def replica_settings(
    slot: str, recorded: Mapping[str, int], revisions: RevisionsByKey, newest: Deployment
) -> FailoverSettings | None:
    """Return the revision whose failover settings apply to a replica; None if it is unknown.

    ``recorded`` maps each replica ID to the number of the revision that it runs. A member of a
    `together` group normally uses the group's revision (`unit_revision`). But while its own
    revision is ``strict`` and the group's is not, it keeps its own, and so still needs a lease.
    """
    unit = unit_revision(slot, recorded, revisions, newest)
    if unit is None:
        return None
    own = replica_spec(slot, recorded.get(slot, 0), revisions)
    updated = replica_spec(slot, 0, {}, unit)
    if own and own[1].failover == "strict":
        if updated is None and is_outgoing(own[0].version, newest):
            return FailoverSettings(own[0], is_pinned=True)
        if updated and updated[1].failover != "strict":
            return FailoverSettings(own[0])
    if own and own[1].failover == "none" and not newest.fallback:
        return FailoverSettings(
            own[0]
        )  # it has not been assigned yet, so voters may refuse a lease
    if unit.together and newest.fallback:
        unit = _with_secrets_in_use(unit, slot, recorded, revisions)
    return FailoverSettings(unit)


def _with_secrets_in_use(
    group: Deployment, slot: str, recorded: Mapping[str, int], revisions: RevisionsByKey
) -> Deployment:
    """Return a copy of the revision ``group`` that lists the secrets which its members use now.

    Each workload gets the secrets of the revision that its replica runs, according to ``recorded``.
    A member may be behind its group, because its update waits for a new secret. ``slot`` is the ID
    of any member.
    """
    _, separator, suffix = parts_of(slot)
    workloads = []
    for workload in group.workloads:
        member = f"{group.name}/{workload.name}{separator}{1 if separator == '.' else suffix}"
        own = replica_spec(member, recorded.get(member, 0), revisions)
        workloads.append(replace(workload, secrets=own[1].secrets) if own else workload)
    return replace(group, workloads=tuple(workloads))


def unit_revision(
    slot: str, recorded: Mapping[str, int], revisions: RevisionsByKey, newest: Deployment
) -> Deployment | None:
    """Return the revision of a replica, or of its `together` group; None if it is unknown.

    ``recorded`` maps each replica ID to the number of the revision that it runs. A group's members
    are updated one by one, and the group counts as being on the highest of their revisions.

    For a group on an older revision than ``newest``, every member must be in ``recorded``.
    Otherwise the hub may have dissolved the group, and the result is None.
    """
    if not newest.fallback:
        return newest if slot in recorded else None
    own = revisions.get((newest.name, recorded.get(slot, 0)))
    if not any(each.together for each in revisions.values() if each.name == newest.name):
        return own
    key = colocation.colocation_group_key(slot)
    siblings = (each for each in recorded if deployment_of(each) == newest.name)
    members = {e: recorded[e] for e in siblings if colocation.colocation_group_key(e) == key}
    highest = revisions.get((newest.name, max(members.values(), default=0)))
    is_member = highest and highest.together and replica_spec(slot, 0, {}, highest)
    unit = highest if is_member or (own and own.together) else own
    if unit and unit.together and unit.version < newest.version:
        signed = {each.name for each in unit.workloads if slot_kinds.is_active(each)}
        return unit if signed.issubset(map(workload_of, members)) else None
    return unit


def replica_spec(
    slot: str, version: int, revisions: RevisionsByKey, *defaults: Deployment | None
) -> tuple[Deployment, Workload] | None:
    """Return the revision and workload that describe a replica which runs revision ``version``.

    That is its own revision if known, or else the first of ``defaults`` that has the replica.
    """
    own = (each for each in defaults if each and each.version == version)
    for revision in filter(None, (*own, revisions.get((deployment_of(slot), version)), *defaults)):
        workload = revision.workloads_by_name.get(workload_of(slot))
        if workload and slot_kinds.workload_has_replica(workload, slot):
            return revision, workload
    return None


def is_outgoing(version: int, newest: Deployment | None) -> bool:
    """Return whether a revision may keep running until the rollout of ``newest`` replaces it."""
    return newest is not None and newest.fallback > 0 and 0 < version < newest.version


def is_superseded(version: int, newest: Deployment | None) -> bool:
    """Return whether a revision is outgoing, but not the rollback target."""
    return newest is not None and is_outgoing(version, newest) and version != newest.fallback


def superseded_in_plan(
    entries: Iterable[PlanSlot], newest: Mapping[str, Deployment]
) -> set[tuple[str, int]]:
    """Return the superseded revisions in a site's failover plan, as (deployment, number) pairs.

    A superseded revision is older than the newest, and is not its rollback target. A replica still
    runs it, so the standbys need it for a takeover.
    """
    planned = {(deployment_of(each.slot), each.version) for each in entries}
    return {(name, each) for name, each in planned if is_superseded(each, newest.get(name))}


def old_revisions_in_plan(
    plan: Plan | None, newest: Mapping[str, Deployment]
) -> set[tuple[str, int]]:
    """Return the revisions that a site's plan names, besides the newest and its rollback target.

    Devices store them. That is safe, because a device starts such a revision only if it is that of
    its site, or a neighbour has recorded that the replica ran it.
    """
    if plan is None:
        return set()
    named = {(deployment_of(each.slot), each.version) for each in plan.slots}
    for switch in plan.switches:
        named.update((switch.deployment, each) for each in (switch.revision, *switch.sources))
    return {
        (name, version)
        for name, version in named
        if name in newest and version < newest[name].version and version != newest[name].fallback
    }
