"""Runs a lab device's daemon as after a real boot: `python own_boot.py RUN DISK COMMAND...`.

A lab device otherwise shares the host's uptime, boot ID and NTP state. Here its uptime starts
again, its boot ID is new, and its clock counts as synchronised once `RUN/NTP_FLAG` exists.
"""

import ctypes
import errno
import os
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

NTP_FLAG = "systemd/timesync/synchronized"
UPTIME_AT_START = 10
"""Seconds that a kernel and systemd take before they start the daemon."""
CLONE_NEWNS = 0x20000
MNT_DETACH = 2
SCMP_ACT_ALLOW = 0x7FFF0000
SCMP_ACT_ERRNO = 0x00050000


def main(run: str, disk: str, *command: str) -> None:
    libc = ctypes.CDLL(None)
    assert not libc.unshare(CLONE_NEWNS), "cannot create a mount namespace"
    _mount("--make-rslave", "/")
    for point in _foreign_mounts(Path(run), Path(disk)):
        libc.umount2(bytes(point), MNT_DETACH)
    Path(run, "boot_id").write_text(f"{uuid.uuid4()}\n")
    _mount("--bind", f"{run}/boot_id", "/proc/sys/kernel/random/boot_id")
    Path("/run/systemd").mkdir(exist_ok=True)
    _mount("--bind", f"{run}/systemd", "/run/systemd")
    _mount("-t", "tmpfs", "shm", "/dev/shm")  # a killed libfaketime leaves files there
    _hide_ntp_state()
    boottime = UPTIME_AT_START - int(time.clock_gettime(time.CLOCK_BOOTTIME))
    monotonic = UPTIME_AT_START - int(time.monotonic())
    offsets = (f"--boottime={boottime}", f"--monotonic={monotonic}")
    os.execvp("unshare", ("unshare", "--time", "--fork", *offsets, *command))  # noqa: S606


def _foreign_mounts(*own: Path) -> list[Path]:
    """Return the mounts of other lab machines, which this namespace must not keep alive."""
    folders = ("/run/netns/", "/run/tutti/", f"{tempfile.gettempdir()}/")
    points = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    return [
        Path(point)
        for point in reversed(points)
        if point.startswith(folders) and not any(each.is_relative_to(point) for each in own)
    ]


def _hide_ntp_state() -> None:
    """Forbid adjtimex(2), which reports the host's state. The daemon then reads `NTP_FLAG`."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(SCMP_ACT_ALLOW))
    for name in (b"adjtimex", b"clock_adjtime"):
        number = seccomp.seccomp_syscall_resolve_name(name)
        assert not seccomp.seccomp_rule_add(rules, SCMP_ACT_ERRNO | errno.EPERM, number, 0)
    assert not seccomp.seccomp_load(rules), "cannot load a seccomp filter"


def _mount(*arguments: str) -> None:
    subprocess.run(("mount", "--no-mtab", *arguments), check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
