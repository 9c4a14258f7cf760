"""Fencing: the daemon's interface to the watchdog (guard) that enforces lease expiry.

The guard (`guard.sh`) is a separate process that kills a container at its lease's deadline, even if
the daemon hangs or has exited. The daemon writes the lease file *before* it starts the container,
and again at each renewal. It starts no container while `is_guarded` is false. The files are on a
tmpfs, so a reboot clears leases and containers together.
"""

import asyncio
import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.errors import StoreError
from edge.names import Slot
from edge.util import files, syscalls
from node.containers import processes

WATCHDOG_SCRIPT = Path(__file__).with_name("guard.sh")
LEASE_FOLDER = "leases"
HEARTBEAT_FILE = "guard"
WAKE_FIFO = "wake"
LEASE_SUFFIX = ".lease"
KILL_SUFFIX = ".killed"
FENCE_PREFIX = "fence="
"""Begins the name of a lease file for one container. No replica ID contains an equals sign."""
MAX_LEASE_LINE_BYTES = 4096  # bytes; a path and an ID
WAIT_TIMEOUT = 3.0
"""Seconds to wait for the lease watchdog to start, and for quorum members to answer."""
HEARTBEAT_MAX_AGE = 5.0
"""Seconds until the watchdog counts as hung; once needed, it writes a heartbeat every 2.5 s."""
HEARTBEAT_CLOCK_SKEW_TOLERANCE = 0.1
"""Seconds by which the watchdog's heartbeat may lie in the future and still be valid."""
# The shell exits at once, so the guard is reparented and leaves no zombie. It gets a
# higher priority, because a busy CPU must not lead to two running copies.
WATCHDOG_LAUNCH_SCRIPT = 'nice -n -10 "$@" &'
WATCHDOG_SEARCH_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"


class LeaseFileContent(Struct, frozen=True, kw_only=True):
    """The content of a lease file; ``deadline`` is in seconds of CLOCK_BOOTTIME."""

    deadline: float
    pidfile: Path
    container: str


def watchdog_command(run: Path) -> tuple[str, ...]:
    """Return the command that starts the watchdog that kills containers whose lease expired."""
    return ("/bin/sh", str(WATCHDOG_SCRIPT), str(run / LEASE_FOLDER))


