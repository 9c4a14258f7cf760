"""Watches container processes for exits, and kills orphans that Podman lost.

A pidfd becomes readable when its process exits, even before it is reaped. That needs no
polling or parent relationship, and is safe against PID reuse.

If a container is removed just as it restarts, Podman 4.3 drops it from its database
while its conmon and process keep running and hold their ports. They are killed only if
they are certainly ours: a conmon in this network namespace, with a Tutti container name
and an ID that Podman does not know.
"""

import asyncio
import os
import select
import signal
import socket
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.util import files, syscalls


def is_alive(pid: int, container_id: str) -> bool:
    """Return whether ``pid`` is running and belongs to that container.

    The process's cgroup contains the container ID, which detects a reused PID. If /proc
    hides other users' processes, the PID is trusted.
    """
    descriptor = _open_pidfd(pid)
    if descriptor is None:
        return False
    try:
        return not has_ended(descriptor) and _is_in_container(pid, container_id)
    finally:
        os.close(descriptor)


def has_exited(pid: int) -> bool:
    """Return whether a process is known to have exited, even if it has not been reaped."""
    try:
        descriptor = _open_pidfd(pid)
    except OSError:  # out of file descriptors, or the PID now belongs to a thread
        return False
    if descriptor is None:
        return True
    try:
        return has_ended(descriptor)
    finally:
        os.close(descriptor)


async def wait_for_exit(pid: int) -> None:
    """Wait until a process has exited. It need not be a child."""
    exited = asyncio.Event()
    watcher = ExitWatcher(exited.set)
    try:
        watcher.set_watched_pids([pid])
        await exited.wait()
    finally:
        watcher.set_watched_pids(())


def process_start_time(pid: int) -> float | None:
    """Return a process's start time in CLOCK_BOOTTIME seconds, or None if it is gone.

    Reads field 22 of /proc/PID/stat (proc(5)), counting from after the command name.
    """
    stat = files.read_small_file_or_empty(f"/proc/{pid}/stat")
    if not stat:
        return None
    fields = stat.rpartition(")")[2].split()
    return int(fields[19]) / os.sysconf("SC_CLK_TCK")


def hard_ulimits(podman_url: str) -> tuple[tuple[str, int], ...]:
    """Return the highest values that Podman can give the two ulimits that it always sets.

    They are the hard limits of the process that opened Podman's socket, which is systemd on a
    device. The daemon's own limits are only a fallback, because its unit lowers them. Nothing is
    returned if Podman may raise its limits, because its own defaults are then higher.
    """
    pid = _socket_owner_pid(podman_url.removeprefix("unix://"))
    if pid == 1 and _init_can_raise_limits():
        return ()
    limits = files.read_small_file_or_empty(f"/proc/{pid}/limits")
    limits = limits or files.read_small_file_or_empty("/proc/self/limits")
    return (
        ("nofile", _hard_limit(limits, "Max open files", DEFAULT_MAX_OPEN_FILES)),
        ("nproc", _hard_limit(limits, "Max processes", DEFAULT_PID_MAX)),
    )


DEFAULT_PID_MAX = 32_768
"""The kernel's default pid_max, which also caps the process ulimit that Podman sets."""
DEFAULT_MAX_OPEN_FILES = 1_048_576
"""Podman's default. systemd's own limit can be 2**30, which makes some programs very slow."""
UCRED_BYTES = 12  # struct ucred of unix(7)
PID_BYTES = 4  # its first field
CAP_SYS_RESOURCE = 24  # linux/capability.h
HOST_UID_MAP = ["0", "0", "4294967295"]


def _init_can_raise_limits() -> bool:
    """Return whether systemd has CAP_SYS_RESOURCE, which is void in a user namespace."""
    status = files.read_small_file_or_empty("/proc/1/status")
    capabilities, *_ = status.partition("CapEff:")[2].split() or ["0"]
    is_host = files.read_small_file_or_empty("/proc/self/uid_map").split() == HOST_UID_MAP
    return is_host and bool(int(capabilities, 16) >> CAP_SYS_RESOURCE & 1)


def _socket_owner_pid(path: str) -> int:
    """Return the PID of the process that opened a listening Unix socket, or 0 if unknown."""
    with suppress(OSError), socket.socket(socket.AF_UNIX) as client:
        client.setblocking(False)  # noqa: FBT003 - takes no keyword
        client.connect(path)
        credentials = client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED_BYTES)
        return int.from_bytes(credentials[:PID_BYTES], sys.byteorder)
    return 0


def _hard_limit(limits: str, title: str, at_most: int) -> int:
    """Return one hard limit from the text of /proc/PID/limits, capped at ``at_most``."""
    _soft, hard, *_ = limits.partition(title)[2].split()
    return min(int(hard), at_most) if hard.isdecimal() else at_most


class ExitWatcher:
    """Calls ``on_end`` when one of the watched processes exits.

    The callback gets no PID: the caller lists the containers again to find which one exited.
    """

    def __init__(self, on_end: Callable[[], None]) -> None:
        self._on_end = on_end
        self._descriptors: dict[int, int] = {}

    def set_watched_pids(self, pids: Iterable[int]) -> None:
        """Watch exactly these PIDs; one that has already exited triggers the callback.

        Call it inside a running event loop. With no PIDs, it closes all descriptors.
        """
        wanted = frozenset(pids)
        for pid in self._descriptors.keys() - wanted:
            self._drop(pid)
        for pid in sorted(wanted - self._descriptors.keys()):
            self._add(pid)

    def _add(self, pid: int) -> None:
        descriptor = _open_pidfd(pid)
        if descriptor is None:
            self._on_end()
            return
        self._descriptors[pid] = descriptor
        asyncio.get_running_loop().add_reader(descriptor, self._end, pid)

    def _end(self, pid: int) -> None:
        self._drop(pid)
        self._on_end()

    def _drop(self, pid: int) -> None:
        descriptor = self._descriptors.pop(pid)
        asyncio.get_running_loop().remove_reader(descriptor)
        os.close(descriptor)


