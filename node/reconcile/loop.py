"""The reconcile loop: observe the containers, plan the difference, act, repeat.

It is level-triggered: events only wake it, and only the failure history carries over
between passes. Action chains run concurrently, so a slow pull delays no restart and a
new revision never waits for an older one.

An observation starts Podman's service, so it happens only after an event (a document, a
process exit, a finished chain) or periodically. A health check result is planned on the
last observation.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from collections.abc import Set as AbstractSet
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import EdgeError, TemporaryError
from edge.model import Port, ReplicaStatus
from edge.names import Slot
from edge.placement import platforms
from node.containers import container_spec, processes
from node.containers.actions import Action, Provide, Pull, Start, Stop
from node.containers.container_spec import Host
from node.containers.processes import EndWatch
from node.containers.replica import Replica, Sighting
from node.containers.runtime import Runtime
from node.containers.vault import Vault
from node.desired import hours
from node.desired.agent import Agent
from node.desired.here import Here
from node.desired.wakeup import Bell
from node.device.disk_space import Room
from node.images import mending, needed
from node.images.collection import KEY, Collection
from node.images.fetching import Fetching
from node.images.mending import FAILURES, Mending
from node.images.needed import Ripe
from node.reconcile import (
    health,
    order,
    outcome,
    perform,
    planner,
    run_step,
    storage_limits,
)
from node.reconcile.inflight import InFlight
from node.reconcile.planner import Chain, History, Observed, Plan
from node.reconcile.probing import Probing
from node.reconcile.storage_limits import StorageLimits
from node.rollout import failures
from node.rollout.trial import Look
from node.runs.runs import Runs

Clock = Callable[[], float]
Admit = Callable[[Slot, str, str], Awaitable[None]]
"""Called with the slot, the container and, for a ``strict`` job, its attempt."""
Dismiss = Callable[[str], Awaitable[None]]
PODMAN_AGAIN = 2.0
"""Seconds between retries while Podman is unreachable."""
LOG_WITHIN = 3.0
"""Seconds to wait for a failed revision's log before rolling back without it."""
WINDOW_AGAIN = 30.0
"""Seconds between checks whether a maintenance window has opened."""


