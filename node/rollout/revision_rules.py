"""Decides whether the state of a rollout lets a replica change to a revision.

Rules (docs/adr/0011-rollouts.md):

- The revision that the replica already runs is always allowed.
- At a held site, the revision of the hold is allowed at once, and no other.
- The newest revision is allowed at once if it has no rollout settings or no rollback target. In a
  default rollout, only the hub holds devices back.
- The revision to which the site has switched its layout is always allowed.
- Otherwise this device's wave must be open. The first wave is always open. A later one opens when
  the revision has passed in the previous wave, or when an operator promotes it that far.
  `edge.trust.moved_canaries` has the rules for a canary that has left its device.
- A running replica also waits for the update window.
- The newest revision is refused after it failed on this device or was aborted. Under an offline
  bundle, a failure on any device is enough.
- The rollback target is allowed. A replica at an older revision waits for the update window first.
  A replica at the newest revision goes back only for one of these reasons:
  - That revision has failed here, or was aborted.
  - It has failed on another device, and the rollout is set to roll back.
- A replica that skipped the rollback target may roll back to the revision that it ran instead.
- If sites may wait for their updates, a blank device may start the revision that its site runs.
- Everything else is refused.
"""

from collections.abc import Container, Iterable, Mapping
from typing import Literal

from msgspec import Struct, field

from edge.documents import Control, Deployment
from edge.model import ReplicaPlace
from edge.names import deployment_of
from edge.rollout import windows
from edge.rollout.shapes import Rollout, Window
from edge.rollout.waves import spread_key, wave_of
from edge.trust import evidence, moved_canaries, rule_evidence
from edge.util.text_utils import join_truncated, pluralise
from node.rollout import migrations
from node.rollout.health_reports import PeerHealthReports
from node.rollout.migrations import Migrations

DeploymentsByRevision = Mapping[tuple[str, int], Deployment]
"""(Name, revision) → deployment, for the newest, running and rollback revisions."""


class Candidate(Struct, frozen=True):
    """A replica at a revision that it might run."""

    place: ReplicaPlace
    source: Literal["assignment", "bundle", "takeover", "fallback", "current", "rollback"]
    """The candidate's origin. A ``fallback`` is tried only if the one before it is ``closed``."""
    is_admitted: bool = False
    """Whether this device's own records allow the revision, so that no wave needs to be open."""


Candidates = tuple[Candidate, ...]


class RolloutGates(Struct, frozen=True, kw_only=True):
    """The state that allows or blocks a change of revision on this device."""

    site: str = ""
    """The device's site, as an operator signed it."""
    site_values: Mapping[str, str] = {}
    proofs: PeerHealthReports = field(default_factory=PeerHealthReports)
    controls: Mapping[str, Control] = field(default_factory=dict)
    """The operator's latest rollout command (promote or abort), by deployment name."""
    emergencies: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each revision for which an operator has signed ``--now``."""
    failed_revisions: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each revision that failed on this device."""
    admitted: frozenset[tuple[str, int]] = frozenset()
    """(Replica ID, revision) of each update that this device has already accepted."""
    failed_slots: frozenset[tuple[str, int]] = frozenset()
    """(Replica ID, revision) of each update that failed on this device."""
    previous: Mapping[str, int] = field(default_factory=dict)
    """Replica ID → the revision that it ran before its last update, while that is recorded."""
    moved_here: Mapping[str, int] = field(default_factory=dict)
    """Deployment → the newest revision that has passed for a replica that moved here, or 0."""
    unaffected: Container[tuple[str, int]] = frozenset()
    """(Replica ID, revision) of each update that leaves its replica as it runs."""
    migrations: Migrations = field(default_factory=dict)
    switched: frozenset[tuple[str, int]] = frozenset()
    """(Deployment, revision) of each site switch. It has opened all waves, and cannot be halted."""
    held: Mapping[str, int] = field(default_factory=dict)
    """Deployment → the revision on which an operator holds this site. It is never rolled back."""
    is_ahead: bool = False
    """Whether the assignment came in an offline bundle, so that no hub steers the rollout."""
    is_catching_up: bool = False
    """Whether the neighbours' reports must still be fetched before an offline update begins."""
    at: float | None = None
    """The current Unix time; None if the clock is not set, or no deployment has a window."""

    def is_aborted(self, newest: Deployment) -> bool:
        """Return whether the operator's latest signed rollout command aborts this revision."""
        order = self.controls.get(newest.name)
        return order is not None and (order.target, order.action) == (newest.version, "abort")

    def is_emergency(self, newest: Deployment) -> bool:
        """Return whether an operator has signed ``--now`` for a revision.

        Its update then ignores update windows and `busy` probes.
        """
        return (newest.name, newest.version) in self.emergencies

    def has_revision_failed(self, newest: Deployment) -> bool:
        """Return whether a revision must be rolled back, because it failed or was aborted."""
        key = (newest.name, newest.version)
        if newest.name in self.held or self.oldest_safe_revision(newest) > newest.fallback:
            return False
        if key in self.failed_revisions or self.is_aborted(newest):
            return True
        rollout = newest.effective_rollout
        rolls_back = rollout is not None and rollout.on_failure == "rollback"
        return rolls_back and self.proofs.any_device_reported_failure(*key)

    def oldest_safe_revision(self, newest: Deployment, workload: str = "") -> int:
        """Return the oldest revision to which a default rollout may return a workload; 0 for any.

        Without ``workload``, the result covers the whole deployment. An abort or a hold lifts the
        limit.
        """
        if not newest.has_default_rollout or self.is_aborted(newest) or newest.name in self.held:
            return 0
        return migrations.oldest_safe_revision(self.migrations, newest.name, workload)

    def is_halted_offline(self, newest: Deployment) -> bool:
        """Return whether a revision has failed on any device, with no hub to halt its rollout."""
        key = (newest.name, newest.version)
        return self.is_ahead and self.proofs.any_device_reported_failure(*key)

    def has_run(self, name: str, *, after: int) -> bool:
        """Return whether this device has accepted a later revision of a deployment."""
        known = (*self.admitted, *self.failed_slots, *self.previous.items())
        return any(deployment_of(slot) == name and version > after for slot, version in known)

    def has_begun_here(self, newest: Deployment) -> bool:
        """Return whether a local replica runs a revision, whose wave must therefore be open."""
        if self.has_revision_failed(newest) or self.is_halted_offline(newest):
            return False
        admitted = {(deployment_of(slot), version) for slot, version in self.admitted}
        return (newest.name, newest.version) in admitted


