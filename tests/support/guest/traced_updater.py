"""Runs the updater inside a device, and stops it before a chosen write so that power can be cut.

Every write is announced on the console. The first line of `CUTS` is a pattern for such an
announcement. When it matches, the line is removed and the updater hangs.
"""

import os
import signal
import sys
from fnmatch import fnmatch
from pathlib import Path

from edge.util import files
from node.upgrade import main

CUTS = Path("/var/lib/tutti-upgrade/cuts")
fsync = os.fsync


def announce(text: str) -> None:
    print(f"updater: {text}", flush=True)


def before(step: str) -> None:
    if not any(word in step for word in ("/efi", "/dev/", "record.json", "reboot")):
        return
    pattern, _, rest = (CUTS.read_text() if CUTS.exists() else "").partition("\n")
    if pattern and fnmatch(step, pattern):
        files.write(CUTS, rest.encode())
        announce(f"stopped before {step}")
        signal.pause()
    if not step.startswith("fsync") or "/dev/" in step:
        announce(step)


def audit(event: str, arguments: tuple) -> None:
    if event == "os.remove":
        before(f"remove {arguments[0]}")
    elif event == "os.rename":
        before(f"rename {arguments[1]}")
    elif event == "subprocess.Popen" and arguments[1][-1] == "reboot":
        before("reboot")


def traced_fsync(descriptor: int) -> None:
    before(f"fsync {Path(f'/proc/self/fd/{descriptor}').readlink()}")
    fsync(descriptor)


if __name__ == "__main__":
    sys.addaudithook(audit)
    os.fsync = traced_fsync  # type: ignore[assignment]
    main.main()
