"""Run the system tools that a lab needs, and turn their failures into `LabError`."""

import os
import shutil
import subprocess

from edge.errors import LabError
from edge.install import machine, packages, programs

# Seconds. These commands are quick, so one that takes longer is hung.
TIMEOUT = 30.0
# A device's PATH, independent of the user who started the lab.
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PACKAGES = {
    **packages.DEVICE,
    **packages.HUB,
    "busybox-static": ("busybox",),
    "conmon": ("conmon",),
    "docker-registry": ("docker-registry",),
    "iproute2": ("ip",),
    "mount": ("mount",),
    "runc": ("runc", "crun"),
    "tar": ("tar",),
    "util-linux": ("nsenter",),
}
"""The Debian packages of devices and hubs, plus those of the lab itself."""


def call(*argv: str, text: str | None = None, within: float = TIMEOUT) -> str:
    """Run a program with ``text`` as its input, and return its output.

    Raises:
        LabError: it is missing, failed or timed out; quotes its error output.
    """
    try:
        result = subprocess.run(
            argv,
            input=text,
            stdin=subprocess.DEVNULL if text is None else None,
            capture_output=True,
            text=True,
            timeout=within,
            check=True,
        )
    except subprocess.CalledProcessError as error:
        reason = error.stderr.strip() or f"exit code {error.returncode}"
        raise LabError(f"cannot run {' '.join(argv)}: {reason}") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise LabError(f"cannot run {' '.join(argv)}: {error}") from error
    return result.stdout


def find(name: str) -> str | None:
    """Return the full path of a program, or None if it is not installed."""
    return shutil.which(name, path=PATH)


def check() -> None:
    """Raise `LabError` unless this runs as root and all tools are installed."""
    if os.geteuid() != 0:
        raise LabError("cannot build a lab: it needs root; run the command with sudo")
    if advice := programs.lacking(*programs.EXTRAS):
        raise LabError(f"cannot build a lab, which needs all extras: {advice}")
    if missing := machine.missing(PACKAGES):
        install = f"apt-get install --no-install-recommends {' '.join(missing)}"
        raise LabError(f"cannot build a lab: programs are missing; run {install}")