class Obstacle(Struct, frozen=True):
    """Why a replica cannot run a revision now.

    - ``invalid``: the operator has signed nothing that allows it.
    - ``closed``: the rollout has not reached this device, or has ended.
    - ``window``: the update waits for its update window.
    - ``failed``: the revision has failed for this replica.
    """

    code: Literal["invalid", "closed", "window", "failed"]
    problem: str = ""


def check_revision_change(
    place: ReplicaPlace,
    current: ReplicaPlace | None,
    newest: Deployment,
    gates: RolloutGates,
    node: str,
) -> Obstacle | None:
    """Return why a revision must not replace a replica's current one, or None.

    ``node`` is this device's name.
    """
    if current is not None and current.version == place.version:
        return None
    if held := gates.held.get(newest.name):
        problem = f"an operator holds this site on revision {held}"
        return None if place.version == newest.version else Obstacle("closed", problem)
    if place.version == newest.version:
        return check_update(newest, gates, node, is_running=current is not None)
    return _check_older_revision(place, current, newest, gates, node)


def _check_older_revision(
    place: ReplicaPlace,
    current: ReplicaPlace | None,
    newest: Deployment,
    gates: RolloutGates,
    node: str,
) -> Obstacle | None:
    if newest.fallback and place.version == newest.fallback:
        if current is not None and current.version < place.version:
            return _window_obstacle(newest, gates, node)
        return _check_rollback(current, newest, gates)
    has_run_it = gates.previous.get(place.slot) == place.version
    if has_run_it and is_rollback_past_target(place, current, newest):
        return _check_rollback(current, newest, gates)
    is_blank = current is None and not gates.has_run(newest.name, after=place.version)
    if is_blank and newest.lets_sites_wait and place.version < newest.fallback:
        return None
    problem = f"the hub assigned revision {place.version}, but the newest is {newest.version}"
    return Obstacle("invalid", problem)


def is_rollback_past_target(
    place: ReplicaPlace, current: ReplicaPlace | None, newest: Deployment
) -> bool:
    """Return whether a rollback goes to an older revision than the deployment's rollback target.

    For example, a site goes from revision 2 straight to 4, because it was waiting for its update
    window or a busy application. Revision 4 (``current``) fails, and the replica returns to 2
    (``place``) although the target is 3. The result is False if the deployment lets no site wait.
    """
    is_updated = current is not None and current.version == newest.version
    return is_updated and place.version < newest.fallback and newest.lets_sites_wait


