"""Signals a command that Podman runs in a container, together with the command's children.

runc and newer versions of crun start the command in a process group of its own. Without a
terminal, the crun of Debian 12 leaves it in conmon's group. That group cannot be signalled as a
whole, because conmon must survive to record the exit code and clean up.
"""

import os
import signal
from contextlib import suppress

from msgspec import Struct

from edge.util import files
from node.containers.processes import PROC

MAX_KILL_PASSES = 10
"""How often to look for children that were forked while their parent was being killed."""


class CommandGroup(Struct, frozen=True, kw_only=True):
    """Identifies the processes of a command, even after the command itself has exited."""

    pid: int
    process_group: int
    cgroup: str


def find_group(pid: int) -> CommandGroup:
    """Return the group of a running command."""
    return CommandGroup(pid=pid, process_group=_process_group(pid) or pid, cgroup=_cgroup(pid))


def signal_group(group: CommandGroup, number: signal.Signals) -> None:
    """Signal a command and its children. Another user's processes need ``CAP_KILL``."""
    if group.process_group != group.pid:
        _signal_in_conmon_group(group, number)
    with suppress(ProcessLookupError):  # also covers a command that has become a leader since
        os.killpg(group.pid, number)


def _signal_in_conmon_group(group: CommandGroup, number: signal.Signals) -> None:
    signalled: set[int] = set()
    for _ in range(MAX_KILL_PASSES if number == signal.SIGKILL else 1):
        pending = _members_in_container(group) - signalled
        if not pending:
            return
        for pid in sorted(pending):  # parents first, so that a script does not continue
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        signalled |= pending


def _members_in_container(group: CommandGroup) -> set[int]:
    pids = {int(folder.name) for folder in PROC.glob("[0-9]*")} | {group.pid}
    return {
        pid
        for pid in pids - {group.process_group}
        if _process_group(pid) == group.process_group and _cgroup(pid) == group.cgroup
    }


def _process_group(pid: int) -> int | None:
    with suppress(OSError):
        return os.getpgid(pid)
    return None


def _cgroup(pid: int) -> str:
    return files.read_small_file_or_empty(f"{PROC}/{pid}/cgroup")