class Work(Struct, kw_only=True):
    """Makes the containers match the desired state; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    runtime: Runtime
    vault: Vault
    watch: EndWatch
    probing: Probing
    collection: Collection
    fetching: Fetching
    mending: Mending
    storage: StorageLimits
    runs: Runs
    host: Host
    room: Callable[[], Room]
    clock: Clock
    resync_every: float
    bell: Bell
    told: asyncio.Event
    """Set when there is something new to report."""
    admit: Admit
    """Awaited before each start: a ``strict`` replica needs its lease and guard."""
    dismiss: Dismiss | None = None
    """Awaited before each graceful stop, to route traffic elsewhere."""
    statuses: tuple[ReplicaStatus, ...] = ()
    stumbled: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when Podman could not be queried."""
    _history: History = field(default_factory=dict)
    _flight: InFlight = field(default_factory=InFlight)
    _pulls: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _snapshot: Sighting = field(default_factory=Sighting)
    _is_reconciling: bool = False
    _hours_at: float = float("inf")
    """When the next replica's active hours start or end."""
    _diagnosing: set[str] = field(default_factory=set)
    """Failed slots whose log or image is being examined."""

    @property
    def is_busy(self) -> bool:
        """Return whether containers are being observed or changed right now."""
        return self._is_reconciling or bool(self._flight.busy)

    @property
    def ports(self) -> tuple[Port, ...]:
        """Return the host ports of Tutti's containers, on which Podman listens."""
        containers = self._snapshot.containers
        bound = [each.ports for each in containers if not each.has_never_run]
        replicas = (*self.agent.replicas(), *self.agent.older())
        wanted = [each.workload.ports for each in replicas]
        return tuple(port for ports in (*bound, *wanted) for port in ports)

    async def run(self) -> None:
        """Reconcile until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self.bell.answer()
                self._is_reconciling = True
                wake_at = await self._reconcile(group)
                self._is_reconciling = False
                await asyncio.sleep(0)  # let the new tasks run before the next pass
                await self.bell.wait(wake_at - self.clock())

    async def _reconcile(self, group: asyncio.TaskGroup) -> float:
        """Run one reconcile pass; return the latest time for the next one."""
        self.agent.change_in_time()
        self.agent.staged.count(self.clock())
        newer, standbys = self.agent.replicas(), self.agent.standbys()
        older = self.agent.older()
        try:
            await self._observe((*older, *newer, *standbys))
        except EdgeError as error:
            self.agent.tell("failed", "podman", str(error))
            self.stumbled.set()
            return self.clock() + PODMAN_AGAIN
        now, containers = self.clock(), self._snapshot.containers
        newer = self.runs.turn(newer, containers, self._flight.uncertain, self._history)
        self.runs.only(self.agent.deployed())
        newer = order.held_back(self._in_hours(newer), self.statuses)
        newer = order.after_removed(newer, containers)
        # If blue and green share a container, green's health check wins.
        replicas = (*older, *newer)
        self.storage.watch(storage_limits.limits(replicas, containers, self.host))
        # Each container is probed with its own revision's health check.
        self.probing.keep(group, replicas, containers, self.host)
        renewed = {f"{planner.PULL}{each}" for each in self.fetching.renewed()}
        self._history = {k: v for k, v in self._history.items() if k not in renewed}
        observed = self._observed(standbys)
        plan = planner.plan(replicas, observed, self._history, self.host, now)
        self._history = plan.history
        failing = self._evaluate_bake(group, plan, newer, now)
        self._detect_crash_loops(group, plan, newer)
        for chain in plan.chains:
            if chain.key not in failing:  # do not restart a failed revision
                self._begin(group, chain)
        self._cancel_unneeded_pulls(plan)
        self._check_failing_images(group, plan, replicas, now)
        self._update_statuses(plan)
        self._publish_observed()
        collect_at = self._collect_image(group, (*replicas, *standbys), observed, now)
        return min(*self._wake_times(plan, now), collect_at)

    def _in_hours(self, replicas: tuple[Replica, ...]) -> tuple[Replica, ...]:
        """Return the replicas, with those outside their active hours paused."""
        self._hours_at = float("inf")
        if all(each.workload.hours is None for each in replicas):
            return replicas
        running = {e.slot for e in self._snapshot.containers if e.is_running}
        now = self.runs.now()
        if (next_at := hours.changes_at(replicas, now.wall)) is not None:
            self._hours_at = now.since_boot + next_at - now.wall
        return hours.resting(replicas, now.wall, running, has_clock=now.has_clock)

    def _publish_observed(self) -> None:
        """Publish the observed state, and wake the loops that depend on it."""
        self.agent.here = Here(
            containers=self._snapshot.containers,
            images=self._snapshot.images,
            busy=self._flight.uncertain,
            statuses=self.statuses,
        )
        self.bell.site.set()
        self.bell.traffic.set()
        self.bell.functions.set()

    def _wake_times(self, plan: Plan, now: float) -> Iterable[float]:
        """Yield the times at which a pass is due even without an event."""
        yield now + self.resync_every
        yield self._hours_at
        if plan.wake_at is not None:
            yield plan.wake_at
        verdict_at = self.agent.staged.trials.wake_at()
        if verdict_at is not None and verdict_at > now:  # else its log is being read
            yield verdict_at
        expires_at = self.agent.staged.leaves_at()
        if expires_at is not None:
            yield expires_at
        if self.agent.later:
            yield now + WINDOW_AGAIN

    def _collect_image(
        self,
        group: asyncio.TaskGroup,
        replicas: Iterable[Replica],
        observed: Observed,
        now: float,
    ) -> float:
        """Garbage-collect one unused image if idle; return when to check again."""
        used, space = self._snapshot.used, observed.room or self.room()
        candidate = self.collection.ripe(replicas, used, space, now)
        if (
            candidate.image and not self._flight.busy
        ):  # otherwise a finishing chain wakes the loop
            self._flight.begin(f"{KEY}{candidate.image}")
            group.create_task(self._remove(candidate))
        return candidate.wake_at if candidate.wake_at is not None else float("inf")

    async def _remove(self, candidate: Ripe) -> None:
        try:
            await self.collection.remove(candidate, self.clock())
        except EdgeError as error:
            self.agent.tell("failed", f"{KEY}{candidate.image}", str(error))
        finally:
            self._flight.end(f"{KEY}{candidate.image}")
            self.bell.look()

    def _evaluate_bake(
        self,
        group: asyncio.TaskGroup,
        plan: Plan,
        replicas: Iterable[Replica],
        now: float,
    ) -> AbstractSet[str]:
        """Evaluate the baking slots; return those whose revision has failed."""
        watched = self.agent.staged.trials.book.watched
        if not watched:
            return frozenset()
        baking = [item for item in plan.statuses if item.slot in watched]
        samples = [self._health_sample(item, plan) for item in baking]
        results = self.agent.watch(samples, now)
        if results.proved:
            self.bell.plan()
        for item in replicas:
            if item.slot in results.failing and item.slot not in self._diagnosing:
                self._diagnosing.add(item.slot)
                group.create_task(self._fail_revision(item, results.failing[item.slot]))
        return results.failing.keys()

    def _detect_crash_loops(
        self, group: asyncio.TaskGroup, plan: Plan, replicas: Iterable[Replica]
    ) -> None:
        """Report crash loops of replicas that have no bake time."""
        unwatched = {
            slot: place
            for slot, place in self.agent.places.items()
            if not self.agent.has_trials(place)
        }
        samples = [
            self._health_sample(e, plan) for e in plan.statuses if e.slot in unwatched
        ]
        looping = self.agent.staged.loops.look(samples)
        for replica in replicas:
            if replica.slot in looping and replica.slot not in self._diagnosing:
                self._diagnosing.add(replica.slot)
                group.create_task(
                    self._report_crash_loop(replica, looping[replica.slot])
                )

    async def _report_crash_loop(self, replica: Replica, reason: str) -> None:
        try:
            log = await self._last_lines(replica)
            self.agent.staged.tell_loop(replica.slot, replica.version, reason, log)
        finally:
            self._diagnosing.discard(replica.slot)
        self.bell.plan()  # its image may need a corruption check too
        self.told.set()

    def _health_sample(self, status: ReplicaStatus, plan: Plan) -> Look:
        if status.slot in self.runs.stands:
            return run_step.look_at(status)
        record = plan.history[status.slot]
        sample = health.look_at(status, record, self.probing.pulses.get(record.life))
        # A paused replica is not tested; its bake time resumes with its active hours.
        return replace(sample, is_healthy=False) if status.state == "ready" else sample

    async def _fail_revision(self, replica: Replica, reason: str) -> None:
        """Read a failed revision's log while its container exists, then roll back.

        If its image turns out to be corrupt on disk, the revision is not marked failed.
        """
        try:
            log = await self._last_lines(replica)
            if mending.is_suspicious(f"{reason}\n{log}") and await self._repair_images(
                replica
            ):
                return
            self.agent.condemn(replica.slot, reason, log, replica.version)
        finally:
            self._diagnosing.discard(replica.slot)
        self.bell.look()
        self.told.set()

    def _check_failing_images(
        self,
        group: asyncio.TaskGroup,
        plan: Plan,
        replicas: Iterable[Replica],
        now: float,
    ) -> None:
        """Check the images of repeatedly failing replicas for disk corruption."""
        for replica in replicas:
            images = container_spec.image_ids(replica, self.host.architecture)
            failures = (
                plan.history[replica.key].failures if replica.key in plan.history else 0
            )
            is_due = any(self.mending.is_due(image, failures, now) for image in images)
            if is_due and replica.slot not in self._diagnosing:
                self._diagnosing.add(replica.slot)
                group.create_task(self._examine(replica))

    async def _examine(self, replica: Replica) -> None:
        try:
            await self._repair_images(replica)
        finally:
            self._diagnosing.discard(replica.slot)

    async def _repair_images(self, replica: Replica) -> bool:
        """Repair a replica's corrupt image and reset the backoff; return if one was."""
        wanted = platforms.wanted(replica.workload, self.host.architecture)
        for image_id, (image, platform) in wanted.items():
            pull = Pull(image=image, platform=platform, reason="damaged")
            is_due = self.mending.is_due(image_id, FAILURES, self.clock())
            if is_due and await self.mending.mend(pull, self.clock()):
                self._history = {}
                self.bell.look()
                return True
        return False

    async def _last_lines(self, replica: Replica) -> str:
        spec = container_spec.digest(replica, self.host)
        for each in self._snapshot.containers:
            if each.slot == replica.slot and each.spec == spec:
                with suppress(
                    EdgeError, TimeoutError
                ):  # report the failure without a log
                    async with asyncio.timeout(LOG_WITHIN):
                        log = await self.runtime.log(each.id, lines=failures.LINES_MAX)
                        return failures.last_lines(log)
        return ""

    async def _observe(self, replicas: Iterable[Replica]) -> None:
        if not self.bell.wants_look:
            return
        self.bell.wants_look = False  # later events request a new observation
        finished = self._flight.look()
        images = needed.of(replicas, self.host.architecture)
        try:
            snapshot = await self.runtime.observe(images)
        except EdgeError:
            self.bell.wants_look = True
            raise
        frozen, agent = self.agent.untouchable(), self.agent
        lost = agent.staged.lost(agent.places, agent.revisions)
        managed = (
            each
            for each in snapshot.containers
            if each.slot not in frozen and (each.slot, each.version) not in lost
        )
        self._snapshot = replace(snapshot, containers=tuple(managed))
        self._flight.looked(finished)
        self.watch.only({each.pid for each in snapshot.containers if each.is_running})

    def _observed(self, standbys: tuple[Replica, ...]) -> Observed:
        return Observed(
            standbys=standbys,
            sighting=self._snapshot,
            provided=self.vault.provided(),
            verdicts=self.probing.verdicts(),
            complaints=self.probing.complaints(),
            excess=self.storage.excess,
            # An observation that began before a chain finished may be out of date.
            busy=self._flight.uncertain,
            room=self.room(),
            sizes=self.fetching.needed,
            jobs=self.runs.stands,
            steps={f"{planner.PULL}{k}": v for k, v in self.fetching.steps.items()},
            # If the clock is not set, the time floor is a safe lower bound.
            clock=max(self.agent.device.clock(), self.agent.ledger.floor),
        )

    def _begin(self, group: asyncio.TaskGroup, chain: Chain) -> None:
        self._flight.begin(chain.key)
        task = group.create_task(self._perform(chain))
        if chain.key.startswith(planner.PULL):
            self._pulls[chain.key] = task
            task.add_done_callback(lambda _: self._pulls.pop(chain.key, None))

    def _cancel_unneeded_pulls(self, plan: Plan) -> None:
        """Cancel the pulls that are no longer needed; they may take hours."""
        for key in self._pulls.keys() - plan.history.keys():
            self._pulls[key].cancel()

    async def _perform(self, chain: Chain) -> None:
        """Perform a chain; log a failure and record it for the backoff."""
        try:
            self._check_secrets(chain)
            for action in chain.actions:
                self.agent.tell("action", chain.key, action.describe())
                for remark in await self._act(action):
                    self.agent.tell("remark", chain.key, remark)
        except (EdgeError, OSError) as error:
            self._history = outcome.failed(
                self._history,
                chain,
                str(error),
                self.clock(),
                _retry_after(chain, error),
            )
            self.agent.tell("failed", chain.key, str(error))
            await self._kill_orphans()
        else:
            self._history = outcome.performed(self._history, chain, self.clock())
        finally:
            self._flight.end(chain.key)
            self.bell.look()

    def _check_secrets(self, chain: Chain) -> None:
        """Raise before the old replica stops if the new one's secrets are unusable."""
        for action in chain.actions:
            if isinstance(action, Provide):
                self.agent.open_secrets(action.replica)

    async def _act(self, action: Action) -> tuple[str, ...]:
        """Perform an action, including its preparation."""
        if isinstance(action, Start):
            await self._prepare_start(action)
        if isinstance(action, Stop) and self.dismiss and not action.is_immediate:
            await self.dismiss(action.container)
        if not isinstance(action, Pull):
            return await self._do(action)
        if platforms.is_unread(action.platform):  # the next plan knows it by its ID
            image_id = await self.fetching.identify(action)
            self.agent.learn_image(action.platform.manifest, image_id)
            return ()
        await self.collection.expect(action)
        try:
            await self.fetching.fetch(action)
        except (EdgeError, asyncio.CancelledError):
            await self.collection.missed(action)
            raise
        return ()

    async def _prepare_start(self, start: Start) -> None:
        """Wait until the start is allowed, and record it."""
        await self.admit(start.slot, start.container, self.runs.note(start.slot))
        self.agent.staged.begin(start.slot, start.version)
        self.runs.begin(
            start.slot, start.version
        )  # must be the last step before the start

    async def _kill_orphans(self) -> None:
        """Kill containers that Podman has lost, which may still hold ports."""
        running = processes.monitors(f"{container_spec.PREFIX}-")
        try:
            snapshot = await self.runtime.observe(())
        except EdgeError:
            return
        known = (each.id for each in snapshot.containers)
        for orphan in processes.unknown(running, known):
            self.agent.tell("orphan", orphan.name, "killed: Podman lost track of it")
            processes.end(orphan)

    async def _do(self, action: Action) -> tuple[str, ...]:
        opened = self.agent.open_secrets
        return await perform.perform(action, self.runtime, self.vault, opened)

    def _update_statuses(self, plan: Plan) -> None:
        before = {status.slot: status.restarts for status in self.statuses}
        for status in plan.statuses:
            if status.restarts > before.get(status.slot, status.restarts):
                self.agent.tell("restarted", status.slot, f"restart {status.restarts}")
        if plan.statuses != self.statuses:
            self.statuses = plan.statuses
            self.told.set()
            if any(status.workload.needs for status in self.agent.replicas()):
                self.bell.plan()  # a replica that others need may be healthy now


def _retry_after(chain: Chain, error: Exception) -> float:
    """Return the delay in seconds that a registry requested, or 0."""
    is_pull = chain.key.startswith(planner.PULL)
    return error.retry_after if is_pull and isinstance(error, TemporaryError) else 0.0
