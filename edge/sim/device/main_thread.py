"""The main thread of a simulated daemon: an asyncio event loop in virtual time.

It runs the daemon's own coroutines, as long as they wait only for time and for each other. It
stands still while the process is paused or waits for its disk. The mesh messages of a callback are
sent only after the callback's disk writes are durable.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from random import Random
from typing import Any, TypeVar

from edge.sim.device.disk import SimDisk
from edge.sim.device.mesh import CLOCK_TOLERANCE, NEVER, SimMesh
from edge.sim.event_loop import Callback

ResultT = TypeVar("ResultT")
WAKE_DELAY = 0.002
"""Seconds from waking one of the daemon's loops until it runs."""
FSYNC_SECONDS = (0.002, 0.03)
"""Minimum and maximum seconds for a durable write on a good SD card."""
SLOW_FSYNC_SECONDS = (0.1, 1.5)
"""Minimum and maximum seconds for a durable write while the SD card collects garbage."""
SLOW_FSYNC_CHANCE = 0.03


class SimMainThread(asyncio.BaseEventLoop):
    """Runs callbacks and tasks as events of the simulation. Its time is CLOCK_BOOTTIME."""

    def __init__(self, mesh: SimMesh, disk: SimDisk, rng: Random) -> None:
        super().__init__()
        self.set_debug(False)
        self._mesh = mesh
        self._kernel = mesh.kernel
        self._disk = disk
        self._rng = rng
        self._busy_until = 0.0
        self._is_syncing = False
        self._queue: deque[asyncio.Handle] = deque()
        self._is_queue_due = False
        self._tasks: list[asyncio.Task[Any]] = []

    def __del__(self) -> None:
        """Do not warn of an unclosed loop: a simulation may end at any time."""

    def after(self, seconds: float, action: Callback) -> None:
        """Run ``action`` after ``seconds``, if the process is still alive then."""
        self._kernel.after(seconds, partial(self.run_when_ready, action))

    def run_when_ready(self, action: Callback) -> None:
        """Run ``action`` now, or as soon as the thread is neither paused nor writing."""
        ready_at = max(self._mesh.frozen_until, self._busy_until)
        if self._mesh.is_ended or ready_at == NEVER:
            return
        if self._kernel.now < ready_at:
            self._kernel.at(ready_at, partial(self.run_when_ready, action))
            return
        self._finish_fsync()
        self._mesh.defer_membership_calls()
        self._call_in_loop(action)
        if self._disk.unsynced:
            self._begin_fsync()
        else:
            self._mesh.run_deferred_membership_calls()

    def wait_for_disk(self) -> None:
        """Block for the time of a write that the simulated disk has already made durable."""
        self._busy_until = self._kernel.now + self._rng.uniform(*FSYNC_SECONDS)

    def spawn(self, start: Callable[[], Coroutine[Any, Any, ResultT]]) -> asyncio.Future[ResultT]:
        """Run a coroutine function as a task. An exception in it ends the simulation."""
        result: asyncio.Future[ResultT] = self.create_future()

        def finish(task: asyncio.Task[ResultT]) -> None:
            self._tasks.remove(task)
            if not task.cancelled():
                result.set_result(task.result())

        def begin() -> None:
            task = self.create_task(start())
            task.add_done_callback(finish)
            self._tasks.append(task)
            self._queue.pop()._run()  # noqa: SLF001 - or Python may warn that it never started

        self.after(0.0, begin)
        return result

    def cancel_tasks(self) -> None:
        """Unwind the tasks of an ended process, without letting them write to the disk."""
        was_full = self._disk.is_full
        self._disk.is_full = True
        for task in self._tasks:
            task.cancel()
        self._call_in_loop(self._run_queue)
        self._disk.is_full = was_full

    def time(self) -> float:
        return self._mesh.now

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._queue.append(handle)
        self._schedule_queue()
        return handle

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)

        def fire() -> None:
            if not handle.cancelled():
                self._queue.append(handle)
                self._is_queue_due = True
                self.run_when_ready(self._run_queue)

        self._kernel.at(when + self._mesh.booted_at + CLOCK_TOLERANCE, fire)
        return handle

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if "exception" in context:
            raise context["exception"]

    def _schedule_queue(self) -> None:
        if not self._is_queue_due:
            self._is_queue_due = True
            self.after(WAKE_DELAY, self._run_queue)

    def _run_queue(self) -> None:
        while self._queue and not self._disk.unsynced:
            handle = self._queue.popleft()
            if not handle.cancelled():
                handle._run()  # noqa: SLF001 - as every event loop does
        self._is_queue_due = False
        if self._queue:
            self._schedule_queue()

    def _call_in_loop(self, action: Callback) -> None:
        outer = asyncio._get_running_loop()  # noqa: SLF001 - exported for event loops
        asyncio._set_running_loop(self)  # noqa: SLF001
        try:
            action()
        finally:
            asyncio._set_running_loop(outer)  # noqa: SLF001

    def _begin_fsync(self) -> None:
        is_slow = self._rng.random() < SLOW_FSYNC_CHANCE
        duration = self._rng.uniform(*(SLOW_FSYNC_SECONDS if is_slow else FSYNC_SECONDS))
        self._busy_until = self._kernel.now + duration
        self._is_syncing = True
        self.after(duration, self._finish_fsync)

    def _finish_fsync(self) -> None:
        if self._is_syncing:
            self._is_syncing = False
            self._disk.fsync()
            self._mesh.run_deferred_membership_calls()
