"""Starts the blob worker process on demand, passes jobs to it, and stops it when it is idle."""

import asyncio
import itertools
from contextlib import suppress

import msgspec

from edge.api.blobs import UploadStatus
from edge.errors import RequestError
from edge.util import workers
from edge.util.workers import Worker
from hub.blobs import jobs
from hub.blobs.jobs import Job, JobRequest, JobResult, MakeDelta
from hub.blobs.store import BlobStore

WORKER_COMMAND = workers.python_command("hub.blobs.worker")
IDLE_TIMEOUT = 300.0
"""Seconds until an idle worker exits. `edgectl deploy --watch` should find it running."""
FAILED_DELTA_TIMEOUT = 300.0
"""Seconds before the same delta may be made again, in case it failed or was evicted at once."""
WORKER_EXITED = (503, "not-stored", "the process that stores images has exited; see the hub's log")


class BlobWorker:
    """The hub's handle for its one worker process."""

    def __init__(self, store: BlobStore) -> None:
        """Store the settings without starting the process."""
        self._store = store
        self._numbers = itertools.count()
        self._outbox: asyncio.Queue[bytes] = asyncio.Queue()
        self._pending: dict[int, asyncio.Future[JobResult]] = {}
        self._deltas: dict[MakeDelta, asyncio.Future[JobResult]] = {}
        self._task: asyncio.Task[None] | None = None

    async def run(self, job: Job) -> UploadStatus:
        """Run a job and return its result; raise `RequestError` if it fails."""
        result = await asyncio.shield(self._submit(job))
        if result.error:
            raise RequestError(*result.error)
        return result.status

    def start_delta(self, job: MakeDelta) -> asyncio.Future[JobResult]:
        """Start making a delta, unless that was done recently. Do not cancel the future."""
        if job not in self._deltas:
            loop = asyncio.get_running_loop()
            self._deltas[job] = self._submit(job)
            self._deltas[job].add_done_callback(
                lambda _: loop.call_later(FAILED_DELTA_TIMEOUT, self._deltas.pop, job)
            )
        return self._deltas[job]

    async def aclose(self) -> None:
        """Stop the process; unfinished jobs fail."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    def _submit(self, job: Job) -> asyncio.Future[JobResult]:
        number = next(self._numbers)
        self._pending[number] = asyncio.get_running_loop().create_future()
        self._outbox.put_nowait(jobs.encode_message(JobRequest(number, self._store, job)))
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._supervise())  # noqa: TID251 - see `aclose`
        return self._pending[number]

    async def _supervise(self) -> None:
        try:
            with suppress(OSError, asyncio.IncompleteReadError):
                while self._pending:  # a job may arrive while an idle process exits
                    await self._run_process()
        finally:
            pending = self._pending
            self._pending = {}
            self._outbox = asyncio.Queue()
            for number, future in pending.items():
                future.set_result(JobResult(number, error=WORKER_EXITED))

    async def _run_process(self) -> None:
        async with await Worker.start(WORKER_COMMAND) as worker:
            sender = asyncio.create_task(self._send_jobs(worker))  # noqa: TID251 - never fails
            try:
                await self._receive_results(worker)
            finally:
                sender.cancel()

    async def _send_jobs(self, worker: Worker) -> None:
        while True:
            worker.stdin.write(await self._outbox.get())

    async def _receive_results(self, worker: Worker) -> None:
        """Complete the jobs' futures, until the process has been idle for long enough."""
        while True:
            try:
                async with asyncio.timeout(IDLE_TIMEOUT):
                    prefix = await worker.stdout.readexactly(jobs.LENGTH.size)
            except TimeoutError:
                if self._pending:
                    continue
                return
            body = await worker.stdout.readexactly(int.from_bytes(prefix))
            result = msgspec.msgpack.decode(body, type=JobResult)
            self._pending.pop(result.number).set_result(result)
