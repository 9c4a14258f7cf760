"""The stamp file with which ``edge-upgrade.service`` skips a run that would change nothing.

Its first line lists the files that the updater reads at a start, and its second line is the digest
of their content. The unit runs the updater unless the digest still matches, so a missing, damaged
or outdated stamp only costs time. The record is among the files, and every trial changes it first.
"""

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from edge.errors import EdgeError
from edge.util import files
from edge.util.units import MIB
from node.upgrade.updater import Updater

STAMP_FILE = "idle.stamp"


def write_if_idle(updater: Updater, inputs: Sequence[Path]) -> None:
    """Write the stamp after a run that left nothing to do. Some ``inputs`` may not exist."""
    exchange = updater.exchange
    is_busy = updater.is_rebooting or updater.has_polled or updater.record.is_checking_health
    if is_busy or updater.record != exchange.read_record():
        return
    paths = (exchange.record_file, *inputs)
    with suppress(EdgeError, OSError):
        content = b"".join(files.read(path, at_most=MIB) or b"" for path in paths)
        text = f"{' '.join(map(str, paths))}\n{hashlib.sha256(content).hexdigest()}\n"
        files.write(exchange.updater_folder / STAMP_FILE, text.encode())
