"""`edge-node boot-ok`: mark this boot as successful for the boot loader.

systemd-boot counts the boot attempts of an OS slot in its entry's name (systemd.io,
Automatic Boot Assessment) and gives up on a slot that is never marked good. A boot is
good once the daemon has been running and Podman responding for a while. The hub need
not be reachable, as that does not depend on the installed system.
"""

import http.client
import json
import os
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

from edge.errors import ConfigError, RuntimeFailure
from node.settings import Settings

COUNTED = Path(
    "sys/firmware/efi/efivars/LoaderBootCountPath-4a67b082-0a4c-41cf-b6c7-440b29bb8c4f"
)
"""Exists if the boot loader counts this boot (systemd's Boot Loader Interface)."""
BLESS = ("/lib/systemd/systemd-bless-boot", "good")
STEADY_FOR = 30.0
"""How long the daemon must stay up. Most crashes happen in the first seconds."""
LOOK_EVERY = 5.0
GIVE_UP_AFTER = 900.0
"""Seconds. After that the unit fails, and the next boot is another attempt."""
ANSWER_AFTER = 60.0
NOTES = ("status.json", "enrolment.json")


def is_counted(root: Path) -> bool:
    """Return whether the boot loader is counting attempts for this boot."""
    return (root / COUNTED).exists()


def wait(settings: Settings, pause: Callable[[float], None]) -> None:
    """Wait until daemon and Podman are stable; raise `RuntimeFailure` on timeout."""
    remaining, stable, last_pid = GIVE_UP_AFTER, 0.0, 0
    while remaining > 0:
        pid = daemon(settings.run)
        is_good = pid != 0 and answers(settings.podman)
        stable = stable + LOOK_EVERY if is_good and pid == last_pid else 0.0
        if stable >= STEADY_FOR:
            return
        last_pid, remaining = pid, remaining - LOOK_EVERY
        pause(LOOK_EVERY)
    problem = f"edge-node and Podman were not stable within {GIVE_UP_AFTER:.0f} s"
    advice = "see `edge-node status`"
    raise RuntimeFailure(f"cannot mark this boot as good: {problem}; {advice}")


def bless() -> None:
    """Run systemd-bless-boot; raise `ConfigError` with its output if it fails."""
    try:
        subprocess.run(BLESS, check=True, capture_output=True, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        output = (getattr(error, "stderr", "") or str(error)).strip()
        raise ConfigError(f"cannot mark this boot as good: {output}") from error


def daemon(run: Path) -> int:
    """Return the running daemon's PID from its status files, or 0."""
    for name in NOTES:
        try:
            pid = int(json.loads((run / name).read_bytes())["pid"])
            os.kill(pid, 0)
        except (OSError, ValueError, KeyError, TypeError):
            continue
        return pid
    return 0


def answers(podman: str) -> bool:
    """Return whether Podman's service answers a ping."""
    connection = http.client.HTTPConnection("podman", timeout=ANSWER_AFTER)
    try:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(ANSWER_AFTER)
        connection.sock.connect(podman.removeprefix("unix://"))
        connection.request("GET", "/_ping")
        return connection.getresponse().status == http.client.OK
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()
