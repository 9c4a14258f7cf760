"""A spool file that passes documents from `edge-node renew` to the daemon.

Only the daemon writes the state folder. The renew process leaves fetched documents in
the run folder, and the daemon verifies them like any others.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from edge import envelope
from edge.errors import StoreError
from edge.util import files

SPOOL_FILE = "learned.json"


def write_documents(run: Path, documents: Sequence[bytes]) -> None:
    """Write fetched documents to a file for the daemon; do nothing if its run folder is missing."""
    if documents and run.is_dir():
        with suppress(StoreError):  # they will be fetched again
            files.write(run / SPOOL_FILE, envelope.bundle(documents))


def read_and_delete_documents(run: Path) -> bytes:
    """Return and delete the documents that `edge-node renew` left; b"" if there are none."""
    path = run / SPOOL_FILE
    if not path.exists():
        return b""
    try:
        bundle = files.read(path, at_most=envelope.BUNDLE_MAX) or b""
        files.remove(path)
    except StoreError:
        return b""
    return bundle
