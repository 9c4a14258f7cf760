"""Read the memory, CPU time and network traffic of processes from /proc.

Memory is reported in three ways (proc(5), smaps_rollup). RSS counts every resident page of each
process. PSS divides a shared page among all processes on the host that map it. Here those include
the hub, the lab and the benchmark, which run the same Python, so PSS is too low. *Alone* counts
each shared page once and in full, as on a device where nothing else runs Python. Targets use
*alone*.
"""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.bench.measure import BenchFailed

PROC = Path("/proc")
TICKS = os.sysconf("SC_CLK_TCK")
CPUCLOCK_SCHED = 2
KIB = 1024
MIB = 1024 * 1024
# Fields of /proc/PID/stat after the parenthesised name: utime, stime, cutime, cstime.
OWN_TIMES, CHILDRENS_TIMES = slice(11, 13), slice(13, 15)


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """Memory use in MiB."""

    rss: float
    pss: float
    alone: float


def memory(pids: Iterable[int]) -> Memory:
    """Return the combined memory of these processes, ignoring those that have exited."""
    rss = pss = private = 0
    shared: dict[str, int] = {}
    for pid in pids:
        with suppress(OSError):
            totals = _totals(pid)
            rss, pss = rss + totals["Rss"], pss + totals["Pss"]
            for name, size, is_shared in _mappings(pid):
                if is_shared:
                    shared[name] = max(shared.get(name, 0), size)
                else:
                    private += size
    alone = private + sum(shared.values())
    return Memory(rss=rss * KIB / MIB, pss=pss * KIB / MIB, alone=alone * KIB / MIB)


def anonymous_memory(pid: int) -> float:
    """Return the MiB of a process that no file backs. Unlike RSS, it ignores the page cache."""
    return _totals(pid)["Anonymous"] * KIB / MIB


def cpu(pids: Iterable[int]) -> float:
    """Return the CPU seconds used by these processes and their exited children."""
    return sum(_times(pid, OWN_TIMES) + _times(pid, CHILDRENS_TIMES) for pid in pids)


def precise_cpu(pids: Iterable[int]) -> float:
    """Like `cpu`, but read each process's own time in nanoseconds instead of clock ticks."""
    # The clock's ID is what clock_getcpuclockid(3) returns, which Python does not offer.
    return sum(time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED) + children_cpu(pid) for pid in pids)


def own_cpu(pid: int) -> float:
    """Return the CPU seconds used by a process, excluding its children."""
    return _times(pid, OWN_TIMES)


def children_cpu(pid: int) -> float:
    """Return the CPU seconds used by the exited children of ``pid``."""
    return _times(pid, CHILDRENS_TIMES)


def interface_bytes(pid: int, interface: str = "eth0") -> int:
    """Return the bytes received and sent on an interface in the network namespace of ``pid``."""
    for line in (PROC / str(pid) / "net" / "dev").read_text().splitlines():
        name, _, counts = line.partition(":")
        if name.strip() == interface:
            fields = counts.split()
            return int(fields[0]) + int(fields[8])
    raise BenchFailed(f"cannot find {interface} in the network namespace of process {pid}")


def find_processes(*words: str) -> set[int]:
    """Return the PIDs of the processes whose command line contains all of these strings."""
    pids = set()
    for path in PROC.glob("[0-9]*"):
        with suppress(OSError):
            line = (path / "cmdline").read_bytes().replace(b"\0", b" ").decode()
            if all(word in line for word in words):
                pids.add(int(path.name))
    return pids


def process_tree(pid: int) -> set[int]:
    """Return the PIDs of a process and all its descendants."""
    lists = (PROC / str(pid) / "task").glob("*/children")
    children = [int(child) for path in lists for child in path.read_text().split()]
    return {pid}.union(*map(process_tree, children))


def _totals(pid: int) -> dict[str, int]:
    totals: dict[str, int] = {}
    for line in (PROC / str(pid) / "smaps_rollup").read_text().splitlines()[1:]:
        name, _, rest = line.partition(":")
        totals[name] = int(rest.split()[0])
    return totals


def _mappings(pid: int) -> Iterable[tuple[str, int, bool]]:
    """Yield each mapping's identity, its resident KiB, and whether it is file-backed.

    Modified pages of a file mapping are private, and are counted as such.
    """
    name, anonymous, resident = "", 0, 0
    for line in (PROC / str(pid) / "smaps").read_text().splitlines():
        key, _, rest = line.partition(" ")
        if not key.endswith(":"):
            span, _, offset, device, inode, *path = line.split(maxsplit=5)
            name = f"{device} {inode} {offset} {_length(span)}" if path else ""
            if inode == "0":
                name = ""
        elif key == "Rss:":
            resident = int(rest.split()[0])
        elif key == "Anonymous:":
            anonymous = int(rest.split()[0])
            yield "", anonymous, False
            if name:
                yield name, resident - anonymous, True
            else:
                yield "", resident - anonymous, False


def _length(span: str) -> int:
    start, _, end = span.partition("-")
    return int(end, 16) - int(start, 16)


def _times(pid: int, which: slice) -> float:
    with suppress(OSError):
        stat = (PROC / str(pid) / "stat").read_text()
        fields = stat.rpartition(")")[2].split()
        return sum(int(each) for each in fields[which]) / TICKS
    return 0.0
