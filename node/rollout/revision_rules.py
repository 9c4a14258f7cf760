"""Decides whether a replica may run the revision that the hub assigned.

Rules (docs/adr/0011-rollouts.md):

- The revision that the replica already runs is always allowed.
- The newest revision is allowed if it has no rollout settings or no rollback target. Otherwise this
  device's rollout wave must be open: it is the first wave, the revision passed in the previous
  wave, or an operator promoted it that far. A running replica also waits for the maintenance
  window.
- The newest revision is refused after it failed on this device or was aborted.
- The rollback target is allowed. If the replica runs the newest revision, that one must first have
  failed here, been aborted, or failed elsewhere in a rollout that is set to roll back.
- A revision that was accepted before is allowed again if the saved replica list was damaged, so
  that the replica does not stop for lack of other devices' health reports.
- A revision that failed for this replica may still be assigned, because the hub may not know yet.
  `node.rollout.rollback` decides what runs instead.
- Everything else is refused.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.documents import Control, Deployment
from edge.model import ReplicaPlace
from edge.names import deployment_of
from edge.rollout import windows
from edge.rollout.shapes import Rollout, Window
from edge.rollout.waves import wave_of
from edge.text_utils import pluralise
from edge.trust import evidence
from node.rollout.health_reports import PeerHealthReports

SignedDeploymentRevisions = Mapping[tuple[str, int], Deployment]
"""(Name, revision) → deployment, for the newest, running and rollback revisions."""


class RolloutGates(Struct, frozen=True, kw_only=True):
    """The state that allows or blocks a change of revision on this device."""

    proofs: PeerHealthReports = field(default_factory=PeerHealthReports)
    controls: Mapping[str, Control] = field(default_factory=dict)
    """The operator's latest rollout command (promote or abort), by deployment name."""
    failed_revisions: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each revision that failed on this device."""
    admitted: frozenset[tuple[str, int]] = frozenset()
    """(Replica ID, revision) of each update that this device has already accepted."""
    failed_slots: frozenset[tuple[str, int]] = frozenset()
    """(Replica ID, revision) of each update that failed on this device."""
    is_ahead: bool = False
    """Whether the assignment came in an offline bundle, so that no hub steers the rollout."""
    is_catching_up: bool = False
    """Whether the neighbours' reports must still be fetched before an offline update begins."""
    at: float | None = None
    """The current time in seconds since the epoch; None if the device's clock is not set."""

    def is_aborted(self, newest: Deployment) -> bool:
        """Return whether the operator's latest signed rollout command aborts this revision."""
        order = self.controls.get(newest.name)
        return order is not None and (order.target, order.action) == (newest.version, "abort")

    def has_revision_failed(self, newest: Deployment) -> bool:
        """Return whether a revision must be rolled back, because it failed or was aborted."""
        key = (newest.name, newest.version)
        if key in self.failed_revisions or self.is_aborted(newest):
            return True
        rollout = newest.rollout
        rolls_back = rollout is not None and rollout.on_failure == "rollback"
        return rolls_back and self.proofs.any_device_reported_failure(*key)


class RevisionDecision(Struct, frozen=True, kw_only=True):
    """Whether a revision may run on this device now, later, or never (``problem`` says why)."""

    problem: str = ""
    is_deferred: bool = False
    """Whether the update waits for its maintenance window, while the old revision runs on."""


REVISION_ALLOWED = RevisionDecision()
REVISION_DEFERRED = RevisionDecision(is_deferred=True)


def check_revision_change(
    place: ReplicaPlace,
    current: ReplicaPlace | None,
    newest: Deployment,
    gates: RolloutGates,
    node: str,
) -> RevisionDecision:
    """Decide whether a replica's newly assigned revision may replace its current one.

    ``node`` is this device's name.
    """
    key = (place.slot, place.version)
    if current is not None and current.version == place.version:
        return REVISION_ALLOWED
    if key in gates.failed_slots or (current is None and key in gates.admitted):
        return REVISION_ALLOWED
    if place.version == newest.version:
        return check_update(newest, gates, node, is_running=current is not None)
    if newest.fallback and place.version == newest.fallback:
        return _check_rollback(current, newest, gates)
    problem = f"the hub assigned revision {place.version}, but the newest is {newest.version}"
    return RevisionDecision(problem=problem)


