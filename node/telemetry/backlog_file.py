"""The metrics backlog on disk: one line per aggregation window, as it will be sent.

Lines are appended, so a week without a hub causes little flash wear. The file is
rewritten only after downsampling or sending. Nothing is fsynced, because no decision
depends on metrics. Lines torn by a power cut are skipped.
"""

from collections.abc import Iterable
from pathlib import Path

from edge.errors import StoreError
from edge.telemetry import messages
from edge.util import files
from node.telemetry.backlog import BacklogEntry

BACKLOG_FILE = "telemetry.jsonl"
BACKLOG_FILE_MAX_BYTES = 1024 * 1024


def load(path: Path) -> tuple[BacklogEntry, ...]:
    """Return the backlog of an earlier daemon run; empty if it is unreadable."""
    try:
        content = files.read(path, at_most=BACKLOG_FILE_MAX_BYTES) or b""
    except StoreError:
        return ()
    lines = content.split(b"\n")
    parsed = (messages.decode(messages.BUFFERED_TOPIC_SUFFIX, line, now=0.0) for line in lines)
    return tuple(BacklogEntry(each.workload, each.window) for each in parsed if each)


def append(path: Path, entries: Iterable[BacklogEntry]) -> None:
    """Append entries to the metrics backlog file; raise `StoreError` if the write fails."""
    # Start with a newline, because the last line may be torn.
    lines = b"\n" + b"".join(each.encoded + b"\n" for each in entries)
    try:
        with path.open("ab") as file:
            file.write(lines)
    except OSError as error:
        raise StoreError(f"cannot write {path}: {error.strerror}") from error


def replace(path: Path, entries: Iterable[BacklogEntry]) -> None:
    """Rewrite the file with these entries; raise `StoreError` if that fails."""
    content = b"".join(each.encoded + b"\n" for each in entries)
    if content:
        files.write(path, content)
    else:
        files.remove(path)
