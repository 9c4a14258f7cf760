"""Puts all containers under one cgroup, and limits its memory.

Containers that use up the memory then only stall each other, until the kernel kills one. Without
the limit, the kernel would first evict the code of the daemon and of the lease guard.
"""

import subprocess
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from edge.documents import Deployment
from edge.errors import RuntimeFailure
from edge.util import files
from edge.util.units import KIB, MIB
from node.containers.replica import Container, Replica
from node.device import facts

SLICE = "machine-tutti.slice"
"""Inside ``machine.slice``, where Podman puts containers by default."""
SLICE_PATH = f"/machine.slice/{SLICE}"
PLAIN_PATH = "/tutti"
CGROUP_ROOT = Path("/sys/fs/cgroup")
RESERVE = 256 * MIB
"""For the daemon and the lease guard (88 MiB), and for Podman, systemd and the kernel."""
SMALL_DEVICE_SHARE = 4
"""A small device reserves at most a quarter of its memory."""
HEADROOM = 32 * MIB
"""Above the granted memory, for ``conmon`` and for containers without a limit."""
MIN_FREE_SYSCTL = "/proc/sys/vm/min_free_kbytes"
SYSTEMCTL_TIMEOUT = 60.0  # seconds; enough for a board that is still booting


def memory_limit(memory: int, min_free: int, granted: int = 0) -> int:
    """Return the bytes that all containers may use, if the kernel keeps ``min_free`` bytes free.

    The scheduler keeps less memory free than `RESERVE`, so the reserve yields to the ``granted``
    memory. A replica within its own limit must not be killed.
    """
    return max(memory - min_free - min(RESERVE, memory // SMALL_DEVICE_SHARE), granted + HEADROOM)


def granted_memory(
    desired: Iterable[Replica], containers: Iterable[Container], revisions: Mapping[str, Deployment]
) -> int:
    """Return the bytes that the scheduler has reserved for a device's replicas.

    Running containers count too, because an old one may outlast its assignment or run beside its
    successor. ``revisions`` has their revisions by container ID.
    """
    running: Counter[str] = Counter()
    for container in containers:
        revision = revisions.get(container.id) if container.is_running else None
        if workload := revision and revision.workloads_by_name.get(container.workload):
            running[container.slot] += workload.reserved
    assigned: Counter[str] = Counter()
    for replica in desired:
        assigned[replica.slot] += replica.workload.reserved
    return (running | assigned).total()


def choose_parent(info: Mapping[str, Any], *, is_unit: bool) -> str:
    """Return the containers' ``cgroup_parent``, given Podman's ``/info``; "" for its default.

    The daemon's unit (``is_unit``) cannot write to cgroups, so systemd sets the limit there with
    either cgroup manager. With ``cgroupfs``, Podman refuses a parent that is itself a slice.
    """
    if facts.is_rootless(info):
        return ""
    if (info.get("host") or {}).get("cgroupManager") == "systemd":
        return SLICE
    return f"{SLICE_PATH}/containers" if is_unit else PLAIN_PATH


def read_min_free() -> int:
    """Return the bytes that the kernel keeps free."""
    return int(files.read_small_file_or_empty(MIN_FREE_SYSCTL) or 0) * KIB


def set_memory_limit(parent: str, limit: int) -> None:
    """Limit a result of `choose_parent` to ``limit`` bytes, until the next boot.

    This blocks, and may raise `RuntimeFailure`.
    """
    try:
        if parent == PLAIN_PATH:
            _write_limit(limit)
        else:
            _run_systemctl("set-property", "--runtime", SLICE, f"MemoryMax={limit}")
            _run_systemctl("start", SLICE)
    except subprocess.CalledProcessError as error:
        raise RuntimeFailure(error.stderr.strip() or str(error)) from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RuntimeFailure(str(error)) from error


def _write_limit(limit: int) -> None:
    is_v2 = (CGROUP_ROOT / "cgroup.controllers").exists()
    folder = (CGROUP_ROOT if is_v2 else CGROUP_ROOT / "memory") / PLAIN_PATH.lstrip("/")
    folder.mkdir(exist_ok=True)
    if is_v2:
        (CGROUP_ROOT / "cgroup.subtree_control").write_text("+memory")
    (folder / ("memory.max" if is_v2 else "memory.limit_in_bytes")).write_text(str(limit))


def _run_systemctl(*arguments: str) -> None:
    command = ["systemctl", *arguments]
    subprocess.run(command, capture_output=True, check=True, text=True, timeout=SYSTEMCTL_TIMEOUT)