def _open_pidfd(pid: int) -> int | None:
    """Return a pidfd, None when there is no such process."""
    if pid <= 0:
        return None
    with suppress(ProcessLookupError, OverflowError):
        return syscalls.pidfd_open(pid)
    return None


def has_ended(descriptor: int, within: float = 0.0) -> bool:
    """Return whether the process of a pidfd has ended, waiting up to ``within`` seconds."""
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(within * 1000))


def find_container(pid: int, container_ids: Iterable[str]) -> str:
    """Return which of these containers a process belongs to; "" if none, or if it has exited."""
    try:
        cgroup = Path(f"/proc/{pid}/cgroup").read_text(encoding="ascii", errors="replace")
    except OSError:
        return ""
    return next((each for each in container_ids if each in cgroup), "")


def _is_in_container(pid: int, container_id: str) -> bool:
    try:
        return container_id in Path(f"/proc/{pid}/cgroup").read_text(encoding="ascii")
    except OSError:
        return True


PROC = Path("/proc")
CONMON_COMMAND = "conmon"
CONMON_ID_OPTION = b"-c"
CONMON_NAME_OPTION = b"-n"
CONMON_SESSION_OPTION = b"-u"
CONMON_PID_FILE_OPTION = b"-p"
COMMAND_LINE_MAX = 64 * 1024  # bytes; conmon's is about 2 KiB


class Conmon(Struct, frozen=True, kw_only=True):
    """A conmon process, with the ID and name of the container it monitors."""

    pid: int
    container: str
    name: str
    session: str = ""
    """The ID of the exec session that it monitors, or else the container's ID."""
    pid_file: str = ""


def find_conmons(prefix: str, proc: Path = PROC) -> tuple[Conmon, ...]:
    """Return this machine's conmons whose container name starts with ``prefix``."""
    network = _network_namespace(proc / "self")
    conmons = []
    for folder in proc.glob("[0-9]*"):
        monitor = _read_conmon(folder)
        if monitor is None or not monitor.name.startswith(prefix):
            continue
        # The systemd sandbox hides other processes' network namespaces. A sandboxed
        # daemon is never part of a lab with several devices on one machine.
        if _network_namespace(folder) in {network, ""}:
            conmons.append(monitor)
    return tuple(sorted(conmons, key=lambda each: each.pid))


def find_orphaned_conmons(running: Iterable[Conmon], listed: Iterable[str]) -> tuple[Conmon, ...]:
    """Return the conmon processes whose container Podman does not list.

    Find the conmon processes first and list the containers afterwards: a container is in Podman's
    database before its conmon starts.
    """
    known = frozenset(listed)
    return tuple(each for each in running if each.container not in known)


def kill_orphaned_container(monitor: Conmon, proc: Path = PROC) -> None:
    """Kill a container's main process and then its conmon."""
    for pid in (*_children(monitor.pid, proc), monitor.pid):
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)


def monitored_pid(monitor: Conmon) -> int:
    """Return the PID of the process that a conmon monitors, or 0 if it does not run."""
    pid = files.read_small_file_or_empty(monitor.pid_file).strip()
    return int(pid) if pid.isdecimal() and is_alive(int(pid), monitor.container) else 0


def kill_container_process(monitor: Conmon) -> None:
    """Kill the process that a conmon monitors, and leave conmon to record the exit."""
    with suppress(OSError):
        if pid := monitored_pid(monitor):
            os.kill(pid, signal.SIGKILL)


def wait_for_exec_conmon(session: str, *, within: float) -> bool:
    """Block until the conmon of an exec session has exited; return False on a timeout."""
    for conmon in map(_read_conmon, PROC.glob("[0-9]*")):
        if conmon is None or conmon.session != session:
            continue
        if (descriptor := _open_pidfd(conmon.pid)) is not None:
            try:
                if not has_ended(descriptor, within):
                    return False
            finally:
                os.close(descriptor)
    return True


def _read_conmon(folder: Path) -> Conmon | None:
    try:
        if (folder / "comm").read_text().strip() != CONMON_COMMAND:
            return None
        with (folder / "cmdline").open("rb") as file:
            arguments = file.read(COMMAND_LINE_MAX).split(b"\0")
    except OSError:
        return None
    return Conmon(
        pid=int(folder.name),
        container=_option_value(arguments, CONMON_ID_OPTION),
        name=_option_value(arguments, CONMON_NAME_OPTION),
        session=_option_value(arguments, CONMON_SESSION_OPTION),
        pid_file=_option_value(arguments, CONMON_PID_FILE_OPTION),
    )


def _option_value(arguments: list[bytes], option: bytes) -> str:
    if option not in arguments[:-1]:
        return ""
    return arguments[arguments.index(option) + 1].decode(errors="replace")


def _network_namespace(folder: Path) -> str:
    try:
        return str((folder / "ns/net").readlink())
    except OSError:
        return ""


def _children(pid: int, proc: Path) -> list[int]:
    children = files.read_small_file_or_empty(f"{proc}/{pid}/task/{pid}/children")
    return [int(word) for word in children.split()]