def revision_for_failover(
    newest: Deployment,
    last_revision: int,
    revisions: SignedDeploymentRevisions,
    gates: RolloutGates,
    node: str,
) -> int:
    """Return the revision to run when taking over a replica from a neighbour.

    It is the rollback target if the replica last ran that revision, even if it is not stored: the
    newest may have failed. It is also the rollback target if that is stored and the newest revision
    is not allowed here yet. Otherwise it is the newest revision.
    """
    if newest.rollout is None or not newest.fallback:
        return newest.version
    if last_revision == newest.fallback:
        return newest.fallback
    if (newest.name, newest.fallback) not in revisions:
        return newest.version
    has_failed = gates.proofs.any_device_reported_failure(newest.name, newest.version)
    if gates.is_ahead and has_failed:
        return newest.fallback
    admitted = {(deployment_of(slot), version) for slot, version in gates.admitted}
    if (newest.name, newest.version) in admitted and not gates.has_revision_failed(newest):
        return newest.version  # another replica runs it here, so this device's wave is open
    is_refused = check_update(newest, gates, node, is_running=False).problem
    return newest.fallback if is_refused else newest.version


def missing_rollback_targets(
    newest: Iterable[Deployment], revisions: SignedDeploymentRevisions
) -> frozenset[tuple[str, int]]:
    """Return the deployment name and revision of each rollback target that is not stored."""
    targets = ((each.name, each.fallback) for each in newest if each.rollout and each.fallback)
    return frozenset(each for each in targets if each not in revisions)


def is_maintenance_window_open(window: Window, at: float | None, node: str) -> bool:
    """Return whether the maintenance window is open; never if the time is unknown."""
    if at is None or windows.malformed(window):
        return False
    return windows.is_open(window, at, node)


def check_update(
    newest: Deployment, gates: RolloutGates, node: str, *, is_running: bool
) -> RevisionDecision:
    """Decide whether a replica may begin the newest revision; a running one needs the window."""
    rollout = newest.rollout
    if rollout is None or not newest.fallback:
        return REVISION_ALLOWED
    about = f"revision {newest.version}"
    if (newest.name, newest.version) in gates.failed_revisions:
        return RevisionDecision(problem=f"{about} already failed on this device")
    if gates.is_aborted(newest):
        return RevisionDecision(problem=f"the operator aborted {about}")
    if problem := _closed_wave(newest, rollout, gates, node):
        return RevisionDecision(problem=problem)
    window = rollout.window
    if not is_running or window is None or is_maintenance_window_open(window, gates.at, node):
        return REVISION_ALLOWED
    return REVISION_DEFERRED


def _closed_wave(newest: Deployment, rollout: Rollout, gates: RolloutGates, node: str) -> str:
    wave = wave_of(newest.name, rollout, node)
    if wave == 0:
        return ""
    control = gates.controls.get(newest.name)
    if control is not None and control.target == newest.version and control.wave >= wave:
        return ""
    results = gates.proofs.results_for_revision(newest.name, newest.version)
    if evidence.is_enough(newest.name, rollout, wave, results):
        return ""
    needed = pluralise(evidence.needed(newest.name, rollout, wave), "device")
    turn = f"this device is in rollout wave {wave + 1} of {len(rollout.waves)}"
    return f"{turn}; revision {newest.version} must first be healthy on {needed} of wave {wave}"


def _check_rollback(
    current: ReplicaPlace | None, newest: Deployment, gates: RolloutGates
) -> RevisionDecision:
    if current is None or current.version != newest.version or gates.has_revision_failed(newest):
        return REVISION_ALLOWED
    problem = f"no device reports that revision {newest.version} failed"
    return RevisionDecision(problem=f"cannot roll back to revision {newest.fallback}: {problem}")
