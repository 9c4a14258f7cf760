"""Alert rules for devices whose upgrade has rolled back, is blocked or has no result."""

from collections.abc import Iterator

from edge.api.upgrades import UpgradeDeviceRow
from edge.rollout import windows
from edge.upgrades.states import UpgradeState
from hub.alerts.inputs import AlertInput
from hub.alerts.models import AlertKind, DetectedProblem

BLOCKED_ALERT_DELAY = 300.0
"""Seconds before a blocked device raises an alert, because its next try may succeed."""
WAITING_ALERT_DELAY = 3600.0
"""Seconds for which a device may wait for its switch, beyond the limit of any busy probe."""


def check_upgrades(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the devices that need an operator. Skipping a device or aborting acknowledges it."""
    progress = snapshot.upgrade.progress
    upgrade = snapshot.view.ledger.upgrade
    is_aborted = upgrade is not None and upgrade.action == "abort"
    skip = "`edgectl upgrade resume` skips it"
    waiting_delay = WAITING_ALERT_DELAY + _longest_busy_limit(snapshot) if upgrade else 0.0
    for row in (each for each in progress.devices if not each.is_skipped):
        step = f"{'the undo of ' if row.is_revert else ''}upgrade {progress.target}"
        kind: AlertKind = "upgrade-stuck"
        delay = 0.0
        if row.is_stuck:
            reason = f"it is still {row.state}" if row.is_online else "it is offline"
            text = f"{step} has no result from {row.name}: {reason}"
            check = f"edgectl logs --system {row.name}" if row.is_online else "power-cycle it"
            advice = f"{check}; {skip}"
        elif is_aborted and not row.is_revert:
            continue
        elif row.state == UpgradeState.BLOCKED:
            text = f"{step} is blocked on {row.name}: {row.reason}"
            advice = f"edgectl describe node {row.name}; {skip}"
            delay = BLOCKED_ALERT_DELAY
        elif _is_kept_waiting(row, snapshot):
            text = f"{step} cannot start on {row.name}: {row.reason or row.state}"
            advice = "remove the cause, or open the next wave with `edgectl upgrade promote`"
            delay = waiting_delay
        elif row.state == UpgradeState.FAILED:
            kind = "upgrade-failed"
            text = f"{step} was rolled back on {row.name}: {row.reason}"
            is_undone = progress.phase in {"reverting", "reverted"} and not row.is_revert
            accept = "`edgectl upgrade abort` accepts the rollback" if is_undone else skip
            advice = f"`edgectl logs --system --failed-upgrade {row.name}` shows its log; {accept}"
        else:
            continue
        yield DetectedProblem(
            kind=kind, subject=row.name, site=row.site, text=text, advice=advice, delay=delay
        )


def _is_kept_waiting(row: UpgradeDeviceRow, snapshot: AlertInput) -> bool:
    """Return whether a device waits for something other than its window or its turn.

    A handover that keeps failing cycles through all three states. A device that is ready and
    chosen to reboot also waits for its site's gateway to move.
    """
    upgrade = snapshot.view.ledger.upgrade
    window = upgrade.rollout.window if upgrade and not row.is_revert else None
    is_chosen = row.state == UpgradeState.READY and row.name in snapshot.upgrade.rebooting
    is_waiting = is_chosen or row.state in {UpgradeState.WAITING, UpgradeState.INSTALLING}
    if not (is_waiting and row.is_online):
        return False
    return window is None or windows.is_open(window, snapshot.now, row.name)


def _longest_busy_limit(snapshot: AlertInput) -> float:
    deployments = snapshot.view.ledger.deployments.values()
    return max((w.busy.at_most for e in deployments for w in e.workloads if w.busy), default=0.0)
