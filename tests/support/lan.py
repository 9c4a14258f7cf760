"""Network namespaces on one bridge, and helpers that run commands in them.

A fleet without containers, for tests of hub moves, single-stack LANs and discovery. Use
`tests.support.labs` where containers matter.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
PROGRAMS = Path(sys.executable).parent
PATIENCE = 180.0  # seconds


def ip(*words: str) -> None:
    """Run one ip command."""
    subprocess.run(["ip", *words], check=True)


@contextmanager
def switch(addresses: Mapping[str, str]) -> Iterator[None]:
    """Create machines with these addresses; the bridge is in the first one."""
    hub, *others = addresses
    with ExitStack() as stack:
        for name in addresses:
            ip("netns", "add", name)
            stack.callback(ip, "netns", "delete", name)
            ip("-n", name, "link", "set", "lo", "up")
        ip("-n", hub, "link", "add", "eth0", "type", "bridge")
        for port, name in enumerate(others):
            ends = ("type", "veth", "peer", "name", "eth0", "netns", name)
            ip("-n", hub, "link", "add", f"port{port}", *ends)
            ip("-n", hub, "link", "set", f"port{port}", "master", "eth0", "up")
        for name, address in addresses.items():
            ip("-n", name, "link", "set", "eth0", "up")
            words = (f"{address}/64", "nodad") if ":" in address else (f"{address}/24",)
            ip("-n", name, "address", "add", *words, "dev", "eth0")
        yield


class Fleet:
    """Runs Tutti's programs on the machines."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.environment = {
            **os.environ,
            "EDGE_HOME": str(folder / "home"),
            "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
        }

    def command(self, machine: str, program: str, *words: str) -> list[str]:
        """Return the command line that runs a program on a machine."""
        return ["nsenter", f"--net=/run/netns/{machine}", program, *words]

    def ask(self, machine: str, program: str, *words: str) -> Any:
        """Run a program with ``-o json`` and return the parsed output."""
        return json.loads(self.said(machine, program, *words, "-o", "json"))

    def said(self, machine: str, program: str, *words: str) -> str:
        """Run a program and return its stdout."""
        command = self.command(machine, program, *words)
        done = subprocess.run(
            command, env=self.environment, cwd=self.folder, check=True, stdout=subprocess.PIPE
        )
        return done.stdout.decode()

    @contextmanager
    def running(self, machine: str, program: str, *words: str) -> Iterator[None]:
        """A daemon, for as long as the block lasts."""
        command = self.command(machine, program, *words)
        with subprocess.Popen(command, env=self.environment, cwd=self.folder) as daemon:
            try:
                yield
            finally:
                daemon.terminate()

    def listens(self, machine: str) -> bool:
        """Whether a hub answers on a machine."""
        return bool(self.said(machine, "ss", "-ltnH", "sport", "8443"))

    def device(self, machine: str, join: str) -> tuple[str, ...]:
        """Return the `edge-node` arguments for a device without Podman."""
        path = self.folder / f"{machine}.toml"
        path.write_text(join)
        folders = ("--state", f"{self.state(machine)}", "--run", self.run(machine))
        podman = ("--podman", f"unix://{self.folder}/none")
        return ("run", *folders, *podman, "--name", machine, "--join", str(path))

    def state(self, machine: str) -> Path:
        """A device's disk."""
        return self.folder / machine

    def run(self, machine: str) -> str:
        """Return a device's runtime directory."""
        return f"{self.folder}/run-{machine}"

    def neighbours(self, machine: str) -> dict[str, str]:
        """Return name → address of the peers that a device considers alive."""
        try:
            status = json.loads(Path(self.run(machine), "status.json").read_bytes())
        except FileNotFoundError:
            return {}
        peers = status.get("site_view", {}).get("peers", ())
        return {p["name"]: p["address"] for p in peers if p["state"] == "alive"}


def wait(happens: Callable[[], bool], what: str) -> None:
    """Poll until the condition is true."""
    end = time.monotonic() + PATIENCE
    while not happens():
        assert time.monotonic() < end, f"waited in vain: {what}"
        time.sleep(0.5)


class Hub:
    """The programs of a hub's machine, started and stopped as systemd does it."""

    def __init__(self, fleet: Fleet, machine: str) -> None:
        self.fleet, self.machine, self.daemon = fleet, machine, ExitStack()

    @property
    def state(self) -> tuple[str, str]:
        """The option that selects its state folder."""
        return ("--state", str(self.fleet.folder / self.machine))

    def start(self) -> None:
        """Run it until it is stopped."""
        words = (self.machine, "edge-hub", "run", *self.state)
        self.daemon.enter_context(self.fleet.running(*words))
        wait(lambda: self.fleet.listens(self.machine), "the hub listens")

    def stop(self) -> None:
        """End it."""
        self.daemon.close()
