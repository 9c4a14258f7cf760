"""The reconcile loop: observe the containers, plan the difference, act, repeat.

It is level-triggered: events only wake it, and only the failure history carries over between
passes. The action sequences of different replicas run concurrently, so a slow pull delays no
restart and a new revision never waits for an older one.

Listing the containers starts Podman's service, so it happens only after an event (new config, a
process exit, a finished action sequence) or periodically. A health check result is handled using
the last listing.
"""

import asyncio
from asyncio import TaskGroup
from collections.abc import Awaitable, Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import contextmanager, suppress
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from edge.disk_space import FreeSpace
from edge.errors import EdgeError, RuntimeFailure, TemporaryError
from edge.model import Port, ReplicaStatus
from edge.names import Slot
from edge.placement import platforms
from node.containers import container_spec, processes, written_files
from node.containers.actions import (
    Action,
    ProvideSecrets,
    Pull,
    Remove,
    Start,
    Stop,
    required_pulls,
)
from node.containers.container_spec import HostSettings
from node.containers.processes import ExitWatcher
from node.containers.replica import Container, Replica, RuntimeSnapshot
from node.containers.runtime import Runtime
from node.containers.vault import Vault
from node.desired import active_hours
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.desired.wakeup import Wakeup
from node.images import repair
from node.images.garbage_collection import GC_KEY_PREFIX, ImageCollector
from node.images.puller import ImagePuller
from node.images.repair import FAILURES_BEFORE_CHECK, ImageRepairer
from node.images.retention import ImageRemoval
from node.reconcile import (
    health,
    job_step,
    outcome,
    perform,
    planner,
    shared_networks,
    start_order,
    storage_limits,
)
from node.reconcile.backends import Readiness
from node.reconcile.health_checks import HealthChecker
from node.reconcile.inflight import InFlightActions
from node.reconcile.planner import ActionChain, PlannerInput, ReconcilePlan, RestartHistory
from node.reconcile.recreation import RecreationTracker
from node.reconcile.secret_rotator import SecretRotator
from node.reconcile.storage_limits import StorageLimiter
from node.rollout import failures
from node.rollout.bake_time import HealthSample
from node.runs.scheduler import JobScheduler

Clock = Callable[[], float]
PreStartHook = Callable[[Slot, str, str], Awaitable[None]]
"""Called before a container starts, with its replica ID, name or ID, and job attempt record."""
PreStopHook = Callable[[str], Awaitable[None]]
DiagnoseCallback = Callable[[Replica], Awaitable[object]]
PODMAN_RETRY_INTERVAL = 2.0
"""Seconds between retries while Podman is unreachable."""
FAILURE_LOG_READ_TIMEOUT = 3.0
"""Seconds to wait for a failed revision's log before rolling back without it."""
UPDATE_WINDOW_POLL_INTERVAL = 30.0
"""Seconds between checks whether a maintenance window has opened."""


