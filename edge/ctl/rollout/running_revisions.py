"""Fetches the old revisions that replicas run in a rollout or after a rollback."""

from collections.abc import Iterable
from contextlib import suppress

from edge import site_features
from edge.api.nodes import ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.rollout import current_revision, old_revisions
from edge.documents import Deployment
from edge.errors import RequestError, TrustError


def fetch_by_replica(fleet: Fleet, rows: Iterable[ReplicaRow]) -> dict[str, Deployment]:
    """Return the revision that each outdated replica would run on its new device after a move.

    The keys are replica IDs. A replica is omitted if it is on the newest revision, or if its
    revision cannot be loaded. An omission is safe, because the devices choose the revision
    themselves.
    """
    groups: dict[tuple[str, int], list[ReplicaRow]] = {}
    for row in rows:
        newest = fleet.ledger.deployments.get(row.deployment)
        version = row.revision or row.wanted
        if row.wanted and newest and newest.fallback and version < newest.version:
            groups.setdefault((newest.name, version), []).append(row)
    revisions: dict[str, Deployment] = {}
    mixed = _devices_at_mixed_sites(fleet) if groups else set()
    for (name, version), members in sorted(groups.items()):
        newest = fleet.ledger.deployments[name]
        with suppress(RequestError, TrustError):
            own = old_revisions.fetch_revision(fleet, newest, version, fleet.hub.revisions(name))
            scheduled = current_revision.fetch_current(fleet, newest).effective
            revisions |= {row.slot: scheduled if row.node in mixed else own for row in members}
    return revisions


def _devices_at_mixed_sites(fleet: Fleet) -> set[str]:
    nodes = fleet.snapshot.nodes()
    members = (each for each in nodes if each.state not in {"revoked", "pending"})
    sites = {e.site for e in members if not site_features.are_transitions_supported([e.features])}
    return {each.name for each in nodes if each.site in sites}
