"""Chooses the revisions that a device keeps on disk."""

from collections.abc import Iterable

from edge import model
from edge.placement.replica_revisions import old_revisions_in_plan
from edge.trust import Ledger


def revisions_to_keep(ledger: Ledger, places: Iterable[model.ReplicaPlace]) -> set[tuple[str, int]]:
    """Return the revisions to keep on disk: the newest, those in use, and rollback targets."""
    revisions = {(place.deployment, place.version) for place in places}
    for stream, head in ledger.heads.items():
        kind, _, name = stream.partition("/")
        if kind == "deployment":
            revisions.add((name, head.counter[0]))
    followed = (*ledger.deployments.values(), *ledger.site_revisions.values())
    revisions |= {(each.name, each.fallback) for each in followed}
    return revisions | old_revisions_at_site(ledger)


def old_revisions_at_site(ledger: Ledger) -> set[tuple[str, int]]:
    """Return the revisions that a device stores because its site runs them, however old."""
    planned = old_revisions_in_plan(ledger.plan, ledger.deployments)
    return planned | old_assigned_revisions(ledger) | set(ledger.local_holds.items())


def old_assigned_revisions(ledger: Ledger) -> set[tuple[str, int]]:
    """Return the assigned revisions from before the rollback target, if sites may wait for theirs.

    A blank device starts with such a revision, because its site has yet to update.
    """
    return {
        (place.deployment, place.version)
        for place in ledger.assigned_replicas
        if (newest := ledger.deployments.get(place.deployment))
        if place.version < newest.fallback and newest.lets_sites_wait
    }