class Reconciler(Struct, kw_only=True):
    """Makes the containers match the desired state; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    runtime: Runtime
    vault: Vault
    exit_watcher: ExitWatcher
    health_checks: HealthChecker
    image_collector: ImageCollector
    puller: ImagePuller
    image_repair: ImageRepairer
    storage: StorageLimiter
    runs: JobScheduler
    secrets: SecretRotator
    host: HostSettings
    free_space: Callable[[], FreeSpace]
    clock: Clock
    resync_every: float
    wakeup: Wakeup
    report_due: asyncio.Event
    """The event that is set when a new status report should be sent to the hub."""
    before_start: PreStartHook
    """Awaited before each container start, e.g. to check an at-most-once replica's lease."""
    before_stop: PreStopHook | None = None
    """Awaited before each graceful stop, to route traffic elsewhere."""
    statuses: tuple[ReplicaStatus, ...] = ()
    observation_failed: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that is set when listing Podman's containers fails."""
    _history: RestartHistory = field(default_factory=dict)
    _readiness: Readiness = field(default_factory=dict)
    _flight: InFlightActions = field(default_factory=InFlightActions)
    _recreations: RecreationTracker = field(default_factory=RecreationTracker)
    _pulls: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _snapshot: RuntimeSnapshot = field(default_factory=RuntimeSnapshot)
    _is_reconciling: bool = False
    _hours_at: float = float("inf")
    """The next time at which a replica's active hours start or end."""
    _diagnosing: set[str] = field(default_factory=set)
    """Failed replicas whose log or image is being examined."""

    @property
    def is_busy(self) -> bool:
        """Return whether containers are being observed or changed right now."""
        return self._is_reconciling or bool(self._flight.busy)

    @property
    def published_host_ports(self) -> tuple[Port, ...]:
        """Return the host ports of Tutti's containers, on which Podman listens."""
        containers = self._snapshot.containers
        bound = [each.ports for each in containers if not each.has_never_run]
        replicas = (*self.agent.replicas(), *self.agent.blue_replicas())
        wanted = [each.workload.ports for each in replicas]
        return tuple(port for ports in (*bound, *wanted) for port in ports)

    @contextmanager
    def operator_restart(self, container: Container, *, recreate: bool) -> Iterator[None]:
        """End a replica's backoff. With ``recreate``, a start in this block replaces it."""
        if record := self._history.get(container.slot):
            self._history = {**self._history, container.slot: replace(record, failures=0)}
        self._recreations.forget_ended_loops(self._history)
        if recreate:
            self._recreations.requested.add(container.id)
        self.wakeup.request_replan()
        try:
            yield
        finally:
            if recreate:
                self._recreations.requested.discard(container.id)

    async def run(self) -> None:
        """Reconcile until cancelled."""
        async with TaskGroup() as group:
            while True:
                self.wakeup.clear()
                self._is_reconciling = True
                wake_at = await self._reconcile(group)
                self._is_reconciling = False
                await asyncio.sleep(0)  # let the new tasks run before the next pass
                await self.wakeup.wait(wake_at - self.clock())

    async def _reconcile(self, group: TaskGroup) -> float:
        """Run one reconcile pass; return the latest time for the next one."""
        self.agent.apply_due_updates()
        self.agent.rollouts.remove_expired_old_replicas(self.clock())
        newer = self.agent.replicas()
        standbys = self.agent.standby_replicas()
        older = self.agent.blue_replicas()
        promoted = self.agent.rollouts.promoted_replicas()
        try:
            await self._observe((*older, *newer, *standbys))
        except EdgeError as error:
            self.agent.emit_event("failed", "podman", str(error))
            self.observation_failed.set()
            return self.clock() + PODMAN_RETRY_INTERVAL
        now = self.clock()
        containers = self._snapshot.containers
        older, newer = self.secrets.pin_secrets(older, newer, containers, self.vault.digests)
        newer = self.runs.advance(newer, containers, self._flight.unsettled_replicas, self._history)
        self.runs.prune(self.agent.active_deployments())
        newer = self._in_hours(newer)
        older = shared_networks.assign_network_owners(older, containers, self.host)
        newer = shared_networks.assign_network_owners(newer, containers, self.host)
        newer = start_order.wait_for_dependencies(newer, self.statuses, containers, self.host)
        newer = start_order.wait_for_removed_workloads(newer, containers)
        # If blue and green share a container, green's health check wins.
        replicas = (*older, *newer)
        self.storage.set_limits(storage_limits.container_limits(replicas, containers, self.host))
        # Each container is probed with its own revision's health check.
        self.health_checks.sync_probe_tasks(group, replicas, containers, self.host)
        retryable = {f"{planner.PULL_KEY_PREFIX}{e}" for e in self.puller.pop_retryable_images()}
        self._history = {k: v for k, v in self._history.items() if k not in retryable}
        observed = self._planner_input(standbys, promoted)
        plan = planner.plan_container_actions(replicas, observed, self._history, self.host, now)
        self._history = plan.history
        self._readiness = plan.readiness
        failing = self._evaluate_bake(group, plan, newer, now)
        self._detect_crash_loops(group, plan, newer)
        if self.secrets.advance(newer, observed, plan, self.health_checks.states, now):
            self.wakeup.request_replan()
            self.report_due.set()
        for chain in plan.chains:
            if chain.key not in failing:  # do not restart a failed revision
                self._begin(group, chain)
        self._cancel_unneeded_pulls(plan)
        self._check_failing_images(group, plan, replicas, now)
        self._check_written_files(group, replicas)
        self._update_statuses(plan)
        self._publish_observed(plan)
        collect_at = self._collect_image(group, (*replicas, *standbys), observed, now)
        return min(*self._wake_times(plan, now), collect_at)

    def _in_hours(self, replicas: tuple[Replica, ...]) -> tuple[Replica, ...]:
        """Return the replicas, with those outside their active hours paused."""
        self._hours_at = float("inf")
        if all(each.workload.hours is None for each in replicas):
            return replicas
        running = {e.slot for e in self._snapshot.containers if e.is_running}
        now = self.runs.now()
        if (next_at := active_hours.next_start_or_stop_time(replicas, now.wall)) is not None:
            self._hours_at = now.since_boot + next_at - now.wall
        return active_hours.pause_outside_active_hours(
            replicas, now.wall, running, has_clock=now.has_clock
        )

    def _publish_observed(self, plan: ReconcilePlan) -> None:
        """Publish the observed state, and wake the loops that depend on it."""
        self.agent.observed = ObservedState(
            containers=self._snapshot.containers,
            images=self._snapshot.images,
            busy=self._flight.unsettled_replicas,
            statuses=self.statuses,
            backends=plan.backends,
            failed_runs=self.runs.failed_runs(),
            is_complete=True,
        )
        self.wakeup.site.set()
        self.wakeup.traffic.set()
        self.wakeup.functions.set()

    def _wake_times(self, plan: ReconcilePlan, now: float) -> Iterable[float]:
        """Yield the times at which a pass is due even without an event."""
        yield now + self.resync_every
        yield self._hours_at
        yield self.secrets.rotation.next_check_time()
        if plan.wake_at is not None:
            yield plan.wake_at
        verdict_at = self.agent.rollouts.bake.next_evaluation_time()
        if verdict_at is not None and verdict_at > now:  # else its log is being read
            yield verdict_at
        if (expires_at := self.agent.rollouts.next_old_replica_expiry()) is not None:
            yield expires_at
        if self.agent.deferred:
            yield now + UPDATE_WINDOW_POLL_INTERVAL

    def _collect_image(
        self, group: TaskGroup, replicas: Iterable[Replica], observed: PlannerInput, now: float
    ) -> float:
        """Garbage-collect one unused image if idle; return when to check again."""
        used = self._snapshot.used
        space = observed.free_space or self.free_space()
        present = self._snapshot.images
        candidate = self.image_collector.next_image_to_remove(replicas, used, space, now, present)
        if candidate.image and not self._flight.busy:  # otherwise a finishing chain wakes the loop
            self._flight.begin(f"{GC_KEY_PREFIX}{candidate.image}")
            group.create_task(self._remove(candidate))
        return candidate.wake_at if candidate.wake_at is not None else float("inf")

    async def _remove(self, candidate: ImageRemoval) -> None:
        try:
            await self.image_collector.remove(candidate, self.clock())
        except EdgeError as error:
            self.agent.emit_event("failed", f"{GC_KEY_PREFIX}{candidate.image}", str(error))
        finally:
            self._flight.end(f"{GC_KEY_PREFIX}{candidate.image}")
            self.wakeup.request_container_refresh()

    def _evaluate_bake(
        self, group: TaskGroup, plan: ReconcilePlan, replicas: Iterable[Replica], now: float
    ) -> AbstractSet[str]:
        """Check the health of newly updated replicas; return those whose revision has failed."""
        watched = self.agent.rollouts.bake.state.watched
        if not watched:
            return frozenset()
        baking = [item for item in plan.statuses if item.slot in watched]
        samples = [self._health_sample(item, plan) for item in baking]
        results = self.agent.evaluate_rollout_health(samples, now)
        if results.passed:
            self.wakeup.request_replan()
        for replica in replicas:
            if replica.slot in results.failing:
                reason = results.failing[replica.slot]
                self._diagnose(group, replica, partial(self._fail_revision, reason=reason))
        return results.failing.keys()

    def _detect_crash_loops(
        self, group: TaskGroup, plan: ReconcilePlan, replicas: Iterable[Replica]
    ) -> None:
        """Report crash loops of the replicas that have no automatic rollback check."""
        unwatched = {s for s, e in self.agent.assigned.items() if not self.agent.has_bake_time(e)}
        samples = [self._health_sample(e, plan) for e in plan.statuses if e.slot in unwatched]
        looping = self.agent.rollouts.crash_loops.detect(samples)
        for replica in replicas:
            if replica.slot in looping:
                reason = looping[replica.slot]
                self._diagnose(group, replica, partial(self._report_crash_loop, reason=reason))

    def _diagnose(self, group: TaskGroup, replica: Replica, examine: DiagnoseCallback) -> None:
        """Diagnose a failing replica in a new task, unless a diagnosis is already running."""

        async def run() -> None:
            try:
                await examine(replica)
            finally:
                self._diagnosing.discard(replica.slot)

        if replica.slot not in self._diagnosing:
            self._diagnosing.add(replica.slot)
            group.create_task(run())

    async def _report_crash_loop(self, replica: Replica, reason: str) -> None:
        log = await self._last_lines(replica)
        self.agent.rollouts.record_crash_loop(replica.slot, replica.version, reason, log)
        self.wakeup.request_replan()  # its image may need a corruption check too
        self.report_due.set()

    def _health_sample(self, status: ReplicaStatus, plan: ReconcilePlan) -> HealthSample:
        if status.slot in self.runs.states:
            return job_step.job_health_sample(status)
        record = plan.history[status.slot]
        probe = self.health_checks.states.get(record.process_key)
        sample = health.health_sample(status, record, probe)
        # A paused replica is not tested; its bake time resumes with its active hours.
        return replace(sample, is_healthy=False) if status.state == "ready" else sample

    async def _fail_revision(self, replica: Replica, reason: str) -> None:
        """Read a failed revision's log while its container exists, then roll back.

        If its image turns out to be corrupt on disk, the revision is not marked failed.
        """
        log = await self._last_lines(replica)
        is_suspect = repair.log_suggests_corrupt_image(f"{reason}\n{log}")
        if is_suspect and await self._repair_images(replica):
            return
        self.agent.fail_revision(replica.slot, reason, log, replica.version)
        self.wakeup.request_container_refresh()
        self.report_due.set()

    def _check_failing_images(
        self, group: TaskGroup, plan: ReconcilePlan, replicas: Iterable[Replica], now: float
    ) -> None:
        """Check the images of repeatedly failing replicas for disk corruption."""
        for replica in replicas:
            images = container_spec.image_ids(replica, self.host.architecture)
            failures = plan.history[replica.key].failures if replica.key in plan.history else 0
            if any(self.image_repair.is_check_due(image, failures, now) for image in images):
                self._diagnose(group, replica, self._repair_images)

    def _check_written_files(self, group: TaskGroup, replicas: Iterable[Replica]) -> None:
        """Check whether new containers might end the crash loops of these replicas."""
        self._recreations.forget_ended_loops(self._history)
        for replica in replicas:
            record = self._history.get(replica.key)
            if record and self._recreations.is_check_due(replica.key, record):
                self._diagnose(group, replica, self._list_written_files)

    async def _list_written_files(self, replica: Replica) -> None:
        record = self._history.get(replica.key)
        container = self._current_container(replica)
        if record and container and not replica.workload.run:
            paths = await self.runtime.written_files(container.id)
            self._recreations.record_files(replica.key, record, container.id, paths)
            self.wakeup.request_replan()

    async def _repair_images(self, replica: Replica) -> bool:
        """Repair a replica's corrupt image and reset the backoff; return True if repaired."""
        for pull in required_pulls(replica, self.host.architecture).values():
            image_id = pull.platform.image_id
            is_due = self.image_repair.is_check_due(image_id, FAILURES_BEFORE_CHECK, self.clock())
            if is_due and await self.image_repair.repair(pull, self.clock()):
                self._history = {}
                self.wakeup.request_container_refresh()
                return True
        return False

    def _current_container(self, replica: Replica) -> Container | None:
        identity = (replica.slot, container_spec.spec_digest(replica, self.host))
        return next((e for e in self._snapshot.containers if (e.slot, e.spec) == identity), None)

    async def _last_lines(self, replica: Replica) -> str:
        if container := self._current_container(replica):
            with suppress(EdgeError, TimeoutError):  # report the failure without a log
                async with asyncio.timeout(FAILURE_LOG_READ_TIMEOUT):
                    log = await self.runtime.log(container.id, lines=failures.MAX_LOG_LINES)
                    return failures.sanitized_log_tail(log)
        return ""

    async def _observe(self, replicas: Iterable[Replica]) -> None:
        if not self.wakeup.needs_observation:
            return
        self.wakeup.needs_observation = False  # later events request a new observation
        finished = self._flight.begin_container_listing()
        images = {key for e in replicas for key in required_pulls(e, self.host.architecture)}
        try:
            snapshot = await self.runtime.list_containers_and_images(images)
        except EdgeError:
            self.wakeup.needs_observation = True
            raise
        frozen = self.agent.replicas_missing_revision()
        agent = self.agent
        lost = agent.rollouts.old_replicas_missing_revision(agent.assigned, agent.revisions)
        known = (each for each in snapshot.containers if each.slot not in frozen)
        managed = (each for each in known if (each.slot, each.version) not in lost)
        self._snapshot = replace(snapshot, containers=tuple(managed))
        self._flight.end_container_listing(finished)
        self.exit_watcher.set_watched_pids({e.pid for e in snapshot.containers if e.is_running})

    def _planner_input(
        self, standbys: tuple[Replica, ...], promoted: frozenset[str]
    ) -> PlannerInput:
        return PlannerInput(
            standbys=standbys,
            snapshot=self._snapshot,
            secret_digests=self.vault.digests(),
            verdicts=self.health_checks.health_by_container(),
            unhealthy_reasons=self.health_checks.unhealthy_reasons(),
            readiness=self._readiness,
            promoted=promoted,
            on_wrong_network=self.agent.on_wrong_network,
            storage_violations=self.storage.violations,
            to_recreate=self._recreations.containers(),
            recreation_advice=self._recreations.advice(),
            # An observation that began before a chain finished may be out of date.
            busy=self._flight.unsettled_replicas,
            free_space=self.free_space(),
            sizes=self.puller.needed,
            jobs=self.runs.states,
            pull_progress={
                f"{planner.PULL_KEY_PREFIX}{k}": v for k, v in self.puller.progress.items()
            },
            # If the clock is not set, the time floor is a safe lower bound.
            clock=max(self.agent.device.clock(), self.agent.ledger.floor),
        )

    def _begin(self, group: TaskGroup, chain: ActionChain) -> None:
        self._flight.begin(chain.key)
        task = group.create_task(self._perform(chain))
        if chain.key.startswith(planner.PULL_KEY_PREFIX):
            self._pulls[chain.key] = task
            task.add_done_callback(lambda _: self._pulls.pop(chain.key, None))

    def _cancel_unneeded_pulls(self, plan: ReconcilePlan) -> None:
        """Cancel the pulls that are no longer needed; they may take hours."""
        for key in self._pulls.keys() - plan.history.keys():
            self._pulls[key].cancel()

    async def _perform(self, chain: ActionChain) -> None:
        """Perform a sequence of container actions; log a failure and count it for the backoff."""
        try:
            self._check_secrets(chain)
            for action in chain.actions:
                self.agent.emit_event("action", chain.key, action.describe())
                for remark in await self._act(action):
                    self.agent.emit_event("remark", chain.key, remark)
        except (EdgeError, OSError) as error:
            now = self.clock()
            delay = _retry_after(chain, error)
            self._history = outcome.record_actions_failed(
                self._history, chain, str(error), now, delay
            )
            self.agent.emit_event("failed", chain.key, str(error))
            await self._kill_orphans()
        else:
            self._history = outcome.record_actions_succeeded(self._history, chain, self.clock())
        finally:
            self._flight.end(chain.key)
            self.wakeup.request_container_refresh()

    def _check_secrets(self, chain: ActionChain) -> None:
        """Raise before the old replica stops if the new one's secrets are unusable."""
        for action in chain.actions:
            if isinstance(action, ProvideSecrets):
                self._open_secrets(action.replica)

    async def _act(self, action: Action) -> tuple[str, ...]:
        """Perform one container action, with its pre-start or pre-stop hook."""
        if isinstance(action, Start):
            await self._prepare_start(action)
        if isinstance(action, Stop) and self.before_stop and not action.is_immediate:
            await self.before_stop(action.container)
        if isinstance(action, Remove) and action.recreated_as:
            await self._prepare_recreation(action)
        if not isinstance(action, Pull):
            return await perform.perform_action(
                action, self.runtime, self.vault, self._open_secrets
            )
        if platforms.lacks_image_id(action.platform):  # the next plan knows it by its ID
            image_id = await self.puller.resolve_image_id(action)
            self.agent.record_image_id(action.platform.manifest, image_id)
            return ()
        async with self.puller.image_lock(action.platform.image_id):
            await self.image_collector.record_pull(action)
            try:
                await self.puller.pull_image(action)
            except (EdgeError, asyncio.CancelledError):
                await self.image_collector.forget_failed_pull(action)
                raise
            self.image_collector.record_new_name(action)
        return ()

    async def _prepare_recreation(self, remove: Remove) -> None:
        """Report the files that a repair deletes; raise if the container must be kept after all."""
        paths = await self.runtime.written_files(remove.container)
        if not self._recreations.confirm_removal(remove.container, paths):
            raise RuntimeFailure("cannot recreate the container: it may now hold data")
        if paths != ():
            self.agent.emit_event("recreated", remove.slot, written_files.describe_loss(paths))

    async def _prepare_start(self, start: Start) -> None:
        """Wait until a container is allowed to start, and record the start."""
        attempt = self.runs.attempt_record_for_quorum(start.slot)
        await self.before_start(start.slot, start.container, attempt)
        self.agent.rollouts.mark_revision_started(start.slot, start.version)
        self.runs.mark_started(start.slot, start.version)  # must be the last step before the start

    async def _kill_orphans(self) -> None:
        """Kill containers that Podman has lost, which may still hold ports."""
        running = processes.find_conmons(f"{container_spec.TUTTI_PREFIX}-")
        try:
            snapshot = await self.runtime.list_containers_and_images(())
        except EdgeError:
            return
        known = (each.id for each in snapshot.containers)
        for orphan in processes.find_orphaned_conmons(running, known):
            text = "killed an orphaned container that Podman no longer lists"
            self.agent.emit_event("orphan", orphan.name, text)
            processes.kill_orphaned_container(orphan)

    def _open_secrets(self, replica: Replica) -> dict[str, bytes]:
        names = replica.workload.secrets
        versions = replica.secret_versions
        return self.agent.device.decrypt_secrets(replica.deployment, names, versions)

    def _update_statuses(self, plan: ReconcilePlan) -> None:
        before = {status.slot: status.restarts for status in self.statuses}
        for status in plan.statuses:
            if status.restarts > before.get(status.slot, status.restarts):
                text = f"container restarted (restart {status.restarts})"
                if cause := plan.history[status.slot].problem:
                    text += f": {cause}"
                self.agent.emit_event("restarted", status.slot, text)
        if plan.statuses != self.statuses:
            self.statuses = plan.statuses
            self.report_due.set()
            if self.agent.blocked_by or any(e.workload.needs for e in self.agent.replicas()):
                self.wakeup.request_replan()  # a replica that others need may be healthy now


def _retry_after(chain: ActionChain, error: Exception) -> float:
    """Return the delay in seconds that a registry requested, or 0."""
    is_pull = chain.key.startswith(planner.PULL_KEY_PREFIX)
    return error.retry_after if is_pull and isinstance(error, TemporaryError) else 0.0
