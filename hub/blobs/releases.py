"""Decides which releases of an upgrade a device may read, and which deltas to prepare for them."""

from collections import Counter

from edge.blobs.image_index import is_digest
from edge.documents.upgrades import UpgradeStatus
from edge.upgrades.releases import release_id
from hub.blobs import access
from hub.store.state import HubState


def reported_releases(state: HubState) -> dict[str, UpgradeStatus]:
    """Return the status of each device that runs a release, by device ID."""
    return {
        device: status
        for device, latest in state.reports.items()
        if (status := latest.report.upgrade) and is_digest(status.release)
        if not state.ledger.is_revoked(device)
    }


def releases_for_device(state: HubState, device: str, image_id: str) -> list[str]:
    """Return a release that a device may read, followed by its possible bases; otherwise none."""
    ledger = state.ledger
    upgrade = ledger.upgrade
    latest = state.reports.get(device)
    if upgrade is None or ledger.is_revoked(device) or not ledger.may_run(device):
        return []
    signed = [release_id(each) for each in (*upgrade.releases, *upgrade.fallback)]
    if image_id not in signed:
        return []
    status = latest.report.upgrade if latest else None
    reported = [status.release] if status and _may_be_base(state, status.release) else []
    return list(dict.fromkeys((image_id, *reported, *signed)))


def upgrade_paths(state: HubState) -> list[tuple[str, str]]:
    """Return the pairs of a new release and one of those that most of its devices run."""
    upgrade = state.ledger.upgrade
    if upgrade is None or upgrade.action == "abort":
        return []
    statuses = reported_releases(state).values()
    pairs = []
    for release in upgrade.releases:
        new = release_id(release)
        kind = (release.system, release.architecture)
        running = Counter(e.release for e in statuses if (e.system, e.architecture) == kind)
        del running[new]
        common = (each for each, _ in running.most_common(access.PREPARED_REVISIONS))
        pairs += [(new, old) for old in common if _may_be_base(state, old)]
    return pairs


def _may_be_base(state: HubState, reported: str) -> bool:
    """Return False if a device reports a workload's image, whose content a delta would reveal."""
    return is_digest(reported) and not access.related_image_uses(state, reported)
