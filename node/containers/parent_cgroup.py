"""Puts all containers under one cgroup, and limits its memory.

Containers that use up the memory then only stall each other, until the kernel kills one. Without
the limit, the kernel would first evict the code of the daemon and of the lease guard.
"""

import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from edge.errors import RuntimeFailure
from edge.util import files
from edge.util.units import KIB, MIB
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
MIN_FREE_SYSCTL = "/proc/sys/vm/min_free_kbytes"
SYSTEMCTL_TIMEOUT = 60.0  # seconds; enough for a board that is still booting


def memory_limit(memory: int, min_free: int) -> int:
    """Return the bytes that all containers may use, if the kernel keeps ``min_free`` bytes free."""
    return memory - min_free - min(RESERVE, memory // SMALL_DEVICE_SHARE)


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


def set_memory_limit(parent: str, memory: int) -> None:
    """Limit a result of `choose_parent` until the next boot, given the device's ``memory``.

    This blocks, and may raise `RuntimeFailure`.
    """
    min_free = int(files.read_small_file_or_empty(MIN_FREE_SYSCTL) or 0) * KIB
    limit = memory_limit(memory, min_free)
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
