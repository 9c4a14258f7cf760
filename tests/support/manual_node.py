"""Runs ``edge-node`` manually on a lab machine, with a different clock, disk or name.

Stop the machine's own daemon first: two daemons on one Podman undo each other's work.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from edge.util import syscalls
from node.device.device import CERTIFICATE_FILE
from tests.support.labs import ROOT, Lab

FAKETIME = "libfaketimeMT.so.1"
ENDS_WITHIN = 10.0


@dataclass(slots=True, kw_only=True)
class ManualNode:
    """A manually started device: its name, its state folder and its process."""

    lab: Lab
    machine: str
    name: str
    join: Path
    extra: Mapping[str, str] = field(default_factory=dict)
    """Added to the daemon's environment."""
    process: subprocess.Popen[bytes] | None = None

    @property
    def state(self) -> Path:
        """The device's disk."""
        return self.lab.machine(self.machine) / self.name

    @property
    def run(self) -> Path:
        """Its runtime directory."""
        return Path("/run/tutti") / self.lab.name / self.machine / f"node-{self.name}"

    @property
    def log(self) -> Path:
        """The daemon's log file, truncated at each start."""
        return self.lab.folder / f"{self.name}.log"

    @property
    def said(self) -> str:
        """The daemon's output since its last start."""
        return self.log.read_text() if self.log.exists() else ""

    def words(self, verb: str) -> list[str]:
        """Return the command line of a verb of edge-node for this device."""
        inside = f"--net=/run/netns/{self.lab.name}-{self.machine}"
        folders = ["--state", str(self.state), "--run", str(self.run)]
        node = [sys.executable, "-m", "node.cli", verb]
        return ["nsenter", inside, *node, *folders]

    def start(self) -> None:
        """Start the daemon in the background."""
        socket = Path("/run/tutti") / self.lab.name / self.machine / "podman.sock"
        words = [*self.words("run"), "--name", self.name, "--join", str(self.join)]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [*words, "--podman", f"unix://{socket}"],
                env={**os.environ, "PYTHONPATH": str(ROOT), **self.extra},
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
            )

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Stop the daemon if it still runs; return its exit code."""
        if self.process is None:
            return 0
        if self.process.poll() is None:
            self.process.send_signal(number)
        try:
            return self.process.wait(ENDS_WITHIN)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait(ENDS_WITHIN)
            raise

    def code(self, within: float = 20.0) -> int:
        """Return the exit code of a daemon that ends by itself."""
        assert self.process is not None
        return self.process.wait(within)

    @property
    def is_alive(self) -> bool:
        """Whether the daemon runs."""
        return self.process is not None and self.process.poll() is None

    def ask(self, verb: str) -> Any:
        """Return the output of ``edge-node VERB -o json``, or None if it fails."""
        done = subprocess.run(
            [*self.words(verb), "-o", "json"],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            capture_output=True,
            text=True,
            check=False,
        )
        return json.loads(done.stdout) if done.returncode == 0 else None

    def events(self, kind: str) -> list[str]:
        """Return the texts of the device's own events of a kind."""
        return [each["text"] for each in self.ask("events") if each["kind"] == kind]

    def is_ready(self) -> bool:
        """Whether the hub lists it as ready."""
        return self.state_at_hub() == "ready"

    def state_at_hub(self) -> str:
        """Return the device's state at the hub, or an empty string if it is unknown there."""
        rows = self.lab.rows("get", "nodes")
        return next((row["state"] for row in rows if row["name"] == self.name), "")

    @property
    def certificate(self) -> bytes:
        """The client certificate, as it is on disk."""
        return (self.state / CERTIFICATE_FILE).read_bytes()


@contextmanager
def manual_device(
    lab: Lab, machine: str, name: str, join: Path, **extra: str
) -> Iterator[ManualNode]:
    """Yield a device that is not started yet, and kill it afterwards.

    It gets its own copy of the join file, because it deletes the file after enrolment.
    """
    own = lab.machine(machine) / f"{name}.toml"
    shutil.copyfile(join, own)
    device = ManualNode(lab=lab, machine=machine, name=name, join=own, extra=extra)
    try:
        yield device
    finally:
        device.end(signal.SIGKILL)


@contextmanager
def small_disk(device: ManualNode) -> Iterator[Path]:
    """Give a device a disk of one megabyte; yield the file that fills it."""
    device.state.mkdir()
    words = ["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(device.state)]
    subprocess.run(words, check=True)
    try:
        yield device.state / "ballast"
    finally:
        device.end(signal.SIGKILL)
        # Lazy, because its container still runs and writes its log there.
        subprocess.run(["umount", "--lazy", str(device.state)], check=True)


def fill(ballast: Path) -> None:
    """Write to the file until the disk is full."""
    with ballast.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            return


@dataclass(frozen=True, slots=True)
class Clock:
    """A fake wall clock for a daemon, which can be set while the daemon runs."""

    path: Path

    def set(self, when: str) -> None:
        """Set the time: ``@1970-01-02 00:00:00`` runs on from there; ``+0`` is the real time."""
        fresh = self.path.with_suffix(".new")
        fresh.write_text(when)
        fresh.replace(self.path)

    @property
    def environment(self) -> dict[str, str]:
        """The variables that make a program use this clock; monotonic clocks are unaffected."""
        return {
            **faketime_environment(),
            "FAKETIME_TIMESTAMP_FILE": str(self.path),
            "FAKETIME_NO_CACHE": "1",
        }


def faketime_environment() -> dict[str, str]:
    """Return the variables that load libfaketime for the wall clock only."""
    found = sorted(Path("/usr/lib").glob(f"*/faketime/{FAKETIME}"))
    assert found, "libfaketime is not installed: run ./dev, or apt-get install faketime"
    return {
        "LD_PRELOAD": str(found[0]),
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "PYTHONPATH": f"{ROOT}:{ROOT}/tests/support/fake_clock",
    }


def daemon(lab: Lab, machine: str, program: str = "edge-node") -> int:
    """Return the PID that the lab recorded for a machine's program."""
    record = lab.state / "processes" / f"{machine}.{program}"
    return int(json.loads(record.read_bytes())["pid"])


def end_daemon(lab: Lab, machine: str, program: str = "edge-node", within: float = 10.0) -> None:
    """End a machine's own program, by its pid, and wait until it is gone."""
    pid = daemon(lab, machine, program)
    descriptor = syscalls.pidfd_open(pid)
    try:
        syscalls.pidfd_send_signal(descriptor, signal.SIGTERM)
        end = time.monotonic() + within
        while Path(f"/proc/{pid}").exists():
            assert time.monotonic() < end, f"{program} on {machine} does not end"
            time.sleep(0.02)
    finally:
        os.close(descriptor)
