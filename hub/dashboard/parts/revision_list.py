"""A deployment's stored revisions, each with what has become of it."""

from msgspec import Struct

from edge.api.deployments import Revision, RolloutRow
from edge.status.running_revisions import KeptRevisions
from hub.api import rollout_rows
from hub.dashboard.model.badges import Badge
from hub.dashboard.model.deployments import DeploymentSummary
from hub.dashboard.model.snapshot import DashboardSnapshot

NEWEST_LABELS = {
    "rolling": "rolling out",
    "going-back": "rolling back",
    "failed": "rolled back",
    "aborted": "aborted",
}
"""Rollout phase → the newest revision's label, where that differs from the overview's."""


class RevisionEntry(Struct, frozen=True, kw_only=True):
    """One line of the list."""

    revision: Revision
    badge: Badge | None
    label: str
    note: str


def list_revisions(
    snapshot: DashboardSnapshot, row: RolloutRow, summary: DeploymentSummary
) -> list[RevisionEntry]:
    """Return the stored revisions, newest first."""
    fleet = snapshot.rollouts.fleet
    kept = fleet.cache.history.deployments(row.name)
    is_staged = snapshot.rollouts.find_rollout(fleet.ledger.deployments[row.name]) is not None
    running = {e.revision for e in snapshot.replicas.values() if e.row.deployment == row.name}
    entries = []
    for revision in reversed(rollout_rows.list_deployment_revisions(fleet.cache.history, row.name)):
        badge, label = _describe_older(revision, row, kept)
        if label == "replaced" and revision.version in running:
            label = "still running"
        if revision.version == row.version:
            badge = summary.badge
            label = "deployed" if summary.state == "done" else summary.state
            label = NEWEST_LABELS.get(row.phase, label) if is_staged else label
        document = kept.get(revision.version)
        note = document.note if document and snapshot.shows_values else ""
        entries.append(RevisionEntry(revision=revision, badge=badge, label=label, note=note))
    return entries


def is_aborted(row: RolloutRow, version: int) -> bool:
    """Return whether the deployment's last rollout command aborted this revision."""
    return row.control is not None and (row.control.action, row.control.target) == (
        "abort",
        version,
    )


def _describe_older(
    revision: Revision, row: RolloutRow, kept: KeptRevisions
) -> tuple[Badge | None, str]:
    if revision.deleted:
        return None, "deleted"
    if revision.is_rolled_back:
        return "warning", "aborted" if is_aborted(row, revision.version) else "rolled back"
    if _is_undone(revision.version, kept):
        return "warning", "undone"
    return ("ok", "rollback target") if revision.version == row.fallback else (None, "replaced")


def _is_undone(version: int, kept: KeptRevisions) -> bool:
    """Return whether the next revision has restored the workloads of the previous one."""
    if not kept.keys() >= {version - 1, version, version + 1}:
        return False
    return kept[version - 1].workloads == kept[version + 1].workloads != kept[version].workloads
