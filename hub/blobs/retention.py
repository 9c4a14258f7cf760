"""Decides which images the hub keeps, and when an unused file is deleted.

A file's age counts the time for which the hub has run and seen it unused. No date is compared, so
a wrong clock deletes nothing.
"""

from collections.abc import Iterator, Mapping

from msgspec import Struct

from edge.api.blobs import DEVICES_USER, FALLBACK_USER, RELEASE_USERS, UPGRADE_USER
from edge.upgrades.releases import release_id
from edge.util.units import DAY
from hub.blobs import access, releases
from hub.store.state import HubState

UNUSED_LIFETIME = DAY


class ImageReference(Struct, frozen=True, order=True):
    """A revision's use of an image. It is remembered after the hub has dropped the revision."""

    deployment: str
    revision: int
    image_id: str
    name: str
    architecture: str
    scope: str


class FileAge(Struct, frozen=True, array_like=True):
    """The seconds for which a file has been unused, and its modification time during them."""

    modified_ns: int
    seconds: float


def needed_references(
    state: HubState, remembered: frozenset[ImageReference]
) -> frozenset[ImageReference]:
    """Return the references of kept revisions, and the remembered ones that are still needed.

    A dropped revision is needed while a device reports it, or if a restored database predates it.
    """
    ledger = state.ledger
    history = state.cache.history
    kept = frozenset(
        ImageReference(
            name, use.deployment.version, use.image_id, use.name, use.role[-1], use.deployment.scope
        )
        for name in ledger.deployments
        for use in access.kept_image_uses(state, name)
    )
    kept |= frozenset(_release_references(state, remembered))
    if not (dropped := {e for e in remembered - kept if e.deployment not in RELEASE_USERS}):
        return kept
    reported = {
        (replica.deployment, replica.version)
        for device, latest in state.reports.items()
        if not ledger.is_revoked(device)
        for replica in latest.report.replicas
    }
    return kept | {
        each
        for each in dropped
        if (each.deployment, each.revision) in reported
        or each.revision > max(history.by_deployment.get(each.deployment, ()), default=0)
    }


def _release_references(
    state: HubState, remembered: frozenset[ImageReference]
) -> Iterator[ImageReference]:
    """Yield the releases that devices run, those of the upgrade, and those of a lost newer one."""
    upgrade = state.ledger.upgrade
    target = upgrade.target if upgrade else 0
    yield from (e for e in remembered if e.deployment in RELEASE_USERS and e.revision > target)
    for each in releases.reported_releases(state).values():
        yield ImageReference(DEVICES_USER, 0, each.release, each.system, each.architecture, "")
    if upgrade is not None:
        for user, listed in ((UPGRADE_USER, upgrade.releases), (FALLBACK_USER, upgrade.fallback)):
            for release in listed:
                name = f"{release.system} {release.version}"
                yield ImageReference(
                    user, target, release_id(release), name, release.architecture, ""
                )


def age_files(
    ages: Mapping[str, FileAge], unused: Mapping[str, int], elapsed: float
) -> dict[str, FileAge]:
    """Return the ages of the unused files; ``unused`` has their modification times.

    A file that was modified starts again at zero.
    """
    return {
        name: FileAge(modified, ages[name].seconds + elapsed)
        if name in ages and ages[name].modified_ns == modified
        else FileAge(modified, 0.0)
        for name, modified in unused.items()
    }
