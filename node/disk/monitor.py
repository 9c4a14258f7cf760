"""Watches the disks of the state folder and of Podman's store, and acts when one is full.

Podman and the daemon need free space even to stop a container. A full disk therefore gets a part of
its reserve. A replica that uses up that part is evicted: stopped, with its container and data kept,
until there is space again, or it has another revision and the reserve can spare a part.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from threading import Thread

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.placement.disk_space import DISK_FULL_PROBLEM, NO_RESERVE_PROBLEM
from edge.util.async_events import wait_for_event
from edge.util.text_utils import join_truncated
from node.containers import container_spec, processes
from node.containers.podman_api import run_in_thread
from node.desired.agent import Agent
from node.device.state_files import StateFile, StateFolder
from node.disk import rules
from node.disk.probe import DiskProber
from node.disk.reserve import Reserve
from node.disk.rules import Consumer, DiskStats, Space
from node.settings import Settings
lazy from node.disk import usage

DEFAULT_STORE = Path("/var/lib/containers/storage")
CHECK_INTERVAL = 10.0
"""Seconds between checks of the free space."""
LOW_CHECK_INTERVAL = 2.0
"""The same while a disk is full."""
STOP_GRACE = 5.0
"""Seconds for which Podman may try to stop a writer with its stop signal."""
RESTART_WAIT = 2.0
"""Seconds within which Podman's restart policy brings a killed container back."""


class _SavedState(Struct, frozen=True, kw_only=True):
    store: str = ""
    """Podman's storage folder, which Podman cannot report while its disk is full."""
    evicted: dict[str, int] = {}
    """Replica ID → the revision that filled the disk."""
    growing: frozenset[str] = frozenset()
    """The titles of the consumers that used up a part of the reserve."""


STATE_FILE = StateFile("disk.json", _SavedState, on_damage="ignore")


class _Disk(Struct):
    reserve: Reserve
    is_low: bool = False
    is_exhausted: bool = False
    parts_left: int = 0
    """The size of the reserve, counted only while the disk is full."""
    checked: Space | None = None
    """The free space at the last check. An unchanged disk is not probed again."""
    measured: DiskStats | None = None
    consumers: list[Consumer] = []
    baseline: list[Consumer] | None = None
    """The consumers when the disk last ran out of space."""
    stopped: frozenset[str] = frozenset()
    """The stopping replicas for which space was already released."""
    reserve_error: str = ""


