"""Runs Debian's HAProxy with the configuration that `edge-hub router` prints."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.labs import wait


@contextmanager
def run_router(state: Path, port: int, *inside: str) -> Iterator[None]:
    """Run the router of the hub in ``state``; ``inside`` is a command that enters a namespace."""
    config = state.with_name("haproxy.cfg")
    render = (sys.executable, "-m", "hub.cli", "router", "--state", str(state))
    config.write_bytes(subprocess.check_output(render))
    process = subprocess.Popen([*inside, "/usr/sbin/haproxy", "-db", "-f", config])

    def is_listening() -> bool:
        assert process.poll() is None, "HAProxy has exited"
        return bool(subprocess.check_output([*inside, "ss", "-Hltn", f"sport = {port}"]))

    try:
        wait(is_listening, "HAProxy listens")
        yield
    finally:
        process.terminate()
        process.wait()
