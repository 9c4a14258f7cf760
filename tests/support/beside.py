"""A machine beside a lab's devices, for programs that are not ours.

It has a cable to the lab's switch and no other way out: whatever a program would like
to tell its makers, or fetch from them, stays here.
"""

import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from edge.lab.network import switch
from tests.support.labs import Lab

OCTET = 9
"""Of its address; the lab leaves that one free."""
PORT = "desk"
"""Its end of the cable, in the switch."""
ENDS_WITHIN = 60.0


@dataclass(frozen=True, slots=True)
class Desk:
    """The machine; this one's files are its files."""

    lab: Lab
    address: str
    namespace: str

    def run(self, *words: str, code: int = 0) -> str:
        """Run a program to its end; return what it printed."""
        done = subprocess.run([*self.enter, *words], capture_output=True, text=True, check=False)
        assert done.returncode == code, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def running(
        self, *words: str, log: Path, environment: Mapping[str, str] | None = None
    ) -> Iterator[None]:
        """Have a program run; what it says is in a file."""
        with (
            log.open("wb") as said,
            subprocess.Popen(
                [*self.enter, *words],
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=subprocess.STDOUT,
                env=environment,
            ) as program,
        ):
            try:
                yield
            except AssertionError as error:
                raise AssertionError(f"{error}\n{log.read_text()[-5000:]}") from error
            finally:
                program.terminate()
                try:
                    program.wait(ENDS_WITHIN)
                except subprocess.TimeoutExpired:
                    program.kill()

    @property
    def enter(self) -> tuple[str, ...]:
        """What to put before a command."""
        return ("nsenter", f"--net=/run/netns/{self.namespace}")


@contextmanager
def desk(lab: Lab) -> Iterator[Desk]:
    """Put the machine there, and take it away in the end."""
    made = Desk(lab, f"{lab.prefix}.{OCTET}", f"{lab.name}-{PORT}")
    switch.remove_namespace(made.namespace)  # of a run that was killed
    switch.ip_batch(f"netns add {made.namespace}")
    try:
        switch.ip_batch(
            f"link add name {PORT} type veth peer name eth0 netns {made.namespace}",
            f"link set dev {PORT} master {switch.BRIDGE} up",
            namespace=f"{lab.name}-lan",
        )
        switch.ip_batch(
            "link set dev lo up",
            f"address add {made.address}/24 dev eth0",
            "link set dev eth0 up",
            namespace=made.namespace,
        )
        yield made
    finally:
        switch.remove_namespace(made.namespace)


def memory() -> int:
    """Return the bytes of memory that each device of a lab sees: this machine's."""
    said = Path("/proc/meminfo").read_text().partition("MemTotal:")[2]
    return int(said.split()[0]) * 1024