class DiskMonitor:
    """Maintains the reserves, evicts the replicas that fill a disk, and reports the cause."""

    def __init__(self, settings: Settings) -> None:
        """Make room on a full disk, so create this before anything writes or starts Podman."""
        self._folder = state = settings.state
        self.volume_folder: Path | None = None
        """Podman's folder for volumes, which may be a file system of its own."""
        self._has_new_store = asyncio.Event()
        self._saved = self._state = StateFolder(state).load(STATE_FILE) or _SavedState()
        self._disks = [_Disk(Reserve(state))]
        if self._state.store:
            self.set_store(Path(self._state.store))
        elif settings.podman == Settings().podman:
            self.set_store(DEFAULT_STORE)
        for disk in self._disks:
            disk.is_low = bool(self._state.evicted)
            with suppress(OSError):
                if disk.reserve.is_exhausted():
                    disk.reserve.release_part()

    @property
    def evicted(self) -> dict[str, int]:
        return self._state.evicted

    @property
    def store(self) -> str:
        return self._state.store

    def set_store(self, store: Path) -> None:
        """Record Podman's storage folder, which gets a reserve if it is on another file system."""
        if str(store) != self._state.store:
            self._state = replace(self._state, store=str(store))
            self._has_new_store.set()
        with suppress(OSError):
            if store.stat().st_dev == self._folder.stat().st_dev:
                self._disks = self._disks[:1]
            elif self._disks[-1].reserve.parent != store:
                self._disks = [self._disks[0], _Disk(Reserve(store))]

    async def run(self, agent: Agent, wake: Callable[[], None], clock: Callable[[], float]) -> None:
        """Check and probe the disks until cancelled; ``wake`` wakes the reconciler."""
        prober = DiskProber(monitor=agent.sickness, folders=self._folders, clock=clock)
        Thread(target=prober.run, name="disk-probe", daemon=True).start()
        try:
            await self._check_periodically(agent, wake, clock)
        finally:
            prober.stop()

    def _folders(self) -> list[Path]:
        return [each.reserve.parent for each in self._disks]

    async def _check_periodically(
        self, agent: Agent, wake: Callable[[], None], clock: Callable[[], float]
    ) -> None:
        while True:
            await self.check(agent, wake)
            interval = LOW_CHECK_INTERVAL if self._is_low else CHECK_INTERVAL
            # Aligned with the other timers, so the device wakes up once.
            if await wait_for_event(self._has_new_store, interval - clock() % interval):
                self._has_new_store.clear()
                self._disks = [_Disk(each.reserve) for each in self._disks]  # measure them again

    async def check(self, agent: Agent, wake: Callable[[], None]) -> None:
        """Check each disk once."""
        for disk in self._disks:
            try:
                if await self._refresh(disk, agent):
                    await self._make_room(disk, agent, wake)
                if disk.is_low:
                    disk.parts_left = len(disk.reserve.parts())
            except OSError as error:
                disk.reserve_error = f"{disk.reserve.parent}: {error.strerror}"
        with suppress(OSError):
            stats = Reserve(self.volume_folder or self._folders()[-1]).read_stats()
            agent.sickness.is_store_full = rules.is_low(stats, was_low=agent.sickness.is_store_full)
        assigned = {slot: place.version for slot, place in agent.assigned.items()}
        parts_left = min((each.parts_left for each in self._disks if each.is_low), default=0)
        evicted = rules.current_evictions(self.evicted, assigned, parts_left)
        self._set_evicted(evicted if self._is_low else {}, agent, wake)
        if not self._is_low:
            self._state = replace(self._state, growing=frozenset())
        if self._state != self._saved and not self._disks[0].is_exhausted:
            with suppress(StoreError):  # the next check tries again
                StateFolder(self._folder).save(STATE_FILE, self._state)
                self._saved = self._state
        self._report(agent)

    @property
    def _is_low(self) -> bool:
        return any(each.is_low for each in self._disks)

    async def _refresh(self, disk: _Disk, agent: Agent) -> bool:
        """Refill a disk's reserve and update its measurements; return whether it needs room."""
        stats = disk.reserve.read_stats()
        part = rules.part_size(stats.total)
        if disk.checked and not rules.has_changed(disk.checked, stats.free, part.times(1 / 8)):
            return disk.is_exhausted and not agent.stopping_replica_ids() <= disk.stopped
        disk.reserve_error = ""
        try:
            await run_in_thread(disk.reserve.refill)
        except OSError as error:
            disk.reserve_error = f"{disk.reserve.parent}: {error.strerror}"
        stats = disk.reserve.read_stats()
        disk.checked = stats.free
        disk.is_low = rules.is_low(stats, was_low=disk.is_low)
        disk.is_exhausted = disk.is_low and await run_in_thread(disk.reserve.is_exhausted)
        step = stats.total.times(1 / 32)
        is_stale = not disk.measured or rules.has_changed(disk.measured.free, stats.free, step)
        if not disk.is_low:
            disk.measured = disk.baseline = None
            disk.stopped = frozenset()
        elif disk.is_exhausted or is_stale:
            disk.consumers = await self._measure(disk, agent)
            disk.measured = stats
        return disk.is_exhausted

    async def _measure(self, disk: _Disk, agent: Agent) -> list[Consumer]:
        store = Path(self._state.store) if self._state.store else None
        folders = (disk.reserve.parent, self._folder, store)
        replicas = (*agent.replicas(), *agent.blue_replicas())
        containers = agent.observed.containers
        return await run_in_thread(usage.measure_consumers, *folders, replicas, containers)

    async def _make_room(self, disk: _Disk, agent: Agent, wake: Callable[[], None]) -> None:
        """Stop the known writers, and only then release a part of the reserve."""
        part = rules.part_size(disk.reserve.read_stats().total)
        before = disk.consumers if disk.baseline is None else disk.baseline
        disk.baseline = disk.consumers
        idle = self._idle_replica_ids(agent)
        writers = {}
        for consumer in rules.find_growing(before, disk.consumers, part, len(disk.reserve.parts())):
            self._state = replace(self._state, growing=self._state.growing | {consumer.title})
            for slot in sorted(rules.select_writers(consumer, idle)):
                writers[slot] = agent.assigned_revision(slot)
                text = f"stopped because {consumer.title} fills the disk"
                agent.emit_event("failed", slot, text)
        has_new_stop = not agent.stopping_replica_ids() <= disk.stopped
        keep = rules.parts_to_keep(has_new_stop=has_new_stop, has_new_eviction=bool(writers))
        disk.stopped = agent.stopping_replica_ids()
        self._set_evicted(self.evicted | writers, agent, wake)
        await _kill_replicas({*self.evicted, *disk.stopped})
        if await run_in_thread(disk.reserve.release_part, keep):
            disk.checked = None
            disk.is_exhausted = False
        wake()

    def _idle_replica_ids(self, agent: Agent) -> set[str]:
        """Return the jobs and evicted replicas that do not run; a service may be restarting."""
        jobs = {each.slot for each in agent.replicas() if each.workload.run}
        running = {each.slot for each in agent.observed.containers if each.is_running}
        return {*jobs, *self.evicted} - running

    def _set_evicted(self, evicted: dict[str, int], agent: Agent, wake: Callable[[], None]) -> None:
        if evicted != self.evicted:
            self._state = replace(self._state, evicted=evicted)
            agent.evicted = evicted
            wake()

    def _report(self, agent: Agent) -> None:
        for disk in reversed(self._disks):
            if disk.measured:
                place = (agent.device.name, str(disk.reserve.parent))
                summary, advice = rules.describe_problem(
                    *place, disk.measured, disk.consumers, self._state.growing
                )
                if stopped := sorted(self.evicted.keys() & agent.assigned.keys()):
                    summary += f"; stopped {join_truncated(stopped)}"
                agent.problems.report(DISK_FULL_PROBLEM, summary, advice)
                break
        else:
            agent.problems.resolve(DISK_FULL_PROBLEM)
        if any(each.is_exhausted and not each.parts_left for each in self._disks):
            summary = "its full disk has no reserve, so containers may not start after a reboot"
            agent.problems.report(NO_RESERVE_PROBLEM, summary, "free some space before a reboot")
        else:
            agent.problems.resolve(NO_RESERVE_PROBLEM)
        if errors := [each.reserve_error for each in self._disks if each.reserve_error]:
            summary = f"cannot reserve space for repairing a full disk in {errors[0]}"
            advice = "create tutti-reserve there, and add it to ReadWritePaths= of edge-node"
            agent.problems.report("disk-reserve", summary, advice, is_limitation=True)
        else:
            agent.problems.resolve("disk-reserve")


async def _kill_replicas(slots: Collection[str]) -> None:
    """Kill the containers that Podman does not stop in time, which it may have no space for."""

    def find_running() -> list[processes.Conmon]:
        conmons = processes.find_conmons(f"{container_spec.TUTTI_PREFIX}-")
        return [e for e in conmons if any(container_spec.is_container_of(e.name, s) for s in slots)]

    if not slots or not find_running():
        return
    await asyncio.sleep(STOP_GRACE)
    for _ in range(container_spec.PODMAN_RESTART_TRIES + 1):
        if not (running := find_running()):
            return
        for conmon in running:
            processes.kill_container_process(conmon)
        await asyncio.sleep(RESTART_WAIT)
