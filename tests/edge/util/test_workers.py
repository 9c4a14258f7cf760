"""How worker processes start and end."""

import asyncio
import os
import signal
import socket
import sys
from pathlib import Path

import pytest

from edge.util import workers
from edge.util.workers import SocketWorker, Worker

ECHO_ONCE = """
import os, socket
message, descriptors, _, _ = socket.recv_fds(socket.socket(fileno=0), 100, 1)
os.write(descriptors[0], message)
"""


@pytest.mark.parametrize("size", [0, 1_000_000])
async def test_run_once_returns_status_output_and_errors(size):
    command = ("sh", "-c", "cat; echo broken >&2; exit 3")
    result = await workers.run_once(command, bytes(size), capture_errors=True)
    assert (result.status, result.output, result.errors) == (3, bytes(size), "broken")


async def test_a_process_may_exit_without_reading_its_request():
    assert (await workers.run_once(("false",), bytes(1_000_000))).status == 1


async def test_cancelling_kills_a_process_whose_output_is_not_read():
    first_part = asyncio.Future()

    async def stall(part):
        first_part.set_result(part)
        await asyncio.Future()

    task = asyncio.create_task(workers.run_once(("sh", "-c", "exec yes $$"), on_output=stall))
    process = Path("/proc", (await first_part).split()[0].decode())
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert not await asyncio.to_thread(process.exists)


@pytest.mark.parametrize(
    ("command", "exit_timeout", "status"),
    [(("cat",), None, 0), (("sleep", "600"), 0.01, -signal.SIGKILL)],
)
async def test_a_worker_is_killed_only_after_its_exit_timeout(command, exit_timeout, status):
    async with await Worker.start(command, exit_timeout=exit_timeout) as worker:
        pass
    assert worker.process.returncode == status


def test_a_socket_worker_starts_again_after_it_has_exited():
    worker = SocketWorker((sys.executable, "-Sc", ECHO_ONCE))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        for message in (b"first", b"second"):
            worker.send(message, [theirs.fileno()])
            assert worker.process.wait() == 0
            assert ours.recv(100) == message
    worker.disconnect()


def test_a_socket_worker_reconnects_to_its_unit_and_starts_no_process():
    address = f"\0tutti-test-{os.getpid()}"
    worker = SocketWorker(("true",), address)
    with pytest.raises(ConnectionError):
        worker.send(b"too early", [])
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as unit:
        unit.bind(address)
        unit.listen()
        for message in (b"first", b"second"):
            worker.send(message, [])
            with unit.accept()[0] as connection:
                assert connection.recv(100) == message
    worker.disconnect()
    assert worker.process is None
