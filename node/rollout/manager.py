"""The device's rollout manager: saves the health state of new revisions and emits events.

A new revision starts only after its health state is on disk. A rollback goes ahead even if the
write fails, because the failed revision may have filled the disk. At worst, that revision is tried
once more after a restart.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge import trust
from edge.documents import Assignment, Deployment
from edge.errors import EdgeError, StoreError
from edge.model import Failure, ReplicaPlace, SealedText
from edge.names import deployment_of, workload_of
from edge.rollout.shapes import Rollout
from edge.secrets import sealed_text
from edge.trust import Ledger
from node.device.device import Device
from node.device.state_files import StateFile, StateFolder
from node.device.store import MAX_STATE_FILE_BYTES
from node.rollout import blue_green, failures, migrations, revision_rules, rollback
from node.rollout.bake_time import BakeCriteria, BakeResults, BakeState, BakeTracker, HealthSample
from node.rollout.blue_green import BlueReplica, BlueReplicas
from node.rollout.crash_loops import CrashLoopTracker
from node.rollout.failures import FailureLog
from node.rollout.health_reports import (
    PeerHealthReports,
    SavedAbstentions,
    SavedPasses,
    SavedResults,
)
from node.rollout.limits import AssignedReplicas, PlacementRules
from node.rollout.migrations import Migration
from node.rollout.revision_rules import DeploymentsByRevision, RolloutGates
from node.rollout.rollback import RollbackPolicy
from node.rollout.unchanged import NO_REPLICAS, UnchangedReplicas, is_under_test
from node.rollout.update_clock import UpdateClock
lazy from edge.telemetry.series import SeriesKey
lazy from node.rollout import offline

# Without an alias, a field's annotation would load the import.
type LazySeriesKey = SeriesKey


type EmitEvent = Callable[[str, str, str], None]
"""Records an event: kind, subject, text."""


class OfflineState(Struct, frozen=True, kw_only=True):
    """The state of an offline rollout that must survive a power cut, as no hub would resend it."""

    removed: tuple[ReplicaPlace, ...] = ()
    """Replicas that ran here and that the newest revision no longer has."""


BAKE_FILE = StateFile(
    "trials.json",
    BakeState,
    on_damage="set-aside",
    max_bytes=MAX_STATE_FILE_BYTES,
    order="deterministic",
    was_split=True,
)
FAILURE_LOGS_FILE = StateFile("failure-logs.json", dict[str, str], on_damage="ignore")
"""On an encrypted device, `BakeState.lines` is in this private file instead."""
MIGRATIONS_FILE = StateFile(
    "migrations.json", dict[str, Migration], on_damage="set-aside", order="deterministic"
)
OFFLINE_FILE = StateFile(
    "offline-rollout.json",
    OfflineState,
    on_damage="ignore",
    max_bytes=MAX_STATE_FILE_BYTES,
    was_split=True,
)
PEER_HEALTH_FILE = StateFile(
    "peer-health.json", SavedResults, on_damage="ignore", max_bytes=MAX_STATE_FILE_BYTES
)
"""If this file is damaged, the hub sends the results that are still needed."""
ABSTENTIONS_FILE = StateFile(
    "peer-abstentions.json", SavedAbstentions, on_damage="ignore", max_bytes=MAX_STATE_FILE_BYTES
)
PEER_PASSES_FILE = StateFile(
    "peer-passes.json", SavedPasses, on_damage="ignore", max_bytes=MAX_STATE_FILE_BYTES
)


class RolloutManager(Struct, kw_only=True):
    """Tracks the health of new revisions on this device, and expires old blue-green replicas."""

    device: Device
    emit_event: EmitEvent
    clock: UpdateClock = field(default_factory=UpdateClock)
    bake: BakeTracker = field(default_factory=BakeTracker)
    proofs: PeerHealthReports = field(default_factory=PeerHealthReports)
    crash_loops: CrashLoopTracker = field(default_factory=CrashLoopTracker)
    migrations: dict[str, Migration] = field(default_factory=dict)
    """The last start of a new program on data, by replica ID."""
    is_catching_up: bool = True
    """Whether the neighbours' reports are still to be fetched; cleared by `node.bundles`."""
    targets: tuple[ReplicaPlace, ...] = ()
    """The replicas at the revisions that they will run once every wave is open."""
    removed: tuple[ReplicaPlace, ...] = ()
    """Replicas that ran here, and that the newest revision in an offline bundle no longer has."""
    switched: Callable[[], frozenset[tuple[str, int]]] = frozenset
    """Returns the value of `RolloutGates.switched`."""
    on_reading: Callable[[LazySeriesKey, float, float, str], None] | None = None
    """`AlertGate.add_reading`, once a revision with ``fail_on`` has been assigned."""
    find_firing_rules: Callable[[str, float], Container[str]] = lambda _source, _since: ()
    """Returns a source's firing alert rules that have had a reading since a wall clock time."""

    def load(self) -> None:
        """Load the state of rollout health checks from disk, and count this daemon start."""
        folder = self.device.store.state
        self.bake.state = folder.load(BAKE_FILE) or BakeState()
        self.migrations = folder.load(MIGRATIONS_FILE) or {}
        if self.device.is_encrypted:
            lines = StateFolder(self.device.store.private_folder).load(FAILURE_LOGS_FILE) or {}
            self.bake.state = replace(self.bake.state, lines=lines)
        if not self.device.is_locked:  # no revision has caused that start
            for failure in self.bake.record_daemon_restart(self.device.clock()):
                self._emit_failed(failure)
        self.proofs.restore(
            folder.load(PEER_HEALTH_FILE) or [], folder.load(ABSTENTIONS_FILE) or []
        )
        self.proofs.restore_passes(folder.load(PEER_PASSES_FILE) or [])
        if self.is_ahead and (saved := folder.load(OFFLINE_FILE)):
            self.removed = saved.removed

    @property
    def is_ahead(self) -> bool:
        """Return whether the assignment came in an offline bundle (`node.rollout.offline`)."""
        assignment = self._ledger.assignment
        return assignment is not None and assignment.ahead

    def track_assignment(
        self, assignment: Assignment | None, current: AssignedReplicas, rules: PlacementRules
    ) -> Assignment | None:
        """Return the assignment that this device must follow, and store its replicas in `targets`.

        That is normally the hub's assignment as it is. One from an offline bundle was signed in
        advance, so the replicas in ``current`` that this device has taken over since are added to
        it. The replicas that the bundle's update removes are then saved in `removed`.
        """
        if assignment is None or not assignment.ahead:
            self.targets = assignment.replicas if assignment else ()
            return assignment
        assignment = offline.with_takeovers(assignment, current, rules)
        self.targets = assignment.replicas
        self.removed = offline.removed_replicas((*self.removed, *current.values()), rules)
        with suppress(StoreError):  # a full disk must not prevent a rollback
            self.device.store.state.save_if_changed(
                OFFLINE_FILE, OfflineState(removed=self.removed)
            )
        return assignment

    def save_peer_health(self) -> None:
        """Save the other devices' results if there are new ones."""
        folder = self.device.store.state
        with suppress(StoreError):  # a full disk must not prevent a rollback
            if results := self.proofs.to_rows():
                folder.save_if_changed(PEER_HEALTH_FILE, results)
            if passes := self.proofs.passes_to_rows():
                folder.save_if_changed(PEER_PASSES_FILE, passes)
            if abstentions := self.proofs.abstention_rows():
                folder.save_if_changed(ABSTENTIONS_FILE, abstentions)

    def revision_change_conditions(
        self, unchanged: UnchangedReplicas = NO_REPLICAS
    ) -> RolloutGates:
        """Return the current state that allows or blocks a change of revision."""
        moved_here: dict[str, int] = {}
        for place in (each for each in self._ledger.assigned_replicas if each.term > 1):
            passed = self.bake.state.proved.get(place.slot, 0)
            if (place.slot, passed) in unchanged.codes:
                passed = 0
            moved_here[place.deployment] = max(passed, moved_here.get(place.deployment, 0))
        return RolloutGates(
            moved_here=moved_here,
            site=self._site,
            site_values=self._ledger.site_values(self._site),
            proofs=self.proofs,
            controls=self._ledger.controls,
            emergencies=frozenset(
                e for e in self._heads().items() if self._ledger.is_emergency(*e)
            ),
            failed_revisions=self.bake.failed_revisions,
            admitted=self.bake.baking_or_passed_revisions,
            previous=self.bake.state.before,
            failed_slots=self.bake.failed_replica_revisions,
            unaffected=unchanged.unaffected,
            migrations=self.migrations,
            switched=self.switched(),
            held=self._ledger.local_holds,
            is_ahead=self.is_ahead,
            is_catching_up=self.is_catching_up,
            at=self.verified_time() if self._has_update_window() else None,
        )

    def start_bake_time(
        self, places: AssignedReplicas, current: AssignedReplicas, policy: RollbackPolicy
    ) -> None:
        """Start the period for which new revisions must stay healthy, and save that state.

        Raises `StoreError`, with nothing changed, if it cannot be saved.
        """
        before = replace(self.bake)
        criteria = {slot: policy.bake_criteria(place) for slot, place in places.items()}
        previous = dict(policy.limits.device.ownership.previous)  # for a takeover
        for slot, place in current.items():
            previous[slot] = 0 if is_under_test(place, policy.limits, self.bake) else place.version
        blues = policy.choose_old_replicas_to_keep(places, current)
        self.bake.set_watched_replicas(criteria, self._heads(), previous, blues)
        try:
            self._save()
        except StoreError:
            # Keep evaluating the baking revisions: one may have filled the disk.
            self.bake = replace(before, criteria={**before.criteria, **criteria})
            raise
        self._prune_migrations(policy.limits.device.rollout_gates)
        for slot, watch in self.bake.state.watched.items():
            old = before.state.watched.get(slot)
            is_new = old is None or old.version != watch.version
            if is_new and not criteria[slot].is_unaffected:
                # The previous revision, which may be the rollback target, is known only now.
                self._emit_baking(slot, policy.bake_criteria(places[slot]))

    def mark_revision_started(self, slot: str, version: int) -> None:
        """Record that a revision is starting; call it before its container starts."""
        self.bake.mark_started(slot, version)
        self._try_to_save()  # if not saved, daemon restarts do not count against the revision

    def set_migration(self, slot: str, migration: Migration | None) -> None:
        """Save that a replica's new program starts on data; raise `StoreError` if that fails."""
        updated = {key: each for key, each in self.migrations.items() if key != slot}
        if migration is not None:
            updated[slot] = migration
        self._save_migrations(updated)

    def _prune_migrations(self, gates: RolloutGates) -> None:
        """Forget the migrations of deleted deployments, and those that an abort has overruled."""
        aborted = {name for name, e in self._ledger.deployments.items() if gates.is_aborted(e)}
        kept = migrations.of_deployments(self.migrations, self._heads().keys() - aborted)
        with suppress(StoreError):  # the next change of the desired state tries again
            self._save_migrations(kept)

    def _save_migrations(self, updated: dict[str, Migration]) -> None:
        if updated != self.migrations:
            self.device.store.state.save_if_changed(MIGRATIONS_FILE, updated)
            self.migrations = updated

    def old_replicas_missing_revision(
        self, places: AssignedReplicas, revisions: DeploymentsByRevision
    ) -> frozenset[tuple[str, int]]:
        """Return old blue-green replicas whose revision is missing on disk; they keep running."""
        return frozenset(
            (each.slot, each.version)
            for each in rollback.old_blue_green_replicas(places, self.bake.state)
            if (each.deployment, each.version) not in revisions
        )

    def promoted_replicas(self) -> frozenset[str]:
        """Return the replicas whose traffic has switched, and whose old (blue) side still runs."""
        blues = self.bake.state.elders
        return frozenset(slot for slot, each in blues.items() if each.is_removal_timer_running)

    def remove_expired_old_replicas(self, now: float) -> None:
        """Remove old blue-green replicas once `keep_for` has passed; ``now`` is CLOCK_BOOTTIME."""
        state = self.bake.state
        blues = dict(state.elders)
        for slot, blue in state.elders.items():
            if self._is_promoted(slot, blue):
                keep_for = self._keep_for(slot, blue)
                blues[slot] = blue_green.advance_removal_timer(blue, keep_for, now)
        if blues == state.elders:
            return
        self.bake.state = replace(state, elders=blues)
        self._emit_blue_changes(state.elders, blues)
        self._try_to_save()  # if not saved, the blue replica stays longer after a restart

    def next_old_replica_expiry(self) -> float | None:
        """Return the CLOCK_BOOTTIME at which the next old blue-green replica is removed."""
        times = (
            blue_green.old_replica_removal_time(blue, self._keep_for(slot, blue))
            for slot, blue in self.bake.state.elders.items()
        )
        return min((each for each in times if each is not None), default=None)

    def evaluate_health(self, samples: Iterable[HealthSample], now: float) -> BakeResults:
        """Check whether updated replicas stayed healthy long enough; ``now`` is CLOCK_BOOTTIME."""
        before = self.bake.state
        results = self.bake.evaluate(samples, now)
        for slot in results.passed:
            version = self.bake.state.proved[slot]
            is_unaffected = self.bake.criteria[slot].is_unaffected
            result = "changes nothing here" if is_unaffected else "passed its health checks"
            self.emit_event("proved", slot, f"revision {version} {result}")
        if self.bake.state != before:
            self._try_to_save()  # if not saved, the revision bakes again after a restart
        return results

    def mark_failed(self, slot: str, reason: str, log: str, version: int = 0) -> Failure | None:
        """Mark a replica's watched new revision as failed; return None if there is none.

        If ``version`` is given it must match: a newer one may have arrived meanwhile.
        """
        if version and self.bake.baking_revision(slot) != version:
            return None
        lines = FailureLog(plain=log, sealed=self.encrypt_log_for_operators(slot, log))
        failure = self.bake.mark_failed(slot, reason, self.device.clock(), lines)
        if failure is not None:
            self._emit_failed(failure)
        return failure

    def record_crash_loop(self, slot: str, version: int, reason: str, log: str) -> None:
        """Record a crash loop and its log for the next status report to the hub."""
        failure = Failure(
            slot=slot,
            deployment=deployment_of(slot),
            version=version,
            at=max(0.0, self.device.clock()),
            reason=reason[: failures.MAX_REASON_LENGTH],
            sealed_log=self.encrypt_log_for_operators(slot, log),
        )
        self.crash_loops.add(failure)
        self.emit_event("failing", slot, f"revision {version}: {reason}")

    def failures(self) -> tuple[Failure, ...]:
        """Return the failed revisions and crash loops for the status report to the hub."""
        crash_loops = self.crash_loops.reported.values()
        return failures.failures_to_report((*self.bake.failures(), *crash_loops))

    def has_update_in_open_window(self, deferred: AssignedReplicas) -> bool:
        """Return whether any of the ``deferred`` replicas is now within its update window."""
        deployments = (
            self._ledger.site_revisions.get(each.deployment) for each in deferred.values()
        )
        rollouts = (each.rollout for each in deployments if each)
        return any(self.is_window_open(each, self.device.name) for each in rollouts)

    def is_window_open(self, rollout: Rollout | None, node: str) -> bool:
        """Return whether a device of this site has no update window, or an open one."""
        if rollout is None or rollout.window is None:
            return True
        at = self.verified_time()
        values = self._ledger.site_values(self._site)
        return revision_rules.is_site_window_open(rollout, at, node, self._site, values)

    def verified_time(self) -> float | None:
        """Return the time for an update window, or None if the clock is not set.

        Call this only if there is a window, because it may cause a request to the hub.
        """
        return self.clock.verified_time(self.device.clock(), self._ledger.floor)

    def encrypt_log_for_operators(self, slot: str, log: str) -> SealedText | None:
        """Encrypt a log for the operators who may read the deployment's secrets."""
        ledger = self._ledger
        deployment = deployment_of(slot)
        if ledger.trust is None:
            return None
        owner = ledger.owner(f"deployment/{deployment}") or ""
        now = self.device.earliest_time()
        readers = trust.readers(ledger.trust, owner, now)
        return sealed_text.encrypt_text(log, (each.seal for each in readers))

    @property
    def _ledger(self) -> Ledger:
        return self.device.ledger

    @property
    def _site(self) -> str:
        return self._ledger.site_of(self._ledger.me)

    def _has_update_window(self) -> bool:
        signed = (*self._ledger.deployments.values(), *self._ledger.site_revisions.values())
        return any(each.rollout and each.rollout.window for each in signed)

    def _is_promoted(self, slot: str, blue: BlueReplica) -> bool:
        """Return whether the new side of a blue-green rollout is promoted and proved healthy."""
        if not blue.version or blue.is_removal_timer_running:
            return blue.is_removal_timer_running
        is_promoted = rollback.is_promoted(self._ledger.controls, deployment_of(slot), blue.beside)
        return is_promoted and self.bake.has_passed(slot, blue.beside)

    def _keep_for(self, slot: str, blue: BlueReplica) -> float:
        """Return the seconds to keep an old blue-green replica; infinity if they are unknown."""
        name = deployment_of(slot)
        signed = self._ledger.site_revisions.get(name)
        if signed is None or signed.version != blue.beside:
            signed = self.read_revision(name, blue.beside)
        if signed is None or signed.rollout is None:
            return float("inf")
        return signed.rollout.keep_for

    def read_revision(self, name: str, version: int) -> Deployment | None:
        """Load an older revision, with the counts of `edgectl scale`; None if it is lost."""
        with suppress(EdgeError):  # damaged; it is requested from the hub elsewhere
            if signed := self.device.store.deployment(name, version):
                return self._ledger.scaled(signed)
        return None

    def _heads(self) -> Mapping[str, int]:
        """Return the newest revision of each deployment that was not removed."""
        heads = {name: each.version for name, each in self._ledger.deployments.items()}
        for stream in self.device.store.missing:
            kind, _, name = stream.partition("/")
            head = self._ledger.head(stream)
            if kind == "deployment" and head is not None:
                heads[name] = head.counter[0]
        return heads

    def _save(self) -> None:
        folder = self.device.store.state
        state = self._state_to_save()
        if self.device.is_encrypted:
            private = StateFolder(self.device.store.private_folder)
            with suppress(StoreError):  # the state must not depend on its logs
                private.save_if_changed(FAILURE_LOGS_FILE, state.lines)
            state = replace(state, lines={})
        if self.bake.state != BakeState() or folder.exists(BAKE_FILE.name):
            folder.save_if_changed(BAKE_FILE, state)

    def _state_to_save(self) -> BakeState:
        """Leave out the failures on migrated data.

        UNTIL 0.8.0: release 0.6.0 would roll such a replica back after a failed trial. It is still
        watched, so it fails again after a restart.
        """
        state = self.bake.state
        bad = {key: each for key, each in state.bad.items() if not self._has_migrated(each)}
        return replace(state, bad=bad, lines={k: v for k, v in state.lines.items() if k in bad})

    def _has_migrated(self, failure: Failure) -> bool:
        name = workload_of(failure.slot)
        oldest = migrations.oldest_safe_revision(self.migrations, failure.deployment, name)
        return oldest >= failure.version

    def _try_to_save(self) -> None:
        try:
            self._save()
        except StoreError as error:
            self.emit_event("failed", "store", str(error))

    def _emit_baking(self, slot: str, criteria: BakeCriteria) -> None:
        warning = "" if criteria.can_roll_back else "; no revision to roll back to"
        text = f"revision {criteria.version} must be healthy for {criteria.healthy_for:g} s"
        self.emit_event("trial", slot, text + warning)

    def _emit_blue_changes(self, before: BlueReplicas, after: BlueReplicas) -> None:
        for slot, blue in after.items():
            old = before[slot]
            if old.version and not blue.version:
                text = f"old revision {old.version} removed: the rollout's keep_for time has passed"
                self.emit_event("left", slot, text)
            elif blue.is_removal_timer_running and not old.is_removal_timer_running:
                text = f"revision {blue.version} keeps running for {self._keep_for(slot, blue):g} s"
                self.emit_event("promoted", slot, f"revision {blue.beside}: {text}")

    def _emit_failed(self, failure: Failure) -> None:
        text = f"revision {failure.version} failed: {failure.reason}"
        self.emit_event("bad", failure.slot, text)