class LeaseGuard:
    """Manages the watchdog process that kills containers whose lease expired, and its files.

    If the watchdog runs as its own systemd service, the daemon does not start it.
    """

    def __init__(self, run: Path, *, is_unit: bool = False) -> None:
        """Set up the paths under ``run``, the daemon's tmpfs folder; write nothing yet."""
        self.folder = run / LEASE_FOLDER
        self._is_unit = is_unit
        self._needs_supervision = asyncio.Event()
        self._idle_fifo: int | None = None
        """While this descriptor is open, a guard without leases checks only every 15 s."""

    def write(self, slot: Slot, deadline: float, pidfile: Path, container: str) -> None:
        """Write a lease file, so that a replica's container is killed at ``deadline``.

        This replaces any earlier deadline. Raises `StoreError`, in which case the earlier deadline
        still applies.
        """
        line = f"{deadline:.2f} {pidfile} {container}\n"
        files.make_folder(self.folder)
        files.write_without_fsync(self._path(slot), line.encode())
        self._end_idle_sleep()

    def remove(self, slot: Slot) -> None:
        """Delete a replica's lease file; call this only after its container is gone."""
        files.remove(Path(self._path(slot)))

    def set_fences(self, deadlines: Mapping[str, float]) -> None:
        """Have the guard kill each of these containers at its deadline; the keys are their IDs.

        This replaces the deadlines of the previous call. Raise `StoreError` if a write fails.
        """
        names = {Slot(FENCE_PREFIX + container): container for container in deadlines}
        for path in self.folder.glob(f"{FENCE_PREFIX}*{LEASE_SUFFIX}"):
            if _slot(path) not in names:
                files.remove(path)
        for name, container in names.items():  # without a PID file, the guard searches
            self.write(name, deadlines[container], Path(os.devnull), container)

    def read_all(self) -> Mapping[Slot, LeaseFileContent]:
        """Read all valid lease files, for a daemon that has restarted."""
        paths = sorted(self.folder.glob(f"*{LEASE_SUFFIX}"))
        read = {_slot(each): _read(each) for each in paths if not each.match(f"{FENCE_PREFIX}*")}
        return {slot: lease for slot, lease in read.items() if lease is not None}

    def take_kills(self) -> list[Slot]:
        """Return the replicas that the watchdog killed for an expired lease since the last call."""
        killed = []
        with suppress(OSError):  # the folder is created with the first lease
            for name in sorted(os.listdir(self.folder)):  # noqa: PTH208 - cheaper, and called often
                if name.endswith(KILL_SUFFIX):
                    (self.folder / name).unlink()
                    killed.append(_slot(Path(name)))
        return [each for each in killed if not each.startswith(FENCE_PREFIX)]

    def is_guarded(self, now: float) -> bool:
        """Return whether the lease watchdog (guard) is running and has a recent heartbeat."""
        heartbeat = self._read_heartbeat()
        # systemd restarts a guard in its own unit, whatever happens to the daemon.
        if heartbeat is None or (not self._is_unit and processes.has_exited(heartbeat[1])):
            return False
        return -HEARTBEAT_CLOCK_SKEW_TOLERANCE <= now - heartbeat[0] <= HEARTBEAT_MAX_AGE

    def ensure_running(self, now: float) -> None:
        """Start the lease watchdog (guard) if it is not running, and replace one that hangs.

        Raises `StoreError` if the folder cannot be created or the shell cannot start.
        """
        self._end_idle_sleep()
        if self._is_unit:
            self.has_seen(now - HEARTBEAT_MAX_AGE)  # wakes a guard that has overslept
            return
        self._needs_supervision.set()
        if not self.is_guarded(now):
            self._kill()
            files.make_folder(self.folder)
            self._create_fifo()
            _start(watchdog_command(self.folder.parent))

    async def supervise(self, clock: Callable[[], float]) -> None:
        """Restart the guard as soon as it exits while there are leases; run until cancelled.

        The next renewal would be too late: if the daemon hangs first, nothing enforces the leases.
        A guard in its own unit always runs, and is left to sleep until it is needed.
        """
        if self._is_unit:
            self._create_fifo()
            with suppress(OSError):
                self._idle_fifo = os.open(self.folder / WAKE_FIFO, os.O_RDWR | os.O_NONBLOCK)
        while True:
            await self._needs_supervision.wait()
            # The timeout also paces the restarts of a guard that cannot run.
            await wait_until(clock, lambda: self.is_guarded(clock()))
            with suppress(StoreError, OSError):  # the next renewal retries, and reports the error
                await self._restart_after_exit(clock)

    def _create_fifo(self) -> None:
        with suppress(OSError):  # it exists, or else the guard runs `sleep`
            files.make_folder(self.folder)
            os.mkfifo(self.folder / WAKE_FIFO, files.PRIVATE_MODE)

    def _write_to_fifo(self) -> None:
        with suppress(OSError):  # the guard is awake, or runs `sleep`
            descriptor = os.open(self.folder / WAKE_FIFO, os.O_WRONLY | os.O_NONBLOCK)
            try:
                os.write(descriptor, b"\n")
            finally:
                os.close(descriptor)

    def _end_idle_sleep(self) -> None:
        """Make the guard check for leases at once, and regularly from now on."""
        if self._idle_fifo is not None:
            self._write_to_fifo()  # closing it wakes the guard too, but one round later
            os.close(self._idle_fifo)
            self._idle_fifo = None

    async def _restart_after_exit(self, clock: Callable[[], float]) -> None:
        try:
            if heartbeat := self._read_heartbeat():
                await processes.wait_for_exit(heartbeat[1])
        finally:
            self._needs_supervision.clear()
        if self.read_all():
            self.ensure_running(clock())

    def has_seen(self, since: float) -> bool:
        """Return whether the watchdog has read the leases after ``since``; if not, wake it."""
        heartbeat = self._read_heartbeat()
        if heartbeat is None or heartbeat[0] > since:
            return heartbeat is not None
        self._write_to_fifo()
        # A guard in its own unit is hidden from us, so its PID cannot be verified.
        # SIGCONT is harmless to any other process.
        if heartbeat[1] > 1:
            with suppress(OSError, OverflowError):
                os.kill(heartbeat[1], signal.SIGCONT)
        return False

    def _kill(self) -> None:
        """Kill a hung lease watchdog, checking first that its PID has not been reused."""
        heartbeat = self._read_heartbeat()
        if heartbeat is None:
            return
        try:
            descriptor = syscalls.pidfd_open(heartbeat[1])
        except OSError, OverflowError, ValueError:
            return
        try:
            arguments = Path(f"/proc/{heartbeat[1]}/cmdline").read_bytes().split(b"\0")
            if os.fsencode(self.folder) in arguments and os.fsencode(WATCHDOG_SCRIPT) in arguments:
                syscalls.pidfd_send_signal(descriptor, signal.SIGKILL)
        except OSError:
            return
        finally:
            os.close(descriptor)

    def _path(self, slot: Slot) -> str:
        return f"{self.folder}/{slot.replace('/', ':')}{LEASE_SUFFIX}"

    def _read_heartbeat(self) -> tuple[float, int] | None:
        """Return the time of the lease watchdog's last check, and its PID."""
        try:
            content = files.read_small_file_or_empty(f"{self.folder}/{HEARTBEAT_FILE}")
            # The guard overwrites in place, so the rest of a longer line may follow.
            seconds, pid = content.partition("\n")[0].split()
            return float(seconds), int(pid)
        except ValueError:
            return None


def _slot(path: Path) -> Slot:
    return Slot(path.stem.replace(":", "/"))


def _read(path: Path) -> LeaseFileContent | None:
    try:
        content = files.read(path, at_most=MAX_LEASE_LINE_BYTES) or b""
        deadline, pidfile, container = content.decode().split()
        return LeaseFileContent(
            deadline=float(deadline), pidfile=Path(pidfile), container=container
        )
    except StoreError, ValueError:
        return None


def _start(argv: Sequence[str]) -> None:
    try:
        started = subprocess.Popen(
            ("/bin/sh", "-c", WATCHDOG_LAUNCH_SCRIPT, "sh", *argv),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env={"PATH": WATCHDOG_SEARCH_PATH},
            start_new_session=True,
        )
    except OSError as error:
        raise StoreError(f"cannot start the lease watchdog process: {error}") from error
    started.wait()


async def wait_until(clock: Callable[[], float], condition: Callable[[], bool]) -> bool:
    """Poll a condition for up to `WAIT_TIMEOUT`; return whether it became true."""
    deadline = clock() + WAIT_TIMEOUT
    while not condition():
        if clock() >= deadline:
            return False
        await asyncio.sleep(0.02)
    return True
