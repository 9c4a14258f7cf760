"""Handles ``journal``: streams the system's journal, or the log of the last failed upgrade."""

import asyncio
import time
from contextlib import suppress

from edge.errors import ConfigError, RuntimeFailure
from edge.remote.bodies import JournalRequest
from edge.util import files
from edge.util.units import KIB, MIB
from node.remote.call import RemoteCall
from node.remote.journal_file import JournalFile
from node.remote.stream import CallStream

CHUNK_BYTES = 16 * KIB
MAX_FAILURE_LOG_BYTES = 4 * MIB
FOLLOW_INTERVAL = 1.0  # seconds


def journalctl_command(request: JournalRequest) -> list[str]:
    """Return the command. Each value is joined to its option, so none can become an option."""
    command = ["journalctl", "--no-pager", "--quiet", "--utc", "--output=short-iso"]
    command.append(f"--lines={'all' if request.lines is None else request.lines}")
    if request.since is not None and request.lines is None:
        command.append(f"--since=-{int(request.since) + 1}s")
    if request.unit:
        command.append(f"--unit={request.unit}")
    if request.kernel:
        command.append("--dmesg")
    if request.follow:
        command.append("--follow")
    return command


async def serve(call: RemoteCall, stream: CallStream) -> None:
    """Send the log as text."""
    request = call.decode_body(JournalRequest)
    if request.failed_upgrade:
        content = files.read(call.context.failure_log, at_most=MAX_FAILURE_LOG_BYTES)
        if content is None:
            raise ConfigError("cannot show the log: no upgrade has failed on this device")
        await stream.send(content)
        return
    try:
        process = await asyncio.create_subprocess_exec(
            *journalctl_command(request),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            limit=MIB,
        )
    except FileNotFoundError as error:
        raise ConfigError("cannot read the journal: the device has no journalctl") from error
    except OSError as error:
        await _send_from_mapping(call, request, stream, error)
        return
    assert process.stdout is not None  # noqa: S101 - it is a pipe
    try:
        if request.since is not None and request.lines is not None:
            cutoff = max(0.0, call.context.agent.device.clock() - request.since)
            await stream.send(await _first_line_after(process.stdout, cutoff))
        while chunk := await process.stdout.read(CHUNK_BYTES):
            await stream.send(chunk)
        if code := await process.wait():
            raise RuntimeFailure(f"cannot read the journal: journalctl ended with exit code {code}")
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()


async def _send_from_mapping(
    call: RemoteCall, request: JournalRequest, stream: CallStream, error: OSError
) -> None:
    """Send the lines of journald's current file, because journalctl cannot start."""
    mapping = call.context.journal
    if mapping is None or mapping.content is None:
        raise RuntimeFailure(f"cannot read the journal: cannot run journalctl: {error.strerror}")
    journal = JournalFile(mapping.content, request, call.context.agent.device.clock())
    while True:
        if lines := await asyncio.to_thread(journal.read_new_lines):
            await stream.send(lines)
        if not request.follow:
            return
        await asyncio.sleep(FOLLOW_INTERVAL)


async def _first_line_after(output: asyncio.StreamReader, cutoff: float) -> bytes:
    """Skip older lines. Given both options, journalctl 252 shows the oldest lines instead."""
    oldest = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(cutoff)).encode()
    while (line := await output.readline()) and line < oldest:
        pass
    return line
