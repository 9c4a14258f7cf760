"""Names with several addresses: lines in /etc/hosts, for as long as a lab is up.

Only a lab with several hubs or brokers has any. Its machines share that file with the
host, where `edgectl` has to find the hubs too.
"""

import fcntl
import os
from pathlib import Path

from edge.errors import LabError
from edge.lab.layout import BROKER, HUB, LabLayout

FILE = Path("/etc/hosts")


def enter(lab: LabLayout, path: Path = FILE) -> None:
    """Give the lab's hubs one name, and its brokers another."""
    lines = [
        f"{each.address} {lab.host_of(kind)}".encode()
        for kind in (HUB, BROKER)
        for each in lab.all_of(kind)
        if each.address != lab.host_of(kind)
    ]
    hold(lab, lines, path)


def remove(lab: LabLayout, path: Path = FILE) -> None:
    """Take the lab's lines out, and no others."""
    hold(lab, [], path)


def hold(lab: LabLayout, lines: list[bytes], path: Path = FILE) -> None:
    """Make these the lab's lines.

    In place: in a container the file is a mount, which cannot be replaced.
    """
    mark = f" # edgectl lab {lab.name}\n".encode()
    try:
        if not lines and not (path.exists() and mark in path.read_bytes()):
            return
        with path.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            kept = [e.removesuffix(b"\n") + b"\n" for e in file if not e.endswith(mark)]
            file.seek(0)
            file.writelines([*kept, *(each + mark for each in lines)])
            file.truncate()
            os.fsync(file.fileno())
    except OSError as error:
        problem = f"cannot name the servers of lab {lab.name} in {path}"
        raise LabError(f"{problem}: {error.strerror}") from error
