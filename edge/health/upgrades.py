"""Devices whose upgrade has rolled back, is blocked or has no result."""

from collections.abc import Iterator

from msgspec import structs

from edge.api.upgrades import UpgradeDeviceRow
from edge.health.problems import Kind, Problem, Severity, Subject
from edge.health.rows import FleetRows
from edge.rollout import windows
from edge.upgrades.states import UpgradeState

SKIP_ADVICE = "`edgectl upgrade resume` skips it"
STATUS_COMMAND = "edgectl upgrade status"


def check_progress(rows: FleetRows) -> Iterator[Problem]:
    """Yield the devices that need an operator. Skipping a device or aborting acknowledges it."""
    progress = rows.upgrade
    order = rows.ledger.upgrade
    is_aborted = order is not None and order.action == "abort"
    is_explained = False
    for row in progress.devices:
        if (problem := _check_device(rows, row)) is None:
            continue
        is_acknowledged = row.is_skipped or (is_aborted and not (row.is_stuck or row.is_revert))
        if not is_acknowledged:
            is_explained |= problem.needs_attention
            yield problem
        elif problem.kind is not Kind.UPGRADE_WAITING:
            yield structs.replace(
                problem, kind=Kind.UPGRADE_SKIPPED, severity="notice", advice=STATUS_COMMAND
            )
    if progress.phase in {"paused", "halted"} and not is_explained:
        subject = Subject(f"upgrade {progress.target}")
        summary = f"{subject.name} is {progress.phase}"
        yield Problem(Kind.UPGRADE_PAUSED, subject, "notice", summary, STATUS_COMMAND)


def _check_device(rows: FleetRows, row: UpgradeDeviceRow) -> Problem | None:
    subject = Subject(row.name, site=row.site, node=row.name)
    step = f"{'the undo of ' if row.is_revert else ''}upgrade {rows.upgrade.target}"
    if row.is_stuck:
        reason = f"it is still {row.state}" if row.is_online else "it is offline"
        summary = f"{step} has no result from {row.name}: {reason}"
        remedy = f"edgectl logs --system {row.name}" if row.is_online else "power-cycle it"
        return Problem(Kind.UPGRADE_STUCK, subject, "error", summary, f"{remedy}; {SKIP_ADVICE}")
    if row.state == UpgradeState.BLOCKED:
        severity: Severity = "error" if row.is_revert else "notice"
        summary = f"{step} is blocked on {row.name}: {row.reason}"
        advice = f"edgectl describe node {row.name}; {SKIP_ADVICE}"
        return Problem(Kind.UPGRADE_BLOCKED, subject, severity, summary, advice)
    if row.state == UpgradeState.FAILED:
        summary = f"{step} was rolled back on {row.name}: {row.reason}"
        is_undone = rows.upgrade.phase in {"reverting", "reverted"} and not row.is_revert
        accept = "`edgectl upgrade abort` accepts the rollback" if is_undone else SKIP_ADVICE
        advice = f"`edgectl logs --system --failed-upgrade {row.name}` shows its log; {accept}"
        return Problem(Kind.UPGRADE_FAILED, subject, "error", summary, advice)
    if _is_kept_waiting(rows, row):
        summary = f"{step} is waiting for {row.name}: {row.reason or row.state}"
        advice = "if this lasts, remove the cause or open the next wave: `edgectl upgrade promote`"
        return Problem(Kind.UPGRADE_WAITING, subject, "notice", summary, advice)
    return None


def _is_kept_waiting(rows: FleetRows, row: UpgradeDeviceRow) -> bool:
    """Return whether a device waits for something other than its window or its turn.

    A handover that keeps failing cycles through all three states. A device that is ready and
    chosen to reboot also waits for its site's gateway to move.
    """
    upgrade = rows.ledger.upgrade
    window = upgrade.rollout.window if upgrade and not row.is_revert else None
    is_chosen = row.state == UpgradeState.READY and row.name in rows.next_to_reboot
    is_waiting = is_chosen or row.state in {UpgradeState.WAITING, UpgradeState.INSTALLING}
    if not (is_waiting and row.is_online):
        return False
    return window is None or windows.is_open(window, rows.now, row.name)