def check_missed_update(newest: Deployment, gates: RolloutGates, node: str) -> Obstacle | None:
    """Return an obstacle if a revision without a rollout must wait for the update window.

    Such a revision, as from `scale`, normally applies at once. But it also contains any earlier
    update that this site is still waiting for. Without this check, scaling would install that
    update outside the window.
    """
    if newest.fallback or not newest.lets_sites_wait or gates.is_emergency(newest):
        return None
    if newest.name in gates.held:
        return None
    return _window_obstacle(newest, gates, node)


def missing_rollback_targets(
    newest: Iterable[Deployment], revisions: DeploymentsByRevision
) -> frozenset[tuple[str, int]]:
    """Return the deployment name and revision of each rollback target that is not stored."""
    targets = ((each.name, each.fallback) for each in newest if each.fallback)
    return frozenset(each for each in targets if each not in revisions)


def is_maintenance_window_open(window: Window | None, at: float | None, node: str) -> bool:
    """Return whether there is no update window, or it is open at a known time."""
    if window is None:
        return True
    if at is None or windows.malformed(window):
        return False
    return windows.is_open(window, at, node)


def check_update(
    newest: Deployment, gates: RolloutGates, node: str, *, is_running: bool
) -> Obstacle | None:
    """Return why the device ``node`` must not start a replica at the newest revision, or None.

    The rollout may be halted, or the device's wave may not be open yet. A replica that
    ``is_running`` must also wait for the update window, unless an operator has signed ``--now``.
    """
    rollout = newest.effective_rollout
    if rollout is None or not newest.fallback or (newest.name, newest.version) in gates.switched:
        return None
    if problem := _halt_reason(newest, gates) or _closed_wave(newest, rollout, gates, node):
        return Obstacle("closed", problem)
    if gates.is_emergency(newest) or not is_running:
        return None
    return _window_obstacle(newest, gates, node)


def _window_obstacle(newest: Deployment, gates: RolloutGates, node: str) -> Obstacle | None:
    is_open = is_site_window_open(newest.rollout, gates.at, node, gates.site, gates.site_values)
    return None if is_open else Obstacle("window")


def is_site_window_open(
    rollout: Rollout | None,
    at: float | None,
    node: str,
    site: str,
    site_values: Mapping[str, str] = frozendict(),
) -> bool:
    """Return whether the update window of a device's site is open; True if there is none."""
    if rollout is None or rollout.window is None:
        return True
    window = windows.at_site(rollout.window, site, site_values)
    return is_maintenance_window_open(window, at, spread_key(rollout, node, site))


def _halt_reason(newest: Deployment, gates: RolloutGates) -> str:
    about = f"revision {newest.version}"
    if (newest.name, newest.version) in gates.failed_revisions:
        return f"{about} already failed on this device"
    if gates.is_aborted(newest):
        return f"the operator aborted {about}"
    return f"{about} failed on another device" if gates.is_halted_offline(newest) else ""


def _closed_wave(newest: Deployment, rollout: Rollout, gates: RolloutGates, node: str) -> str:
    wave = wave_of(newest.name, rollout, node, gates.site)
    if wave == 0:
        return ""
    passed = gates.moved_here.get(newest.name)
    if passed == newest.version or (passed is not None and moved_canaries.is_single_unit(newest)):
        return ""
    control = gates.controls.get(newest.name)
    if control is not None and control.target == newest.version and control.wave >= wave:
        return ""
    results = gates.proofs.results_for_revision(newest.name, newest.version)
    turn = f"this device is in rollout wave {wave + 1} of {len(rollout.waves)}"
    abstentions = gates.proofs.abstentions.get((newest.name, newest.version), {})
    if evidence.is_enough(newest.name, rollout, wave, results, abstentions):
        passes = gates.proofs.passes.get((newest.name, newest.version), set())
        needs = rule_evidence.needed(newest, wave)
        untested = join_truncated(rule_evidence.untested_workloads(needs, passes))
        return untested and f"{turn}; {untested} must first pass fail_on in an earlier wave"
    needed = pluralise(evidence.needed(newest.name, rollout, wave, abstentions), "device")
    return f"{turn}; revision {newest.version} must first be healthy on {needed} of wave {wave}"


def _check_rollback(
    current: ReplicaPlace | None, newest: Deployment, gates: RolloutGates
) -> Obstacle | None:
    if current is None or current.version != newest.version or gates.has_revision_failed(newest):
        return None
    problem = f"no device reports that revision {newest.version} failed"
    return Obstacle("invalid", f"cannot roll back to revision {newest.fallback}: {problem}")
