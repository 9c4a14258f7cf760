"""A fleet on lab machines, whose operators type the commands of the key runbooks on a terminal."""

import json
import os
import re
import select
import shlex
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from edge.tools.ctl.lab.lab_fleet import HUB_PORT
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.lab import daemons, layout
from edge.tools.lab.controller import LabController
from edge.tools.lab.network import hosts
from edge.util import files
from tests.support import labs, programs, recipes
from tests.support.labs import Lab, wait

PAGE = "guides/keys.md"
COMMAND_TIMEOUT = 90.0
ANSWERS = {
    r"\[y/n\]:? ?\Z": "y",
    r"passphrase.*recovery.*: (\s*repeat.*: )?\Z": "the passphrase in the safe",
    r"passphrase.*: (\s*repeat.*: )?\Z": "the passphrase of the laptop",
}
"""The answer to each prompt. The first match counts."""
CODES_WITH_A_DEVICE_OFF = {"deploy": ExitCode.TIMED_OUT, "doctor": None}
"""`doctor` fails only once a restarted hub has noticed the device's absence."""
BLOCK_MDNS = """
nft add table inet test
nft add chain inet test output '{ type filter hook output priority 0; }'
nft add rule inet test output udp sport 5353 drop
"""


@dataclass(frozen=True, slots=True)
class Output:
    stdout: str
    screen: str
    """The prompts and the standard error."""


@dataclass(frozen=True, slots=True)
class Laptop:
    """An operator's machine. All laptops share the lab's folder as their working directory."""

    lab: Lab
    operator: str

    @property
    def home(self) -> Path:
        return self.lab.folder / "laptops" / self.operator

    @property
    def root_key(self) -> Path:
        return Path(self.rows("context", "show")["folder"], "root.key")

    @property
    def environment(self) -> dict[str, str]:
        return self.lab.environment | {"EDGE_HOME": str(self.home), "TERM": "dumb"}

    def edgectl(self, *words: str, code: int | None = 0, **variables: str) -> Output:
        """Run a command on a terminal; the exit code must be ``code``, None for any."""
        stdout = self.lab.folder / "stdout"
        stdout.write_text("")
        master, slave = os.openpty()
        terminal = Path(os.ttyname(slave))
        process = programs.ForkedProgram(
            (programs.EDGECTL, *words),
            environment=self.environment | variables,
            folder=self.lab.folder,
            streams=(terminal, stdout, terminal),
        )
        try:
            screen = answer_prompts(master, process)
        finally:
            process.kill()
            os.close(master)
            os.close(slave)
        output = Output(stdout.read_text(), screen)
        transcript = f"{self.operator}$ edgectl {shlex.join(words)}\n{screen}{output.stdout}"
        if "json" not in words:
            print(transcript)  # pytest shows it if the test fails
        assert code in {None, process.wait()}, transcript
        return output

    def rows(self, *words: str, code: int | None = 0) -> Any:
        return json.loads(self.edgectl(*words, "-o", "json", code=code).stdout)


def answer_prompts(
    terminal: int,
    process: programs.ForkedProgram | subprocess.Popen[bytes],
    timeout: float = COMMAND_TIMEOUT,
) -> str:
    """Answer a program's prompts until it ends, and return what its terminal has shown."""
    screen = ""
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        has_ended = process.poll() is not None
        if select.select([terminal], [], [], 0.05)[0]:
            screen += os.read(terminal, 65536).decode(errors="replace").replace("\r", "")
            prompts = (each for each in ANSWERS if re.search(each, screen, re.IGNORECASE))
            if prompt := next(prompts, None):
                os.write(terminal, f"{ANSWERS[prompt]}\n".encode())
        elif has_ended:
            return screen
    raise AssertionError(f"{process.args} did not end:\n{screen}")


