"""Decides whether a replica may run the revision that the hub assigned.

Rules (docs/adr/0011-rollouts.md); N is the newest stored revision, and F its rollback
target:

- N is allowed if there is no rollout or no F, or if N is already running.
- Otherwise N needs this device's rollout wave to be open: it is the first wave, N passed in the
  previous wave, or the operator promoted that far (later orders for N keep that promotion). N is
  never allowed after it failed here or was aborted. A running replica is updated only during the
  maintenance window.
- A revision that was admitted before is allowed again if the saved replica list was damaged, so
  that the replica does not stop for lack of other devices' health reports.
- A revision that failed for this replica may still be assigned, because the hub may not know yet.
  `node.rollout.rollback` decides what runs instead.
- F is allowed unless the replica is at N. A rollback from N needs a cause: N failed here,
  it failed elsewhere and the rollout says to roll back, or it was aborted.
- The current revision is always allowed, and everything else is refused.
"""

from collections.abc import Mapping

from msgspec import Struct, field

from edge.documents import Control, Deployment
from edge.model import ReplicaPlace
from edge.rollout import windows
from edge.rollout.shapes import Rollout, Window
from edge.rollout.waves import wave_of
from edge.text_utils import pluralise
from edge.trust import evidence
from node.rollout.health_reports import PeerHealthReports

SignedDeploymentRevisions = Mapping[tuple[str, int], Deployment]
"""Signed deployments by name and revision: newest, rollback targets and running."""


class RolloutGates(Struct, frozen=True, kw_only=True):
    """The state that allows or blocks a change of revision on this device."""

    proofs: PeerHealthReports = field(default_factory=PeerHealthReports)
    controls: Mapping[str, Control] = field(default_factory=dict)
    """The operator's newest rollout order (promote, abort) for each deployment."""
    failed_revisions: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each revision that failed on this device."""
    admitted: frozenset[tuple[str, int]] = frozenset()
    """(Replica, revision) of each revision that was admitted before."""
    failed_slots: frozenset[tuple[str, int]] = frozenset()
    """(Replica, revision) of each failure."""
    at: float | None = None
    """Seconds since the epoch; None if the device's clock is not set."""

    def is_aborted(self, newest: Deployment) -> bool:
        """Return whether the operator's latest signed rollout command aborts this revision."""
        order = self.controls.get(newest.name)
        return order is not None and (order.target, order.action) == (newest.version, "abort")

    def has_revision_failed(self, newest: Deployment) -> bool:
        """Return whether there is a cause to roll back from a revision."""
        key = (newest.name, newest.version)
        if key in self.failed_revisions or self.is_aborted(newest):
            return True
        rollout = newest.rollout
        rolls_back = rollout is not None and rollout.on_failure == "rollback"
        return rolls_back and self.proofs.any_device_reported_failure(*key)


class RevisionDecision(Struct, frozen=True, kw_only=True):
    """Whether a revision may run here: now, later, or not at all (``problem``)."""

    problem: str = ""
    is_deferred: bool = False
    """It may run once its maintenance window opens; the old one runs until then."""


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
        return _check_update(current, newest, gates, node)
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

    That is ``last_revision`` (0 if unknown) if it is stored and allowed here. Otherwise
    it is the rollback target or, for availability, the newest revision.
    """
    can_go_back = (newest.name, newest.fallback) in revisions
    if not can_go_back or newest.rollout is None:
        return newest.version
    if last_revision == newest.fallback or _check_update(None, newest, gates, node).problem:
        return newest.fallback
    return newest.version


def is_maintenance_window_open(window: Window, at: float | None, node: str) -> bool:
    """Return whether the maintenance window is open; never if the time is unknown."""
    if at is None or windows.malformed(window):
        return False
    return windows.is_open(window, at, node)


def _check_update(
    current: ReplicaPlace | None, newest: Deployment, gates: RolloutGates, node: str
) -> RevisionDecision:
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
    if current is None or window is None or is_maintenance_window_open(window, gates.at, node):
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
