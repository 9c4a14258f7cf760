"""The ``journal`` call, with a real journald in a mount namespace of its own."""

import asyncio
import os
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import RuntimeFailure
from edge.remote.bodies import JournalRequest
from node.disk.journal_mapping import JournalMapping
from node.remote import journal_handler
from node.remote.call import RemoteCall
from tests.support.labs import wait

pytestmark = pytest.mark.long
MACHINE_ID = "0123456789abcdef0123456789abcdef"
START = f"""
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /var/log && mkdir -p /run/systemd /run/etc
printf '[Journal]\\nReadKMsg=no\\nAudit=\\nForwardToWall=no\\n' >/run/etc/journald.conf
mount --bind /run/etc /etc/systemd
echo {MACHINE_ID} >/run/id && mount --bind /run/id /etc/machine-id
echo ready && exec /lib/systemd/systemd-journald
"""


@pytest.fixture
def journal(monkeypatch, request):
    """Return a function that logs a line; the handler's journalctl reads the same journal."""
    compact = f"SYSTEMD_JOURNAL_COMPACT={getattr(request, 'param', 1)}"
    command = ["unshare", "--mount", "--net", "env", compact, "sh", "-ec", START]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=sys.stderr) as daemon:
        try:
            assert daemon.stdout.readline()
            enter, real = (
                ["nsenter", "-m", "-t", str(daemon.pid)],
                journal_handler.journalctl_command,
            )
            monkeypatch.setattr(journal_handler, "journalctl_command", lambda e: enter + real(e))

            def log(text: str) -> None:
                cat = [*enter, "systemd-cat", "echo", text]
                wait(lambda: not subprocess.run(cat, check=False).returncode, "journald")
                wait(lambda: text in read(), "the line is in the journal")

            log.file = Path(f"/proc/{daemon.pid}/root/run/log/journal/{MACHINE_ID}/system.journal")
            yield log
        finally:
            daemon.kill()


async def serve(
    output: list[bytes], mapping: JournalMapping | None = None, **fields: object
) -> None:
    async def send(chunk: bytes) -> None:
        output.append(chunk)

    context = SimpleNamespace(agent=SimpleNamespace(device=SimpleNamespace(clock=time.time)))
    context.journal = mapping
    body = msgspec.json.encode(JournalRequest(**fields)).decode()
    call = RemoteCall(name="journal", body=body, operators="ann", context=context)
    await journal_handler.serve(call, SimpleNamespace(send=send))


def read(**fields: object) -> list[str]:
    """Return the last word of each line."""
    output: list[bytes] = []
    asyncio.run(serve(output, **fields))
    return [line.split()[-1] for line in b"".join(output).decode().splitlines()]


def test_selects_lines_by_count_age_and_source(journal):
    journal("old")
    time.sleep(4)
    began_at = time.time()
    for each in ("one", "two"):
        journal(each)
    assert read(lines=3) == ["old", "one", "two"]
    assert read(lines=1, since=3600) == ["two"]
    assert read(since=time.time() - began_at) == ["one", "two"]
    assert read(lines=9, since=time.time() - began_at + 1) == ["one", "two"]
    assert read(unit="edge-node") == read(kernel=True) == []


def test_follows_until_the_call_is_cancelled(journal):
    async def follow() -> None:
        output: list[bytes] = []
        task = asyncio.create_task(serve(output, follow=True, lines=1))
        for text in ("first", "second"):
            await asyncio.to_thread(wait, lambda t=text: t.encode() in b"".join(output), text)
            await asyncio.to_thread(journal, "second")
        task.cancel()
        await asyncio.wait([task], timeout=20)
        assert task.cancelled()

    journal("first")
    asyncio.run(follow())


def break_journalctl(monkeypatch) -> None:
    """A folder cannot be executed. On a failed disk, the error is EIO instead."""
    monkeypatch.setattr(journal_handler, "journalctl_command", lambda _: ["/"])


@pytest.mark.parametrize("journal", [0, 1], indirect=True, ids=["regular", "compact"])
def test_a_mapping_gives_the_same_lines_if_journalctl_cannot_start(journal, monkeypatch):
    def read_lines(mapping: JournalMapping | None = None, **fields: object) -> list[bytes]:
        output: list[bytes] = []
        asyncio.run(serve(output, mapping, **fields))
        return b"".join(output).replace(b"+0000 ", b"+00:00 ").splitlines()

    journal("before")
    mapping = JournalMapping([str(journal.file)])
    for number in range(8):  # more than fit into the first entry array
        journal(f"after{number}")
    requests = ({}, {"lines": 3}, {"lines": 0}, {"unit": "edge-node"}, {"kernel": True})
    expected = [read_lines(**each) for each in requests]
    assert len(expected[0]) > 8
    break_journalctl(monkeypatch)
    assert [read_lines(mapping, **each) for each in requests] == expected
    assert not read_lines(mapping, since=0)


def test_an_unreadable_mapping_fails_the_call_and_not_the_daemon(journal, monkeypatch, tmp_path):
    """A page beyond the end of its file raises SIGBUS, like one that the disk cannot read."""
    journal("lost")
    copy = tmp_path / "system.journal"
    copy.write_bytes(journal.file.read_bytes())
    mapping = JournalMapping([str(copy)])
    os.truncate(copy, 4096)
    break_journalctl(monkeypatch)
    with pytest.raises(RuntimeFailure):
        read(mapping=mapping)
