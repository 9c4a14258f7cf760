"""Tracks each device's attempt to switch releases, from the grant to the result.

A permit with ``granted_at`` counts its device as unavailable. A device may act on a permit until it
has received the next one. The hub therefore withdraws an attempt in two steps: it sets ``attempt``
to 0, and clears ``granted_at`` only once the device has reported that assignment.
"""

from msgspec.structs import replace

from edge.documents.upgrades import Upgrade, UpgradePermit
from edge.upgrades.states import ACTIVE_STATES, UpgradeState
from edge.util.units import MINUTE
from hub.upgrades.models import UpgradeDevice

BOOT_MARGIN = 15 * MINUTE
"""Time beyond the deadline for the hand-over, two boots, and the old release's own check."""


def open_attempt(device: UpgradeDevice, now: float) -> UpgradePermit | None:
    """Return the permit under which a device may be down, or None if its attempt has ended."""
    permit = device.permit
    status = device.status
    is_active = status.state in ACTIVE_STATES
    if permit is None or not permit.granted_at:
        # After a restore, the hub may have no record of an attempt that is in progress.
        adopted = UpgradePermit(status.target, status.is_revert, granted_at=now)
        return adopted if is_active else None
    is_same = (status.target, status.is_revert) == (permit.target, permit.is_revert)
    has_result = is_same and status.attempts >= permit.attempt
    has_ended = has_result if permit.attempt else device.has_assignment
    return None if has_ended and not is_active else permit


def is_overdue(permit: UpgradePermit, upgrade: Upgrade, now: float) -> bool:
    """Return whether an attempt should have had a result by now."""
    return now > permit.granted_at + upgrade.rollout.progress_deadline + BOOT_MARGIN


def renew(device: UpgradeDevice, permit: UpgradePermit, *, is_wanted: bool) -> UpgradePermit:
    """Return the permit of an open attempt, withdrawn if it is unwanted or goes unused."""
    state = device.status.state
    is_used = state == UpgradeState.READY or state in ACTIVE_STATES
    return permit if is_wanted and is_used else replace(permit, attempt=0)
