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
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from msgspec import Struct, field

from edge.errors import EdgeError, RuntimeFailure
from edge.model import Port
from edge.names import Slot
from edge.placement import platforms
from edge.placement.disk_space import FreeSpace
from node.containers import container_spec, processes, written_files
from node.containers.actions import (
    Action,
    Pull,
    Remove,
    Start,
    Stop,
    required_pulls,
)
from node.containers.container_spec import HostSettings
from node.containers.podman_api import HELPER_SUFFIX
from node.containers.processes import ExitWatcher
from node.containers.replica import Container, Replica, backup_helpers
from node.containers.runtime import Runtime
from node.containers.stale_mounts import StaleMountWatcher
from node.containers.vault import Vault
from node.desired.agent import Agent
from node.desired.wakeup import Wakeup
from node.images import repair
from node.images.garbage_collection import GC_KEY_PREFIX, ImageCollector
from node.images.puller import ImagePuller
from node.images.repair import FAILURES_BEFORE_CHECK, ImageRepairer
from node.images.retention import ImageRemoval
from node.reconcile import backoff, perform, planner
from node.reconcile.core import PassResult, ReconcilerCore
from node.reconcile.health_checks import HealthChecker
from node.reconcile.planner import ActionChain, PlannerInput
from node.reconcile.recreation import RecreationTracker
from node.reconcile.start_queue import StartQueue
from node.reconcile.storage_limits import StorageLimiter
from node.rollout import failures
lazy from node.logs import sources

type Clock = Callable[[], float]
type PreStartHook = Callable[[Slot, str, str], Awaitable[None]]
"""Called before a container starts, with its replica ID, name or ID, and job attempt record."""
type PreStopHook = Callable[[str], Awaitable[None]]
type DiagnoseCallback = Callable[[Replica], Awaitable[object]]
PODMAN_RETRY_INTERVAL = 2.0
"""Seconds between retries while Podman is unreachable."""
LISTING_OVERDUE_AFTER = 5.0
"""Seconds after which the kernel is asked about the containers, while Podman does not answer."""
FAILURE_LOG_READ_TIMEOUT = 3.0
"""Seconds to wait for a failed revision's log before rolling back without it."""


