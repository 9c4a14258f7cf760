"""Cancels a build, including its running ``RUN`` step."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

CLEANUP_TIMEOUT = 2.0
"""Seconds for the builder to notice the failed step, and to remove its working container."""


def cancel_build(builder: "subprocess.Popen[bytes]") -> None:
    """End a builder. Podman would leave its step's container running, so that is killed first."""
    if containers := [*_containers_below(builder.pid)]:
        for pid in containers:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        with suppress(subprocess.TimeoutExpired):
            builder.communicate(timeout=CLEANUP_TIMEOUT)
    builder.terminate()


def _containers_below(builder: int) -> Iterator[int]:
    """Yield the descendants of a process that are the first process of a PID namespace."""
    children: dict[int, list[tuple[int, bool]]] = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, LookupError):
            lines = (path / "status").read_text(errors="replace").splitlines()
            fields = {key: rest.split() for key, _, rest in (e.partition(":") for e in lines)}
            is_init = fields["NSpid"][-1] == "1"
            children.setdefault(int(fields["PPid"][0]), []).append((int(path.name), is_init))
    pending = [builder]
    while pending:
        for pid, is_init in children.pop(pending.pop(), ()):
            if is_init:
                yield pid
            else:
                pending.append(pid)