@dataclass(slots=True)
class RunbookFleet:
    """A hub with a DNS name and its own broker, and devices that can find it only by that name."""

    lab: Lab
    controller: LabController
    owner: Laptop
    releases: dict[str, Path | None] = field(default_factory=dict)
    """The checkout that each device runs; None for this one."""

    @property
    def hub_state(self) -> Path:
        return self.controller.lab.hub.state

    def host(self, name: str) -> str:
        return f"{name}.{self.lab.name}.tutti.test"

    def url(self, name: str) -> str:
        return f"https://{self.host(name)}:{HUB_PORT}"

    def set_dns_name(self, name: str) -> None:
        """Make this the only name that resolves to the hub."""
        entry = f"{self.controller.lab.hub.address} {self.host(name)}"
        hosts.set_etc_hosts_entries(self.controller.lab, [entry.encode()])

    def edge_hub(self, *words: str) -> Output:
        program = daemons.command(daemons.HUB_PROGRAM)
        command = ("lab", "exec", "--name", self.lab.name, "hub", "--", *program, *words)
        return self.owner.edgectl(*command, EDGE_HUB_STATE=str(self.hub_state))

    def systemctl(self, verb: str, unit: str) -> None:
        """Act as the hub's systemd, and give the hub time to start."""
        assert unit == daemons.HUB_PROGRAM
        if verb == "stop":
            self.controller.stop_process("hub", unit, within=30)
        else:
            self.lab.lab(verb, "hub")
            wait(self._is_hub_listening, "the hub to start")

    def _is_hub_listening(self) -> bool:
        with socket.socket() as client:
            return client.connect_ex((self.controller.lab.hub.address, HUB_PORT)) == 0

    def follow(self, anchor: str, block: int = 0, **placeholders: str) -> dict[str, Output]:
        """Run a code block of the page as the owner; return the output by command and verb.

        ``FINGERPRINT`` is the one that `edge-hub` printed earlier in the block.
        """
        values = {
            "hub.example": self.host("hub"),
            "spare.example": self.host("spare"),
            "/root/": f"{self.lab.folder}/",
            **placeholders,
        }
        outputs = {}
        for line in recipes.lines(f"{PAGE}#{anchor}", block):
            program, *words = _fill_in(line, values)
            if program == "systemctl":
                self.systemctl(*words)
            elif program == "edge-hub":
                if fingerprint := printed_fingerprint(self.edge_hub(*words)):
                    values["FINGERPRINT"] = fingerprint
            else:
                assert program == "edgectl"
                code = CODES_WITH_A_DEVICE_OFF.get(words[0], 0)
                outputs[" ".join(words[:2])] = self.owner.edgectl(*words, code=code)
        return outputs

    def enrol(self, join_file: str, release: Path | None = None) -> str:
        """Boot a blank device with a join file, and return its name."""
        name = self.controller.add(None, is_client=False) if self.releases else "n1"
        self.releases[name] = release
        folder = self.controller.lab.machine(name).podman_config_dir
        files.write(folder / "join.toml", join_file.encode())
        self.boot(name)
        return name

    def boot(self, device: str) -> None:
        release = self.releases[device]
        variables = {daemons.PROGRAMS_ENV_VAR: str(release / ".venv/bin")} if release else {}
        self.owner.edgectl("lab", "boot", "--name", self.lab.name, device, **variables)


def _fill_in(line: str, values: Mapping[str, str]) -> list[str]:
    pattern = "|".join(map(re.escape, values))
    return shlex.split(re.sub(pattern, lambda match: values[match[0]], line), comments=True)


def printed_fingerprint(output: Output) -> str:
    match = re.search(r"^fingerprint +(\S+)", output.stdout, re.MULTILINE)
    return match[1] if match else ""


@contextmanager
def blank_machines(folder: Path) -> Iterator[RunbookFleet]:
    """Yield a lab in which neither the hub nor the fleet has been initialised."""
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=folder)
        nodes = layout.parse_nodes(1, None)
        spec = layout.build_lab_layout(lab.name, f"{lab.prefix}.0/24", nodes, lab.state.parent)
        fleet = RunbookFleet(lab, LabController(spec), Laptop(lab, "operator"))
        try:
            fleet.controller.up()
            fleet.controller.kill("n1")
            fleet.set_dns_name("hub")
            lab.run("hub", BLOCK_MDNS)
            yield fleet
        finally:
            print(lab.logs())  # pytest shows it if a test fails
            lab.lab("down")
