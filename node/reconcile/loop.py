"""The loop that makes this device match: look, plan, perform, look again.

Level-triggered: whatever happens only sets "look again"; nothing is carried from one
look to the next but the history of failures. Chains of actions run beside each other,
so a slow pull delays no repair, and a newer revision never waits for an older one's.
A look costs a start of Podman's service, so one is only taken when something happened
(a document, an end of a process, a chain that finished) or now and then; a probe's
verdict is planned on the last look.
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
"""Slot, container, and of a ``strict`` job which attempt it is."""
Dismiss = Callable[[str], Awaitable[None]]
PODMAN_AGAIN = 2.0
"""Seconds until Podman is asked again after it could not be reached."""
LOG_WITHIN = 3.0
"""Seconds to read why a version failed before it is given up without."""
WINDOW_AGAIN = 30.0
"""Seconds until the clock is asked again whether a window has opened."""


class Work(Struct, kw_only=True):
    """Everything the loop holds; ``clock`` never jumps (CLOCK_BOOTTIME)."""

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
    """Asked before each start: a ``strict`` replica needs its lease and its guard."""
    dismiss: Dismiss | None = None
    """Waited for before each stop: callers are sent elsewhere."""
    statuses: tuple[ReplicaStatus, ...] = ()
    stumbled: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when Podman could not even be looked at."""
    _history: History = field(default_factory=dict)
    _flight: InFlight = field(default_factory=InFlight)
    _pulls: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _sighting: Sighting = field(default_factory=Sighting)
    _is_turning: bool = False
    _hours_at: float = float("inf")
    """When something is to rest, or to run again."""
    _condemning: set[str] = field(default_factory=set)
    """Slots that failed, and of which somebody finds out why."""

    @property
    def is_busy(self) -> bool:
        """Return whether containers are being looked at or changed at this moment."""
        return self._is_turning or bool(self._flight.busy)

    @property
    def ports(self) -> tuple[Port, ...]:
        """Return the host ports that are ours: Podman listens on them as well."""
        containers = self._sighting.containers
        held = [each.ports for each in containers if not each.has_never_run]
        replicas = (*self.agent.replicas(), *self.agent.older())
        wanted = [each.workload.ports for each in replicas]
        return tuple(port for ports in (*held, *wanted) for port in ports)

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self.bell.answer()
                self._is_turning = True
                wake_at = await self._turn(group)
                self._is_turning = False
                await asyncio.sleep(0)  # what was begun goes before the next look
                await self.bell.wait(wake_at - self.clock())

    async def _turn(self, group: asyncio.TaskGroup) -> float:
        """Look, plan and begin what is due; return when to come back at the latest."""
        self.agent.change_in_time()
        self.agent.staged.count(self.clock())
        newer, standbys = self.agent.replicas(), self.agent.standbys()
        older = self.agent.older()
        try:
            await self._look((*older, *newer, *standbys))
        except EdgeError as error:
            self.agent.tell("failed", "podman", str(error))
            self.stumbled.set()
            return self.clock() + PODMAN_AGAIN
        now, here = self.clock(), self._sighting.containers
        newer = self.runs.turn(newer, here, self._flight.uncertain, self._history)
        self.runs.only(self.agent.deployed())
        newer = order.held_back(self._in_hours(newer), self.statuses)
        newer = order.after_removed(newer, here)
        # Where both copies ask for one container, the newer one's check is the last.
        replicas = (*older, *newer)
        self.storage.watch(storage_limits.limits(replicas, here, self.host))
        # Nobody is judged by another version's check.
        self.probing.keep(group, replicas, here, self.host)
        renewed = {f"{planner.PULL}{each}" for each in self.fetching.renewed()}
        self._history = {k: v for k, v in self._history.items() if k not in renewed}
        observed = self._observed(standbys)
        plan = planner.plan(replicas, observed, self._history, self.host, now)
        self._history = plan.history
        failing = self._judge(group, plan, newer, now)
        self._notice(group, plan, newer)
        for chain in plan.chains:
            if chain.key not in failing:  # no repair of what is given up
                self._begin(group, chain)
        self._end_pulls(plan)
        self._suspect(group, plan, replicas, now)
        self._tell(plan)
        self._show()
        collect_at = self._collect(group, (*replicas, *standbys), observed, now)
        return min(*self._wakes(plan, now), collect_at)

    def _in_hours(self, replicas: tuple[Replica, ...]) -> tuple[Replica, ...]:
        """Return these with those that rest now."""
        self._hours_at = float("inf")
        if all(each.workload.hours is None for each in replicas):
            return replicas
        running = {e.slot for e in self._sighting.containers if e.is_running}
        now = self.runs.now()
        if (next_at := hours.changes_at(replicas, now.wall)) is not None:
            self._hours_at = now.since_boot + next_at - now.wall
        return hours.resting(replicas, now.wall, running, has_clock=now.has_clock)

    def _show(self) -> None:
        """Let the site decide by what runs here now."""
        self.agent.here = Here(
            containers=self._sighting.containers,
            images=self._sighting.images,
            busy=self._flight.uncertain,
            statuses=self.statuses,
        )
        self.bell.site.set()
        self.bell.traffic.set()
        self.bell.functions.set()

    def _wakes(self, plan: Plan, now: float) -> Iterable[float]:
        """Yield the times at which something is due though nothing happens."""
        yield now + self.resync_every
        yield self._hours_at
        if plan.wake_at is not None:
            yield plan.wake_at
        verdict_at = self.agent.staged.trials.wake_at()
        if verdict_at is not None and verdict_at > now:  # else its log is being read
            yield verdict_at
        leaves_at = self.agent.staged.leaves_at()
        if leaves_at is not None:
            yield leaves_at
        if self.agent.later:
            yield now + WINDOW_AGAIN

    def _collect(
        self,
        group: asyncio.TaskGroup,
        replicas: Iterable[Replica],
        observed: Observed,
        now: float,
    ) -> float:
        """Remove one image that nothing needs, when nothing else is to do.

        Returns when to look at them again.
        """
        used, room = self._sighting.used, observed.room or self.room()
        ripe = self.collection.ripe(replicas, used, room, now)
        if ripe.image and not self._flight.busy:  # else what ends brings us back
            self._flight.begin(f"{KEY}{ripe.image}")
            group.create_task(self._remove(ripe))
        return ripe.wake_at if ripe.wake_at is not None else float("inf")

    async def _remove(self, ripe: Ripe) -> None:
        try:
            await self.collection.remove(ripe, self.clock())
        except EdgeError as error:
            self.agent.tell("failed", f"{KEY}{ripe.image}", str(error))
        finally:
            self._flight.end(f"{KEY}{ripe.image}")
            self.bell.look()

    def _judge(
        self,
        group: asyncio.TaskGroup,
        plan: Plan,
        replicas: Iterable[Replica],
        now: float,
    ) -> AbstractSet[str]:
        """Look at what is on trial; return the slots whose version has failed."""
        watched = self.agent.staged.trials.book.watched
        if not watched:
            return frozenset()
        on_trial = [each for each in plan.statuses if each.slot in watched]
        looks = [self._look_at(each, plan) for each in on_trial]
        found = self.agent.watch(looks, now)
        if found.proved:
            self.bell.plan()
        for each in replicas:
            if each.slot in found.failing and each.slot not in self._condemning:
                self._condemning.add(each.slot)
                group.create_task(self._condemn(each, found.failing[each.slot]))
        return found.failing.keys()

    def _notice(
        self, group: asyncio.TaskGroup, plan: Plan, replicas: Iterable[Replica]
    ) -> None:
        """Have it told what ends again and again though no rollout judges it."""
        without = {
            slot: place
            for slot, place in self.agent.places.items()
            if not self.agent.has_trials(place)
        }
        looks = [self._look_at(e, plan) for e in plan.statuses if e.slot in without]
        found = self.agent.staged.loops.look(looks)
        for each in replicas:
            if each.slot in found and each.slot not in self._condemning:
                self._condemning.add(each.slot)
                group.create_task(self._tell_loop(each, found[each.slot]))

    async def _tell_loop(self, replica: Replica, reason: str) -> None:
        try:
            log = await self._last_lines(replica)
            self.agent.staged.tell_loop(replica.slot, replica.version, reason, log)
        finally:
            self._condemning.discard(replica.slot)
        self.bell.plan()  # its image may have to be looked at as well
        self.told.set()

    def _look_at(self, status: ReplicaStatus, plan: Plan) -> Look:
        if status.slot in self.runs.stands:
            return run_step.look_at(status)
        trail = plan.history[status.slot]
        found = health.look_at(status, trail, self.probing.pulses.get(trail.life))
        # What rests proves nothing: its trial goes on when its hours begin.
        return replace(found, is_healthy=False) if status.state == "ready" else found

    async def _condemn(self, replica: Replica, reason: str) -> None:
        """Read why a version failed, while its container is there; then give it up.

        Where the disk damaged its image, that is no fault of the version.
        """
        try:
            log = await self._last_lines(replica)
            if mending.is_suspicious(f"{reason}\n{log}") and await self._mended(
                replica
            ):
                return
            self.agent.condemn(replica.slot, reason, log, replica.version)
        finally:
            self._condemning.discard(replica.slot)
        self.bell.look()
        self.told.set()

    def _suspect(
        self,
        group: asyncio.TaskGroup,
        plan: Plan,
        replicas: Iterable[Replica],
        now: float,
    ) -> None:
        """Have the image looked at of what keeps failing: the disk may be the cause."""
        for each in replicas:
            images = container_spec.image_ids(each, self.host.architecture)
            failures = (
                plan.history[each.key].failures if each.key in plan.history else 0
            )
            is_due = any(self.mending.is_due(one, failures, now) for one in images)
            if is_due and each.slot not in self._condemning:
                self._condemning.add(each.slot)
                group.create_task(self._examine(each))

    async def _examine(self, replica: Replica) -> None:
        try:
            await self._mended(replica)
        finally:
            self._condemning.discard(replica.slot)

    async def _mended(self, replica: Replica) -> bool:
        """Return whether an image was damaged; then all begins anew with another."""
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
        for each in self._sighting.containers:
            if each.slot == replica.slot and each.spec == spec:
                with suppress(EdgeError, TimeoutError):  # its reason must do
                    async with asyncio.timeout(LOG_WITHIN):
                        log = await self.runtime.log(each.id, lines=failures.LINES_MAX)
                        return failures.last_lines(log)
        return ""

    async def _look(self, replicas: Iterable[Replica]) -> None:
        if not self.bell.wants_look:
            return
        self.bell.wants_look = False  # what happens from here on is for the next look
        shown = self._flight.look()
        images = needed.of(replicas, self.host.architecture)
        try:
            sighting = await self.runtime.observe(images)
        except EdgeError:
            self.bell.wants_look = True
            raise
        kept, agent = self.agent.untouchable(), self.agent
        lost = agent.staged.lost(agent.places, agent.revisions)
        known = (
            each
            for each in sighting.containers
            if each.slot not in kept and (each.slot, each.version) not in lost
        )
        self._sighting = replace(sighting, containers=tuple(known))
        self._flight.looked(shown)
        self.watch.only({each.pid for each in sighting.containers if each.is_running})

    def _observed(self, standbys: tuple[Replica, ...]) -> Observed:
        return Observed(
            standbys=standbys,
            sighting=self._sighting,
            provided=self.vault.provided(),
            verdicts=self.probing.verdicts(),
            complaints=self.probing.complaints(),
            excess=self.storage.excess,
            # A look that began before a chain's end may show what it stopped as ended.
            busy=self._flight.uncertain,
            room=self.room(),
            sizes=self.fetching.needed,
            jobs=self.runs.stands,
            steps={f"{planner.PULL}{k}": v for k, v in self.fetching.steps.items()},
            # Without a clock of its own a device still knows what has passed for sure.
            clock=max(self.agent.device.clock(), self.agent.ledger.floor),
        )

    def _begin(self, group: asyncio.TaskGroup, chain: Chain) -> None:
        self._flight.begin(chain.key)
        task = group.create_task(self._perform(chain))
        if chain.key.startswith(planner.PULL):
            self._pulls[chain.key] = task
            task.add_done_callback(lambda _: self._pulls.pop(chain.key, None))

    def _end_pulls(self, plan: Plan) -> None:
        """End the pulls that nobody needs any more: they may take hours."""
        for key in self._pulls.keys() - plan.history.keys():
            self._pulls[key].cancel()

    async def _perform(self, chain: Chain) -> None:
        """Perform a chain; its failure is remembered for the back-off and told."""
        try:
            self._check_secrets(chain)
            for action in chain.actions:
                self.agent.tell("action", chain.key, action.describe())
                for remark in await self._act(action):
                    self.agent.tell("remark", chain.key, remark)
        except (EdgeError, OSError) as error:
            self._history = outcome.failed(
                self._history, chain, str(error), self.clock(), _asked(chain, error)
            )
            self.agent.tell("failed", chain.key, str(error))
            await self._end_orphans()
        else:
            self._history = outcome.performed(self._history, chain, self.clock())
        finally:
            self._flight.end(chain.key)
            self.bell.look()

    def _check_secrets(self, chain: Chain) -> None:
        """Raise now, while the old copy runs, when its successor would lack secrets."""
        for action in chain.actions:
            if isinstance(action, Provide):
                self.agent.open_secrets(action.replica)

    async def _act(self, action: Action) -> tuple[str, ...]:
        """Perform an action with what has to be done before it."""
        if isinstance(action, Start):
            await self._admit(action)
        if isinstance(action, Stop) and self.dismiss and not action.is_immediate:
            await self.dismiss(action.container)
        if not isinstance(action, Pull):
            return await self._do(action)
        if platforms.is_unread(action.platform):  # the next plan knows it by its ID
            found = await self.fetching.identify(action)
            self.agent.learn_image(action.platform.manifest, found)
            return ()
        await self.collection.expect(action)
        try:
            await self.fetching.fetch(action)
        except (EdgeError, asyncio.CancelledError):
            await self.collection.missed(action)
            raise
        return ()

    async def _admit(self, start: Start) -> None:
        """Wait for who has a say before a start, and remember it."""
        await self.admit(start.slot, start.container, self.runs.note(start.slot))
        self.agent.staged.begin(start.slot, start.version)
        self.runs.begin(start.slot, start.version)  # the last word before it starts

    async def _end_orphans(self) -> None:
        """Make room where a container that Podman forgot may be in the way."""
        running = processes.monitors(f"{container_spec.PREFIX}-")
        try:
            sighting = await self.runtime.observe(())
        except EdgeError:
            return
        known = (each.id for each in sighting.containers)
        for orphan in processes.unknown(running, known):
            self.agent.tell("orphan", orphan.name, "Podman forgot it: it is ended")
            processes.end(orphan)

    async def _do(self, action: Action) -> tuple[str, ...]:
        opened = self.agent.open_secrets
        return await perform.perform(action, self.runtime, self.vault, opened)

    def _tell(self, plan: Plan) -> None:
        before = {each.slot: each.restarts for each in self.statuses}
        for each in plan.statuses:
            if each.restarts > before.get(each.slot, each.restarts):
                self.agent.tell("restarted", each.slot, f"restart {each.restarts}")
        if plan.statuses != self.statuses:
            self.statuses = plan.statuses
            self.told.set()
            if any(each.workload.needs for each in self.agent.replicas()):
                self.bell.plan()  # others may wait for one that is healthy now


def _asked(chain: Chain, error: Exception) -> float:
    """Return the seconds that a registry wants to be left alone."""
    is_pull = chain.key.startswith(planner.PULL)
    return error.retry_after if is_pull and isinstance(error, TemporaryError) else 0.0
