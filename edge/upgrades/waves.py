"""The checks with which a device limits what a hub can do with a signed upgrade.

The hub orders the waves. A device only makes sure that the hub cannot skip the first one, or undo
an upgrade that has not failed. It relies on other devices' signed reports for both.
"""

from collections.abc import Iterable

from edge.documents import Report, schemas
from edge.documents.upgrades import Upgrade
from edge.rollout import waves
from edge.upgrades.states import UpgradeState

WAVE_SEED = "upgrade"
"""Takes the place of the deployment's name in the hash that assigns devices to waves."""
PROOFS_MAX = 40
"""The most reports that a device keeps: one for each release, and a few failures."""


def wave_of(upgrade: Upgrade, node: str) -> int:
    """Return a device's wave, counted from 0."""
    return waves.wave_of(WAVE_SEED, upgrade.rollout, node)


def proves_release(report: Report, upgrade: Upgrade, release_id: str) -> bool:
    """Return whether a report shows that another device has committed a release."""
    status = report.upgrade
    expected = (upgrade.target, release_id, UpgradeState.COMMITTED)
    return status is not None and (status.target, status.release, status.state) == expected


def justifies_revert(report: Report, upgrade: Upgrade) -> bool:
    """Return whether a report shows a failure that undoes the upgrade on all devices.

    A failure in the last wave only stops the rollout, so that one faulty device cannot reboot a
    whole fleet.
    """
    status = report.upgrade
    rollout = upgrade.rollout
    if status is None or status.is_revert or report.node in upgrade.skipped:
        return False
    has_failed = (status.target, status.state) == (upgrade.target, UpgradeState.FAILED)
    is_early = wave_of(upgrade, report.node) < len(rollout.waves) - 1
    return has_failed and is_early and rollout.on_failure == "rollback"


def select_proofs(reports: Iterable[Report], upgrade: Upgrade | None) -> tuple[Report, ...]:
    """Return the last reports that may matter for this upgrade, or for one yet to arrive."""
    proofs: dict[tuple[int, str], Report] = {}
    for report in map(schemas.restore_upgrade_status, reports):
        status = report.upgrade
        if status is None or (upgrade and status.target < upgrade.target):
            continue
        if status.state == UpgradeState.COMMITTED:
            proofs[status.target, status.release] = report
        elif status.state == UpgradeState.FAILED:
            proofs[status.target, report.node] = report
    return tuple(proofs.values())[-PROOFS_MAX:]


def is_wave_open(upgrade: Upgrade, node: str, release_id: str, reports: Iterable[Report]) -> bool:
    """Return whether a device may install a release, given other devices' verified reports."""
    is_promoted = wave_of(upgrade, node) <= upgrade.wave
    return is_promoted or any(proves_release(each, upgrade, release_id) for each in reports)
