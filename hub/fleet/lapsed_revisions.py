"""Finds the revisions that a device would reject because their signing key is removed or expired.

Only the devices that accepted such a revision earlier can run it.
"""

from collections.abc import Mapping

from edge.documents import Deployment, Report
from edge.trust import Ledger, release_rules, succession
from hub.fleet.revisions import RevisionHistory

LapsedRevisions = Mapping[str, int]
"""Deployment name → its scheduled revision, if the key that signed it has lapsed."""


def find_lapsed_revisions(
    scheduled: Mapping[str, Deployment], ledger: Ledger, history: RevisionHistory, now: float
) -> LapsedRevisions:
    """Check each scheduled revision, which is the newest one or a rollback target."""

    def is_lapsed(deployment: Deployment) -> bool:
        newest = ledger.deployments.get(deployment.name)
        if newest and newest.version == deployment.version:
            return bool(release_rules.lapsed_authority(ledger, newest, now))
        old = history.revision(deployment.name, deployment.version)
        return bool(old and succession.lapsed_rollback_target(old.envelope, ledger, now))

    return {name: each.version for name, each in scheduled.items() if is_lapsed(each)}


def unverifiable_deployments(report: Report | None, lapsed: LapsedRevisions) -> frozenset[str]:
    """Return the deployments whose lapsed revision a device lacks, according to its report."""
    if report is None or not lapsed:
        return frozenset(lapsed)
    stored = {each.stream: each.version for each in report.held}

    def is_missing(name: str, revision: int) -> bool:
        newest = stored.get(f"deployment/{name}", 0)
        return newest < revision or (newest > revision and name in report.missing_rollbacks)

    return frozenset(name for name, revision in lapsed.items() if is_missing(name, revision))
