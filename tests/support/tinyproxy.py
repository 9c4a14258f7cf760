"""Runs Debian's tinyproxy on a device, with password authentication."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.podman_box import PodmanBox

PORT = 8888
LOGIN = ("me", "you")
CONFIG = """
Listen 127.0.0.1
Port {port}
Timeout 600
MaxClients 20
LogLevel Connect
LogFile "{log}"
BasicAuth {login}
"""
# In a mount namespace of its own, so that no other program sees these names.
START = 'mount --bind "$1" /etc/hosts && exec tinyproxy -d -c "$2"'


@dataclass(frozen=True, slots=True)
class Tinyproxy:
    """A running proxy."""

    url: str
    log: Path

    def asked(self) -> list[str]:
        """Return the logged requests, such as ``CONNECT registry.example:443``."""
        lines = self.log.read_text().splitlines()
        requests = [line.partition("): ")[2] for line in lines if "Request (" in line]
        return [each.rpartition(" ")[0] for each in requests]


@contextmanager
def run_tinyproxy(box: PodmanBox, *names: str) -> Iterator[Tinyproxy]:
    """Run the proxy in a device's network; it resolves ``names`` to loopback."""
    folder = box.folder / "office"
    folder.mkdir()
    hosts, config, log = (folder / each for each in ("hosts", "conf", "log"))
    hosts.write_text("".join(f"127.0.0.1 {name}\n" for name in names))
    login = " ".join(LOGIN)
    config.write_text(CONFIG.format(port=PORT, log=log, login=login))
    inside = ("nsenter", f"--net=/run/netns/{box.name}", "--", "unshare", "--mount")
    process = subprocess.Popen(
        [*inside, "sh", "-c", START, "sh", str(hosts), str(config)], stdout=subprocess.DEVNULL
    )
    try:
        while not box.listens(PORT):
            assert process.poll() is None, "tinyproxy did not start"
            time.sleep(0.02)
        yield Tinyproxy(f"http://{':'.join(LOGIN)}@127.0.0.1:{PORT}", log)
    finally:
        process.terminate()
        process.wait()
