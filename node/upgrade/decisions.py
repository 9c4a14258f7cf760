"""Decides the daemon's next step in an upgrade, and the state that it reports."""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

from edge.documents import Report
from edge.documents.upgrades import REASON_MAX, Release, Upgrade, UpgradePermit, UpgradeStatus
from edge.upgrades import debian_releases, releases, waves
from edge.upgrades.states import UpgradeState
from edge.util.text_utils import join_truncated
from edge.util.units import MIB
from node.rollout.revision_rules import is_maintenance_window_open
from node.rollout.update_clock import UNSET_CLOCK
from node.upgrade.messages import Record

NEWER_UPGRADE = (
    "it has seen a newer upgrade; if that was in another fleet, "
    "remove /var/lib/tutti-upgrade and restart edge-node"
)


class UpgradeInput(Struct, frozen=True, kw_only=True):
    """Everything that the next step depends on."""

    node: str
    version: str
    """The version of Tutti that runs."""
    record: Record
    upgrade: Upgrade | None
    permit: UpgradePermit | None = None
    reports: tuple[Report, ...] = ()
    """Other devices' verified status reports, which the hub has forwarded."""
    is_authorised: bool = True
    """False if the operator who signed the upgrade has since been removed or restricted."""
    is_connected: bool = True
    at: float | None = None
    """The current Unix time; None if the clock is not set, or the upgrade has no window."""
    blocker: str = ""
    """Why the device cannot switch now: a job, a busy workload, a neighbour's reboot."""
    schemas: Mapping[str, int] = {}
    """Deployment → the schema version that its replicas on this device need."""
    proxy_schema: int = 0
    """The schema version that a release needs to reach the hub; 0 without an HTTP proxy."""


class Step(Struct, frozen=True):
    """The state to report, and what to do."""

    state: UpgradeState
    reason: str = ""
    action: Literal["", "stage", "activate"] = ""
    """``stage`` includes the download, unless the step is a revert."""
    is_revert: bool = False


def next_step(inputs: UpgradeInput) -> Step:
    """Return the next step. Only a signed upgrade starts one; the hub can only delay it."""
    record = inputs.record
    upgrade = inputs.upgrade
    if record.phase == "trial":
        return Step(UpgradeState.VERIFYING, is_revert=record.is_revert)
    if record.phase == "control":
        return Step(UpgradeState.ROLLING_BACK, record.reason, is_revert=record.is_revert)
    kind = (record.system, record.architecture)
    release = releases.find_release(upgrade, *kind) if upgrade else None
    if upgrade is None or release is None or upgrade.version < record.version:
        reason = NEWER_UPGRADE if release else f"the upgrade has no release for {' on '.join(kind)}"
        return Step(UpgradeState.UNAFFECTED, reason if upgrade else "")
    is_started = record.target == upgrade.target
    if is_started and record.phase == "failed":
        is_back = not (record.candidate and is_rolling_back(record))
        state = UpgradeState.FAILED if is_back else UpgradeState.ROLLING_BACK
        return Step(state, record.reason, is_revert=record.is_revert)
    if (is_started and record.is_revert) or _must_revert(inputs, upgrade):
        return _revert_step(inputs, upgrade, release)
    return _install_step(inputs, upgrade, release)


def build_status(inputs: UpgradeInput, step: Step) -> UpgradeStatus:
    """Return the status for the hub. An attempt that is under way keeps its own upgrade number."""
    record = inputs.record
    upgrade = inputs.upgrade
    target = upgrade.target if upgrade and not record.is_checking_health else record.target
    is_started = record.is_for(target, is_revert=step.is_revert)
    return UpgradeStatus(
        system=record.system,
        architecture=record.architecture,
        release=releases.release_id_or_empty(record.running),
        capacity=record.capacity,
        target=target,
        is_revert=step.is_revert,
        state=step.state.value,
        attempts=record.attempts if is_started else 0,
        reason=step.reason[:REASON_MAX],
    )


def is_rolling_back(record: Record) -> bool:
    """Return whether a trial has failed, and the failed release has not been stopped yet."""
    has_failed = record.phase in {"control", "failed"}
    return has_failed and releases.release_id_or_empty(record.running) == record.candidate


def _must_revert(inputs: UpgradeInput, upgrade: Upgrade) -> bool:
    permit = inputs.permit
    is_ordered = permit is not None and permit.target == upgrade.target and permit.is_revert
    is_justified = any(waves.justifies_revert(each, upgrade) for each in inputs.reports)
    return upgrade.action == "abort" or (is_ordered and is_justified)