class Reconciler(Struct, kw_only=True):
    """Makes the containers match the desired state; ``clock`` is CLOCK_BOOTTIME."""

    core: ReconcilerCore
    agent: Agent
    runtime: Runtime
    vault: Vault
    exit_watcher: ExitWatcher
    health_checks: HealthChecker
    image_collector: ImageCollector
    puller: ImagePuller
    image_repair: ImageRepairer
    storage: StorageLimiter
    host: HostSettings
    free_space: Callable[[], FreeSpace]
    clock: Clock
    wakeup: Wakeup
    before_start: PreStartHook
    """Awaited before each container start, e.g. to check an at-most-once replica's lease."""
    before_stop: PreStopHook
    """Awaited before each graceful stop, to route traffic elsewhere."""
    logs_function_actions: bool = True
    """Whether the routine actions of each run are events. They cost three times its result."""
    observation_failed: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that is set when listing Podman's containers fails."""
    pass_ended: asyncio.Event = field(default_factory=asyncio.Event)
    """The event that is set after each reconcile pass."""
    _recreations: RecreationTracker = field(default_factory=RecreationTracker)
    _mounts: StaleMountWatcher = field(default_factory=StaleMountWatcher)
    _pulls: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _is_reconciling: bool = False
    _diagnosing: set[str] = field(default_factory=set)
    """Failed replicas whose log or image is being examined."""

    @property
    def is_busy(self) -> bool:
        """Return whether containers are being observed or changed right now."""
        return self._is_reconciling or bool(self.core.in_flight.busy)

    @property
    def published_host_ports(self) -> tuple[Port, ...]:
        """Return the host ports of Tutti's containers, on which Podman listens."""
        containers = self.core.snapshot.containers
        bound = [each.ports for each in containers if not each.has_never_run]
        replicas = (*self.agent.replicas(), *self.agent.blue_replicas())
        wanted = [each.workload.ports for each in replicas]
        return tuple(port for ports in (*bound, *wanted) for port in ports)

    @contextmanager
    def operator_restart(self, container: Container, *, recreate: bool) -> Iterator[None]:
        """Prepare a replica's restart. With ``recreate``, a start in this block replaces it."""
        if record := self.core.history.get(container.slot):
            record = backoff.record_operator_restart(record, container)
            self.core.history = {**self.core.history, container.slot: record}
        self._recreations.forget_ended_loops(self.core.history)
        if recreate:
            self._recreations.requested.add(container.id)
        self.wakeup.request_replan()
        try:
            yield
        finally:
            if recreate:
                self._recreations.requested.discard(container.id)

    def check_mounts(self) -> None:
        """Find the containers whose mounted folder, socket or device has changed on the host.

        If the source was replaced, the container still sees the old one, so the reconciler is woken
        to restart it. Other cases, such as a deleted source, are reported as ``stale-mount``
        events.
        """
        if not self.agent.observed.is_complete:
            return
        replicas = (*self.agent.replicas(), *self.agent.blue_replicas())
        before = self._mounts.restarts
        for mount in self._mounts.check(replicas, self.core.snapshot.containers):
            self.agent.emit_event("stale-mount", mount.slot, mount.describe())
        if self._mounts.restarts != before:
            self.wakeup.request_container_refresh()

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
        """Run one reconcile pass and start its work; return the latest time for the next one."""
        core = self.core
        desired = core.desired_replicas(self.clock())
        try:
            await self._observe(group, (*desired.blue, *desired.current, *desired.prepared))
        except EdgeError as error:
            core.record_listing_error(str(error))
            self._observe_without_podman()
            self.observation_failed.set()
            return self.clock() + PODMAN_RETRY_INTERVAL
        now = self.clock()
        retryable = {f"{planner.PULL_KEY_PREFIX}{e}" for e in self.puller.pop_retryable_images()}
        core.history = {k: v for k, v in core.history.items() if k not in retryable}
        measured = self._measure()
        result = core.reconcile_pass(desired, measured, now)
        if not self._mounts.has_checked:
            self.check_mounts()
        self._start_tasks(group, result, now)
        self.wakeup.site.set()
        self.wakeup.traffic.set()
        self.wakeup.functions.set()
        self.pass_ended.set()
        replicas = (*result.replicas, *desired.prepared)
        return min(result.wake_at, self._collect_image(group, replicas, measured, now))

    def _start_tasks(self, group: TaskGroup, result: PassResult, now: float) -> None:
        self.health_checks.sync_probe_tasks(group)
        for replica, reason in result.failed_revisions:
            self._diagnose(group, replica, partial(self._fail_revision, reason=reason))
        for replica, reason in result.crash_loops:
            self._diagnose(group, replica, partial(self._report_crash_loop, reason=reason))
        queue = StartQueue(self.agent.hub_assigned_replica_ids())
        for chain in result.chains:
            self._begin(group, chain, queue)
        self._cancel_unneeded_pulls()
        self._check_failing_images(group, result.replicas, now)
        self._check_written_files(group, result.replicas)

    def _collect_image(
        self, group: TaskGroup, replicas: Iterable[Replica], observed: PlannerInput, now: float
    ) -> float:
        """Garbage-collect one unused image if idle; return when to check again."""
        used = self.core.snapshot.used
        space = observed.free_space or self.free_space()
        present = self.core.snapshot.images
        candidate = self.image_collector.next_image_to_remove(replicas, used, space, now, present)
        # While a chain is running, its end wakes the loop.
        if candidate.image and not self.core.in_flight.busy:
            self.core.in_flight.begin(f"{GC_KEY_PREFIX}{candidate.image}")
            group.create_task(self._remove(candidate))
        return candidate.wake_at if candidate.wake_at is not None else float("inf")

    async def _remove(self, candidate: ImageRemoval) -> None:
        try:
            await self.image_collector.remove(candidate, self.clock())
        except EdgeError as error:
            self.agent.emit_event("failed", f"{GC_KEY_PREFIX}{candidate.image}", str(error))
        finally:
            self.core.in_flight.end(f"{GC_KEY_PREFIX}{candidate.image}")
            self.wakeup.request_container_refresh()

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
        self.core.report_crash_loop(replica, reason, await self._last_lines(replica))

    async def _fail_revision(self, replica: Replica, reason: str) -> None:
        """Read a failed revision's log while its container exists, then roll back.

        If its image turns out to be corrupt on disk, the revision is not marked failed.
        """
        log = await self._last_lines(replica)
        is_suspect = repair.log_suggests_corrupt_image(f"{reason}\n{log}")
        if is_suspect and await self._repair_images(replica):
            return
        self.core.fail_revision(replica, reason, log)
        self.wakeup.request_container_refresh()

    def _check_failing_images(
        self, group: TaskGroup, replicas: Iterable[Replica], now: float
    ) -> None:
        """Check the images of repeatedly failing replicas for disk corruption."""
        for replica in replicas:
            images = container_spec.image_ids(replica, self.host.architecture)
            record = self.core.history.get(replica.key)
            failures = record.failures if record else 0
            if any(self.image_repair.is_check_due(image, failures, now) for image in images):
                self._diagnose(group, replica, self._repair_images)

    def _check_written_files(self, group: TaskGroup, replicas: Iterable[Replica]) -> None:
        """Check whether new containers might end the crash loops of these replicas."""
        self._recreations.forget_ended_loops(self.core.history)
        for replica in replicas:
            record = self.core.history.get(replica.key)
            if record and self._recreations.is_check_due(replica.key, record):
                self._diagnose(group, replica, self._list_written_files)

    async def _list_written_files(self, replica: Replica) -> None:
        record = self.core.history.get(replica.key)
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
                self.core.history = {}
                self.wakeup.request_container_refresh()
                return True
        return False

    def _current_container(self, replica: Replica) -> Container | None:
        identity = (replica.slot, container_spec.spec_digest(replica, self.host))
        return next(
            (e for e in self.core.snapshot.containers if (e.slot, e.spec) == identity), None
        )

    async def _last_lines(self, replica: Replica) -> str:
        if container := self._current_container(replica):
            with suppress(EdgeError, OSError):  # report the failure without a log
                async with asyncio.timeout(FAILURE_LOG_READ_TIMEOUT):
                    lines = failures.MAX_LOG_LINES
                    log = await sources.read_tail(self.runtime, self.host.logs, container, lines)
                    return failures.sanitized_log_tail(log)
        return ""

    async def _observe(self, group: TaskGroup, replicas: Sequence[Replica]) -> None:
        if not self.wakeup.needs_observation:
            return
        self.wakeup.needs_observation = False  # later events request a new observation
        finished = self.core.begin_listing(self.clock())
        users = (*replicas, *backup_helpers(replicas))
        images = {key for e in users for key in required_pulls(e, self.host.architecture)}
        watcher = group.create_task(self._observe_while_podman_hangs())
        try:
            snapshot = await self.runtime.list_containers_and_images(images)
        except EdgeError:
            self.wakeup.needs_observation = True
            raise
        finally:
            watcher.cancel()
        self.core.record_listing(snapshot, finished)
        self.exit_watcher.set_watched_pids({e.pid for e in snapshot.containers if e.is_running})

    async def _observe_while_podman_hangs(self) -> None:
        while True:
            await asyncio.sleep(LISTING_OVERDUE_AFTER)
            self._observe_without_podman()

    def _observe_without_podman(self) -> None:
        if self.core.observe_without_podman(_find_pid):
            self.wakeup.site.set()
            self.wakeup.traffic.set()

    def _measure(self) -> PlannerInput:
        return PlannerInput(
            snapshot=self.core.snapshot,
            secret_digests=self.vault.digests(),
            to_recreate=self._recreations.containers(),
            recreation_advice=self._recreations.advice(),
            replaced_mounts=self._mounts.restarts,
            free_space=self.free_space(),
            sizes=self.puller.needed,
            pull_progress={
                f"{planner.PULL_KEY_PREFIX}{k}": v for k, v in self.puller.progress.items()
            },
        )

    def _begin(self, group: TaskGroup, chain: ActionChain, queue: StartQueue) -> None:
        task = group.create_task(self._perform(chain, queue))
        if chain.key.startswith(planner.PULL_KEY_PREFIX):
            self._pulls[chain.key] = task
            task.add_done_callback(lambda _: self._pulls.pop(chain.key, None))

    def _cancel_unneeded_pulls(self) -> None:
        """Cancel the pulls that are no longer needed; they may take hours."""
        for key in self._pulls.keys() - self.core.history.keys():
            self._pulls[key].cancel()

    async def _perform(self, chain: ActionChain, queue: StartQueue) -> None:
        """Perform a sequence of container actions; log a failure and count it for the backoff."""
        try:
            self.core.check_secrets(chain)
            async with queue.admit(chain):
                for action in chain.actions:
                    if self.core.is_withdrawn(action):
                        return
                    self._log_action(chain.key, action)
                    for remark in await self._act(action):
                        self.agent.emit_event("remark", chain.key, remark)
        except (EdgeError, OSError) as error:
            self.core.record_failure(chain, error, self.clock())
            await self._kill_orphans()
        else:
            self.core.record_success(chain, self.clock())
        finally:
            self.core.in_flight.end(chain.key)
            self.wakeup.request_container_refresh()

    def _log_action(self, key: str, action: Action) -> None:
        is_routine = key in self.core.runs.function_slots() and not isinstance(action, Stop)
        if self.logs_function_actions or not is_routine:
            self.agent.emit_event("action", key, action.describe())

    async def _act(self, action: Action) -> tuple[str, ...]:
        """Perform one container action, with its pre-start or pre-stop hook."""
        if isinstance(action, Start):
            await self._prepare_start(action)
        if isinstance(action, Stop) and not action.is_immediate:
            await self.before_stop(action.container)
        if isinstance(action, Remove) and action.recreated_as:
            await self._prepare_recreation(action)
        if not isinstance(action, Pull):
            return await perform.perform_action(
                action, self.runtime, self.vault, self.core.open_secrets
            )
        if platforms.lacks_image_id(action.platform):  # the next plan knows it by its ID
            image_id = await self.puller.resolve_image_id(action)
            self.agent.record_image_id(action.platform.manifest, image_id)
            return ()
        async with self.puller.image_lock(action.platform.image_id):
            await self.image_collector.record_pull(action)
            try:
                await self.puller.pull_image(action)
            except EdgeError, asyncio.CancelledError:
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
        attempt = self.core.runs.attempt_record_for_quorum(start.slot)
        await self.before_start(start.slot, start.container, attempt)
        self.core.record_start(start)

    async def _kill_orphans(self) -> None:
        """Kill containers that Podman has lost, which may still hold ports."""
        conmons = processes.find_conmons(f"{container_spec.TUTTI_PREFIX}-")
        running = [e for e in conmons if not e.name.endswith(HELPER_SUFFIX)]  # those are not listed
        try:
            snapshot = await self.runtime.list_containers_and_images(())
        except EdgeError:
            return
        known = (each.id for each in snapshot.containers)
        for orphan in processes.find_orphaned_conmons(running, known):
            text = "killed an orphaned container that Podman no longer lists"
            self.agent.emit_event("orphan", orphan.name, text)
            processes.kill_orphaned_container(orphan)


def _find_pid(container: Container) -> int:
    """Return the PID of a container's process without asking Podman, or 0 if it has none."""
    if processes.is_alive(container.pid, container.id):
        return container.pid
    conmons = processes.find_conmons(container.name)
    own = (each for each in conmons if each.session == each.container == container.id)
    return max(map(processes.monitored_pid, own), default=0)
