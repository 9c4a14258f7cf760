"""Formats the progress of an upgrade, and decides how a watch ends."""

import math
from collections import defaultdict

from msgspec.structs import replace

from edge.api.upgrades import UpgradeDeviceRow, UpgradeProgress
from edge.tools.ctl.waiting.operation import Operation, Progress
from edge.upgrades.states import UpgradeState
from edge.util.text_utils import join_truncated, pluralise

DONE_STATES = frozenset({UpgradeState.COMMITTED, UpgradeState.REVERTED, UpgradeState.UNAFFECTED})


def failed_devices(progress: UpgradeProgress) -> list[UpgradeDeviceRow]:
    """Return the devices that have failed, are stuck, or cannot go back."""
    return [
        each
        for each in progress.devices
        if each.is_stuck
        or each.state == UpgradeState.FAILED
        or (each.is_revert and each.state in {UpgradeState.BLOCKED, UpgradeState.COMMITTED})
    ]


def is_blocked(device: UpgradeDeviceRow) -> bool:
    """Return whether a device is blocked, or retries the step that blocked it.

    During each retry, a device reports a download, with its last error as the reason.
    """
    is_retrying = device.state == UpgradeState.DOWNLOADING and bool(device.reason)
    return device.state == UpgradeState.BLOCKED or is_retrying


def format_progress(progress: UpgradeProgress) -> list[str]:
    """Return the phase, the open waves, and the devices that are busy or need attention."""
    if not progress.target:
        return ["No upgrade has been signed."]
    reason = f": {progress.reason}" if progress.reason else ""
    lines = [f"upgrade {progress.target}: {progress.phase}{reason}"]
    for number, wave in enumerate(progress.waves, start=1):
        counts = f"{wave.committed}/{wave.devices} committed" + (
            "" if wave.is_open else ", not open"
        )
        if wave.devices:
            lines.append(f"wave {number} of {len(progress.waves)}: {counts}")
    names = defaultdict[str, list[str]](list)
    for device in progress.devices:
        is_queued = device.state == UpgradeState.PENDING and device.wave > progress.wave
        is_idle = device.state in DONE_STATES and not (
            device.reason or _is_not_undone(progress, device)
        )
        if not (is_queued or is_idle):
            names[_describe(device)].append(device.name)
    return [*lines, *(f"{join_truncated(group)}: {text}" for text, group in names.items())]


def _is_not_undone(progress: UpgradeProgress, device: UpgradeDeviceRow) -> bool:
    return progress.phase == "reverted" and device.state == UpgradeState.COMMITTED


def _describe(device: UpgradeDeviceRow) -> str:
    flags = {
        "undoing": device.is_revert and device.state not in DONE_STATES,
        "not undone": device.is_revert and device.state == UpgradeState.COMMITTED,
        "stuck": device.is_stuck,
        "skipped": device.is_skipped,
        "offline": not (device.is_online or device.closed_until),
        f"closed until {device.closed_until}": bool(device.closed_until),
    }
    state = ", ".join((device.state, *(name for name, is_set in flags.items() if is_set)))
    return f"{state}: {device.reason}" if device.reason else state


def format_left_out(progress: UpgradeProgress) -> list[str]:
    """Return warnings about the devices that a finished upgrade has not changed."""
    failed = {each.name for each in failed_devices(progress)}
    others = [each for each in progress.devices if each.name not in failed]
    groups = {
        "no updater": list(progress.without_updater),
        "not changed by this upgrade": [
            e.name for e in others if e.state == UpgradeState.UNAFFECTED
        ],
        "not finished (offline or skipped)": [e.name for e in others if e.state not in DONE_STATES],
        "not undone (offline or skipped)": [e.name for e in others if _is_not_undone(progress, e)],
    }
    return [f"warning: {why}: {join_truncated(names)}" for why, names in groups.items() if names]


class FleetUpgrade(Operation[UpgradeProgress], kw_only=True):
    """An upgrade of the devices; ``version`` is that of its signed order."""

    target: int
    version: int = 0
    is_abort: bool = False
    """Whether success means that every device runs its earlier release."""

    def progress(self, status: UpgradeProgress, _elapsed: float, /) -> Progress:
        if status.version < self.version:
            return Progress("running")
        outcome = _classify(status, self.target, is_abort=self.is_abort)
        warnings = format_left_out(status) if outcome.state == "done" else []
        return replace(outcome, lines=format_progress(status), notices=warnings)

    @property
    def subject(self) -> str:
        return f"upgrade {self.target}"

    @property
    def advice(self) -> str:
        return "it continues: see `edgectl upgrade status`"

    @property
    def default_timeout(self) -> float:
        return math.inf


def _classify(progress: UpgradeProgress, target: int, *, is_abort: bool) -> Progress:
    subject = f"upgrade {target}"
    if progress.target > target:
        problem = f"cannot finish {subject}: upgrade {progress.target} was signed meanwhile"
        return Progress("superseded", problem)
    failed = [each for each in failed_devices(progress) if each.is_revert or not is_abort]
    causes = join_truncated(
        (f"{e.name}: {e.reason or 'no result'}" for e in failed), separator="; "
    )
    busy = (e for e in progress.devices if e.is_online and e.state not in DONE_STATES)
    is_held_up = any(e.is_revert and e.state != UpgradeState.COMMITTED for e in failed)
    cannot_revert = is_held_up and set(busy) <= {*failed_devices(progress)}
    match "halted" if progress.phase == "reverting" and cannot_revert else progress.phase:
        case "reverted" if is_abort and not failed:
            return Progress("done", f"{subject} is undone")
        case "complete" if not failed:
            count = sum(each.state == UpgradeState.COMMITTED for each in progress.devices)
            return Progress("done", f"{subject} committed on {pluralise(count, 'device')}")
        case "paused":
            problem = f"{subject} is paused; continue with `edgectl upgrade resume`"
        case "halted":
            advice = "`edgectl upgrade resume` skips these devices"
            if not (is_abort or progress.phase == "reverting"):
                advice += ", and `edgectl upgrade abort` undoes the upgrade"
            problem = f"{subject} has halted: {causes or progress.reason}; {advice}"
        case "reverted" if not is_abort:
            problem = f"{subject} was rolled back: {causes or progress.reason}"
        case "complete" | "reverted":
            problem = f"{subject} {'was not undone' if is_abort else 'failed'} on {causes}"
        case _:
            return Progress("running")
    return Progress("failed", problem)