def _revert_step(inputs: UpgradeInput, upgrade: Upgrade, release: Release) -> Step:
    record = inputs.record
    has_switched = record.is_revert or record.phase == "committed"
    if record.running != release:
        return Step(UpgradeState.REVERTED, is_revert=True)
    if record.target != upgrade.target or not has_switched:
        reason = "it keeps the release, because this upgrade did not install it"
        return Step(UpgradeState.UNAFFECTED, reason, is_revert=True)
    # The refused attempt records the revert, so this state outlasts the hub's permit.
    if record.is_revert and record.revert_problem:
        return Step(UpgradeState.COMMITTED, record.revert_problem, is_revert=True)
    if reason := _unreadable_reason(inputs, record.schema):
        return Step(UpgradeState.BLOCKED, reason, is_revert=True)
    return _switch_step(inputs, upgrade, is_revert=True)


def _install_step(inputs: UpgradeInput, upgrade: Upgrade, release: Release) -> Step:
    record = inputs.record
    permit = inputs.permit
    if record.running == release:
        # A release that has just failed still runs for a moment. It must not open later waves.
        return Step(UpgradeState.PENDING if is_rolling_back(record) else UpgradeState.COMMITTED)
    if reason := _outdated_reason(inputs, upgrade, release):
        return Step(UpgradeState.UNAFFECTED, reason)
    unfit = _lower_debian_reason(record, release) or _too_large_reason(record, release)
    if reason := unfit or _unreadable_reason(inputs, release.schema):
        return Step(UpgradeState.BLOCKED, reason)
    if upgrade.action == "pause":
        return Step(UpgradeState.PENDING, "the upgrade is paused")
    is_open = waves.is_wave_open(upgrade, inputs.node, releases.release_id(release), inputs.reports)
    if permit is None or permit.target != upgrade.target or permit.is_revert or not is_open:
        return Step(UpgradeState.PENDING)
    return _switch_step(inputs, upgrade, is_revert=False)


def _outdated_reason(inputs: UpgradeInput, upgrade: Upgrade, release: Release) -> str:
    """Return why the upgrade is older than what the device runs, or ""."""
    record = inputs.record
    if upgrade.target <= record.floor:
        return "its card was built after this upgrade was signed"
    if record.target == upgrade.target and record.phase == "committed":
        return "another release was installed by hand since"
    # A newly installed package has no counter that would reject a replayed upgrade.
    is_older = releases.version_key(release.version) < releases.version_key(inputs.version)
    if record.running is None and is_older:
        return f"it runs Tutti {inputs.version}, which is newer than {release.version}"
    return ""


def _lower_debian_reason(record: Record, release: Release) -> str:
    """Return why the updater would refuse a system's Debian release, which saves the download."""
    running = debian_releases.number_of_release(record.running) if record.running else 0
    return debian_releases.downgrade_reason(running, debian_releases.number_of_release(release))


def _too_large_reason(record: Record, release: Release) -> str:
    """Return why a firmware image does not fit into the device's system partition, or ""."""
    root = releases.find_blob(release, releases.ROOT_BLOB)
    if root is not None and 0 < record.capacity < root.size:
        sizes = f"needs {-(-root.size // MIB)} MiB, but its slot has {record.capacity // MIB} MiB"
        return f"the system {sizes}; build a smaller one"
    return ""


def _unreadable_reason(inputs: UpgradeInput, schema: int) -> str:
    """Return why a release with this schema version (0 if unknown) cannot be used, or "".

    The health gate is not enough: the hub may unassign a replica that the release cannot
    read, which looks like a move.
    """
    if 0 < schema < inputs.proxy_schema:
        advice = "open a direct route, and remove the proxy first"
        return f"the older release cannot reach the hub through a proxy; {advice}"
    names = sorted(name for name, needed in inputs.schemas.items() if 0 < schema < needed)
    if not names:
        return ""
    advice = "deploy without the newer features, or drain the device"
    return f"the older release cannot run {join_truncated(names)}; {advice}"


def _switch_step(inputs: UpgradeInput, upgrade: Upgrade, *, is_revert: bool) -> Step:
    record = inputs.record
    permit = inputs.permit
    if not inputs.is_authorised:
        reason = "the operator who signed the upgrade is no longer authorised; sign a new one"
        return Step(UpgradeState.BLOCKED, reason, is_revert=is_revert)
    if not record.is_for(upgrade.target, is_revert=is_revert) or record.phase != "staged":
        return Step(UpgradeState.DOWNLOADING, action="stage", is_revert=is_revert)
    reason = inputs.blocker
    is_open = is_maintenance_window_open(upgrade.rollout.window, inputs.at, inputs.node)
    if not (is_open or is_revert):
        reason = UNSET_CLOCK if inputs.at is None else "waiting for its update window"
    if not inputs.is_connected:
        reason = "waiting for the hub"
    if reason:
        return Step(UpgradeState.WAITING, reason, is_revert=is_revert)
    expected = (upgrade.target, is_revert, record.attempts + 1)
    if permit is None or (permit.target, permit.is_revert, permit.attempt) != expected:
        return Step(UpgradeState.READY, record.reason, is_revert=is_revert)
    return Step(UpgradeState.INSTALLING, action="activate", is_revert=is_revert)
