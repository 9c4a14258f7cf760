"""Handles ``run``: starts a job now and streams its output to the operator."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

from edge.errors import RuntimeFailure
from edge.model import MESSAGE_MAX
from edge.names import Slot
from edge.remote import exec_stream
from edge.remote.bodies import RunJobRequest
from node.containers.replica import TriggerMessage
from node.device.journal import Journal
from node.logs import records
from node.logs.records import NANOS_PER_SECOND
from node.logs.sources import LogCatalog, LogReader
from node.remote.call import RemoteCall
from node.remote.stream import CallStream
from node.runs.record import JobRun
from node.runs.state_machine import UNASSIGNED_REASON

POLL_INTERVAL = 0.1
EVENT_POLLS_MAX = 20
"""Two seconds; after a long outage, a device may have many events to send first."""
DEFAULT_FAILURE_EXIT_CODE = 1
"""The exit code reported for a job run that was interrupted or timed out."""
MISSING_LINES_NOTICE = b"edgectl: lines may be missing here; raise the job's log.size\n"


async def serve_job_run(call: RemoteCall, stream: CallStream) -> None:
    """Start a job run, stream its output to the operator, and send its exit code last.

    The run continues if the operator disconnects.
    """
    request = call.decode_body(RunJobRequest)
    runs = call.context.reconciler.core.runs
    slot = Slot(request.slot)
    message = None
    if request.has_message:
        message = TriggerMessage(topic="", payload=await _payload(stream))
    elif request.again:
        message = runs.triggering_message_of_run(slot, request.again)
    name = runs.trigger_job_run(slot, message)
    await stream.send(exec_stream.STDERR + f"{name}\n".encode())
    output = _Output(call, name, await call.context.runtime.image_folder())
    try:
        while (run := runs.find_run(slot, name)) is not None:
            is_over = not run.is_running_or_due or slot in runs.unassigned
            for piece in output.read():  # includes the remaining output of a run that is over
                await stream.send(piece)
            if is_over:
                call.context.require_report()
                await _wait_until_events_are_sent(call.context.agent.journal)
                await _send_exit_code(run, stream)
                return
            await asyncio.sleep(POLL_INTERVAL)
        raise RuntimeFailure(f"{name} was cancelled: its job was deleted or replaced")
    finally:
        output.close()


async def _payload(stream: CallStream) -> bytes:
    """Read the whole input message that the operator sends for the job."""
    content = b""
    while (piece := await stream.take()) is not None:
        content += piece
        if len(content) > MESSAGE_MAX:
            raise RuntimeFailure(f"cannot accept a job input of more than {MESSAGE_MAX} bytes")
    return content


async def _wait_until_events_are_sent(journal: Journal) -> None:
    """Let the run's event reach the hub before the exit code, so that `edgectl runs` lists it."""
    newest = journal.last_seq
    for _ in range(EVENT_POLLS_MAX):
        if journal.sent >= newest:
            return
        await asyncio.sleep(POLL_INTERVAL)


async def _send_exit_code(run: JobRun, stream: CallStream) -> None:
    code = 0
    if run.state != "done":
        await stream.send(exec_stream.STDERR + f"{_describe_failure(run)}\n".encode())
        code = max(run.code, DEFAULT_FAILURE_EXIT_CODE)
    await stream.send(exec_stream.encode_exit_code(code))


def _describe_failure(run: JobRun) -> str:
    if run.is_running_or_due:
        return f"interrupted: {UNASSIGNED_REASON}; the run may still be retried"
    return run.state if run.reason == run.state else f"{run.state}: {run.reason}"


class _Output:
    """Reads the output of all attempts of one job run, whose containers share a log."""

    def __init__(self, call: RemoteCall, run: str, store: Path) -> None:
        self._context = call.context
        self._store = store
        self._run = run
        self._started_at = call.context.agent.device.clock()
        self._log: LogReader | None = None

    def read(self) -> Iterator[bytes]:
        """Yield the output written since the last read."""
        if self._log is None:
            self._log = self._find()
        if self._log is None:
            return
        self._log.check_rotation()
        while content := self._log.read():
            if self._log.has_gap:
                self._log.has_gap = False
                yield exec_stream.STDERR + MISSING_LINES_NOTICE
            for line in content.splitlines():
                record = records.parse_record(line)
                if record is not None:
                    yield from _pieces(record)

    def close(self) -> None:
        """Close the log files."""
        if self._log is not None:
            self._log.close()

    def _find(self) -> LogReader | None:
        """Open the log at the start of this run; None if it does not exist yet."""
        agent = self._context.agent
        host = self._context.host
        own = [e for e in agent.observed.containers if e.attempt and e.attempt.run == self._run]
        if not own:
            return None
        catalog = LogCatalog(
            containers=lambda: own,
            journal=agent.journal,
            store=self._store,
            folders=host.logs,
            counter=self._context.log_counter,
        )
        for source in catalog.find(own[0].slot):
            log = source.open()
            log.skip_before(int(self._started_at * NANOS_PER_SECOND))
            return log
        return None


def _pieces(record: records.ContainerLogRecord) -> Iterator[bytes]:
    kind = exec_stream.STDERR if record.is_error else exec_stream.STDOUT
    text = record.text + (b"\n" if record.is_end else b"")
    for at in range(0, len(text), exec_stream.CHUNK_CONTENT_MAX):
        yield kind + text[at : at + exec_stream.CHUNK_CONTENT_MAX]
