"""A real lab for a test module, with its own name, subnet, home and state.

The lab is always removed. Test runs can execute concurrently, because each locks its subnet.
"""

import fcntl
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from edge.tools.lab.layout import LabLayout
from edge.tools.lab.state import load_lab
from tests.support import programs

ROOT = Path(__file__).parents[2]
FIRST_OCTET, LAST_OCTET = 100, 199
PATIENCE = 60.0


@dataclass(frozen=True, slots=True)
class Lab:
    """A running lab, controlled through edgectl."""

    name: str
    prefix: str
    folder: Path
    mounts: Path | None = None
    """A mount namespace in which all of it runs: see `tests.support.hardware`."""

    @property
    def registry(self) -> str:
        return f"{self.prefix}.1:5000"

    @property
    def environment(self) -> dict[str, str]:
        home = {"EDGE_HOME": str(self.folder / "home"), "EDGE_LAB_HOME": str(self.folder / "labs")}
        return {**python_environment(), **home}

    @property
    def state(self) -> Path:
        """The folder with every disk of the lab."""
        return self.folder / "labs" / self.name

    @property
    def layout(self) -> LabLayout:
        """The lab's internal layout, for operations that no command offers."""
        found = load_lab(self.name, self.state.parent)
        assert found is not None
        return found

    def machine(self, name: str) -> Path:
        """A machine's disk."""
        return self.state / "machines" / name

    def address(self, node: str) -> str:
        return f"{self.prefix}.{10 + int(node[1:])}"

    def edgectl(
        self, *words: str, given: str | None = None, code: int | None = 0
    ) -> subprocess.CompletedProcess[str]:
        """Run edgectl; the exit code must be ``code``, None for any."""
        done = programs.run(
            programs.EDGECTL,
            words,
            environment=self.environment,
            folder=self.folder,
            given=(given or "").encode(),
            mounts=self.mounts,
        )
        shown = f"edgectl {' '.join(words)}: {done.returncode}\n{done.stderr}"
        assert code in {None, done.returncode}, shown + done.stdout + self.logs()
        return done

    def lab(self, *words: str) -> str:
        """Run ``edgectl lab VERB … --name this``."""
        verb, *rest = words
        return self.edgectl("lab", verb, "--name", self.name, *rest).stdout

    def cut_hub_and_broker(self) -> None:
        """Disconnect the hub and the broker from the devices."""
        for each in ("hub", "broker"):
            self.lab("cut", each)

    def run(self, machine: str, command: str) -> str:
        """Run a shell command on a machine."""
        return self.lab("exec", machine, "--", "sh", "-c", command).strip()

    def rows(self, *words: str) -> list[dict[str, Any]]:
        """Return what a command prints with ``-o json``."""
        # Tests poll the volumes while devices boot; `unheard` then explains the exit code.
        code = None if words == ("volumes",) else 0
        return json.loads(self.edgectl(*words, "-o", "json", code=code).stdout)

    def rows_or_none(self, *words: str) -> list[dict[str, Any]]:
        """Like `rows`, but return an empty list if the command fails."""
        done = self.edgectl(*words, "-o", "json", code=None)
        return json.loads(done.stdout) if done.returncode == 0 else []

    def manifest(self, name: str, text: str) -> str:
        """Write a manifest, with the lab's registry put in; return its path."""
        path = self.folder / f"{name}.toml"
        path.write_text(text.replace("REGISTRY", self.registry))
        return str(path)

    def fetch(self, node: str, path: str = "/", port: int = 8080) -> str:
        """Return what a device answers, "" when it does not."""
        url = f"http://{self.address(node)}:{port}{path}"
        try:
            with urllib.request.urlopen(url, timeout=1) as answer:
                return answer.read(1000).decode(errors="replace").strip()
        except OSError, urllib.error.URLError:
            return ""

    def containers(self, node: str, deployment: str) -> list[str]:
        """Return full ids of a deployment's containers that run on a node."""
        filters = f"--filter label=tutti.deployment={deployment}"
        return self.run(node, f"podman ps -q --no-trunc {filters}").split()

    def say(self, node: str, deployment: str, text: str) -> None:
        """Write a line to a container's stdout."""
        (container,) = self.containers(node, deployment)
        pid = self.run(node, f"podman inspect -f '{{{{.State.Pid}}}}' {container}")
        Path(f"/proc/{pid}/fd/1").write_text(f"{text}\n")

    def logs(self) -> str:
        """Return the end of every log of the lab, for a failing test."""
        found = sorted((self.state / "logs").glob("*.log"))
        ends = (f"--- {path.name}\n{path.read_text()[-1500:]}" for path in found)
        return "\n".join(ends)


def wait(
    ask: Callable[[], Any], what: str, *, within: float = PATIENCE, every: float = 0.05
) -> Any:
    """Poll until ``ask`` returns a true value, and return it; fail with ``what`` on timeout.

    It sleeps at least as long as each poll took, because many polls start a program and would
    otherwise starve the lab of CPU.
    """
    end = time.monotonic() + within
    while (asked_at := time.monotonic()) < end:
        answer = ask()
        if answer:
            return answer
        time.sleep(max(every, time.monotonic() - asked_at))
    raise AssertionError(f"waited {within:g} s in vain: {what}")


@contextmanager
def lab(folder: Path, *words: str, name: str = "", mounts: Path | None = None) -> Iterator[Lab]:
    """Bring up a lab in ``folder`` and remove it, whatever happens in between."""
    with subnet() as octet:
        made = Lab(name=name or f"t{octet}", prefix=f"10.{octet}.0", folder=folder)
        _remove_leftovers(made, octet)
        made = replace(made, mounts=mounts)
        where = ("--name", made.name, "--subnet", f"10.{octet}.0.0/24")
        try:
            made.edgectl("lab", "up", *where, "--no-dashboard", *words)
            yield made
        finally:
            made.edgectl("lab", "down", "--name", made.name)


def python_environment() -> dict[str, str]:
    """The environment in which another Python finds this checkout."""
    return {**os.environ, "PYTHONPATH": str(ROOT)}


def _remove_leftovers(made: Lab, octet: int) -> None:
    """Remove the labs that killed runs left on this subnet, wherever they were."""
    for name in (made.name, f"demo{octet}"):
        claim = Path("/run/tutti") / f"{name}.home"
        if claim.exists():
            home = Path(claim.read_text()).parent
            subprocess.run(
                [sys.executable, "-m", "edge.tools.ctl.main", "lab", "down", "--name", name],
                env={**made.environment, "EDGE_LAB_HOME": str(home)},
                check=True,
            )


@contextmanager
def subnet() -> Iterator[int]:
    """Hold the second octet of a 10.0.0.0/8 network that no other lab of tests has."""
    locks = Path("/run/tutti")
    locks.mkdir(parents=True, exist_ok=True)
    for octet in range(FIRST_OCTET, LAST_OCTET + 1):
        descriptor = os.open(locks / f"test-{octet}.lock", os.O_CREAT | os.O_RDWR)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            continue
        try:
            yield octet
        finally:
            os.close(descriptor)
        return
    raise AssertionError("every test subnet is taken")
