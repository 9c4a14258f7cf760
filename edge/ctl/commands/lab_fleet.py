"""A fleet on the lab's machines: a hub, its broker, devices that enrol alone.

The programs are the ones a real fleet runs, started the way its units start them; the
keys are made by `edgectl` in the caller's own home. What makes it a lab is the broker's
machine: the hub supervises Mosquitto through a small script that runs it there, so that
hub and broker can be cut, killed and booted apart.
"""

import io
import json
import os
import shlex
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from edge import files
from edge.ctl import main
from edge.ctl.commands import lab_dashboard
from edge.ctl.home import contexts
from edge.ctl.output.exits import Exit
from edge.errors import ConfigError, LabError
from edge.lab import podman, programs
from edge.lab.engines import postgresql
from edge.lab.faults import Faults
from edge.lab.layout import BROKER, DATABASE, HUB, LabLayout, Machine
from edge.lab.substrate import Substrate
from node.device.device import CERTIFICATE

HUB_PORT, BROKER_PORT = 8443, 8883
READY_WITHIN = 90.0
"""Seconds for all devices to enrol; three take about four on two cores."""
LISTENS_WITHIN = 90.0
"""Seconds for a server to listen; a hub takes one, a cluster of brokers ten."""
LOOK_EVERY = 0.2
EXECUTABLE = 0o755
ROOT = Path(__file__).parents[3]
HUB_PROGRAM, NODE_PROGRAM = "edge-hub", "edge-node"
DATABASE_PROGRAM, BROKER_PROGRAM = "postgres", "ejabberd"
VOUCHER_FOR = "24h"
MIRRORED = ("docker.io", "ghcr.io")
"""Registries that the lab's own answers for first, each in a folder of its name."""
SPARE_USES = 10
"""Devices more than there are, so that one can be wiped and enrol again."""

BROKER_SCRIPT = """#!/bin/sh
# Runs the broker on its own machine, and waits there while it has no power.
while [ ! -e {namespace} ]; do sleep 0.1; done
exec nsenter --net={namespace} mosquitto "$@"
"""
PODMAN_SCRIPT = """#!/bin/sh
# This machine's own Podman.
exec {command} "$@"
"""
NODE_SCRIPT = """#!/bin/sh
# This machine's own edge-node.
verb=$1
shift
export PYTHONPATH={root}
exec {python} -Pm node.cli "$verb" --state {state} --run {run} "$@"
"""
HUB_SCRIPT = """#!/bin/sh
# This machine's own edge-hub.
export PYTHONPATH={root} EDGE_HUB_STATE={state}
exec {python} -Pm hub.cli "$@"
"""

Say = Callable[[str], None]


class LabFleet:
    """The programs of one lab; ``say`` hears of every step."""

    def __init__(self, substrate: Substrate, say: Say) -> None:
        """Nothing is started yet."""
        self.substrate = substrate
        self.faults = Faults(substrate)
        self.lab: LabLayout = substrate.lab
        self._say = say

    @property
    def context(self) -> str:
        """Return the name of the lab's context in edgectl's home."""
        return self.lab.name

    @property
    def hub_url(self) -> str:
        """Return where the lab's hub answers."""
        return f"https://{self.lab.host_of(HUB)}:{HUB_PORT}"

    def up(self, *, has_dashboard: bool = True) -> None:
        """Bring everything up that is not; raise `LabError` when it cannot be."""
        self._say(f"machines: {', '.join(each.name for each in self.lab.machines)}")
        self._check_servers()
        self.substrate.up()
        self._write_scripts()
        for each in self.lab.all_of(DATABASE):
            self.start(each.name)
        if not (self.lab.hub.state / "hub.toml").exists():
            self._found()
        self.start(HUB)
        self._adopt()
        self._start_others()
        if has_dashboard:
            lab_dashboard.start(self.lab)
        for node in self.lab.nodes:
            self.start(node.name)
        self._say("waiting for the devices to enrol")
        self.wait_ready()
        if has_dashboard:
            lab_dashboard.wait(self.lab)

    def down(self) -> None:
        """End and remove everything, and give back the context that was current."""
        lab_dashboard.stop(self.lab)
        self.substrate.down()
        if self.context in contexts.load().contexts:
            contexts.remove(self.context)

    def start(self, name: str) -> None:
        """Start a machine's own program if it has power and none runs."""
        program = self.program_of(name)
        if not program or self.substrate.pid_of(name, program) is not None:
            return
        words, environment = self.program(name)
        if program == NODE_PROGRAM:
            self._hand_join_file(self.lab.machine(name))
        self._say(f"{name}: {program} run")
        self.substrate.start(name, program, words, environment)
        if name == DATABASE:
            self._wait(name, postgresql.PORT)

    def program(self, name: str) -> tuple[tuple[str, ...], dict[str, str]]:
        """Return the command line of a machine's own program, and its environment."""
        machine = self.lab.machine(name)
        if name == DATABASE:
            return postgresql.command(machine.state, machine.address), {}
        if self.program_of(name) == BROKER_PROGRAM:
            return self._cluster_member(machine)
        is_hub = name.startswith(HUB)
        words = self._hub_words(machine) if is_hub else self._node_words(machine)
        return words, self._environment(machine)

    def program_of(self, name: str) -> str:
        """Return what runs on a machine; a single broker is the hub's child."""
        self.lab.machine(name)
        broker = BROKER_PROGRAM if self._has_cluster else ""
        servers = {HUB: HUB_PROGRAM, BROKER: broker, DATABASE: DATABASE_PROGRAM}
        return servers.get(name.rstrip("0123456789"), NODE_PROGRAM)

    def freeze(self, name: str) -> None:
        """Stop a machine's own program where it is."""
        self.faults.freeze(name, self.program_of(name))

    def thaw(self, name: str) -> None:
        """Let a machine's own program go on."""
        self.faults.thaw(name, self.program_of(name))

    def heal(self, name: str | None) -> None:
        """End every fault of a machine, or of all of them; lost power stays lost."""
        if name is None:
            self.faults.heal_all(self._programs())
        else:
            self.faults.heal(name, self.program_of(name))

    def troubles(self) -> dict[str, tuple[str, ...]]:
        """Return the faults of each machine in words."""
        return self.faults.shown(self._programs())

    def _programs(self) -> dict[str, str]:
        names = (machine.name for machine in self.lab.machines)
        return {name: self.program_of(name) for name in names}

    def boot(self, name: str) -> None:
        """Give a machine its power back and start its program, as its init would."""
        self.substrate.boot(name)
        self._write_scripts()
        self.start(name)

    def command(self, name: str, words: Sequence[str]) -> tuple[str, ...]:
        """Return the command line that runs ``words`` on a machine."""
        machine = self.lab.machine(name)
        path = f"{machine.etc / 'bin'}:{os.environ.get('PATH', programs.PATH)}"
        return (*self.substrate.enter(name), "env", f"PATH={path}", *words)

    def status(self) -> dict[str, object]:
        """Return what `edgectl lab status -o json` prints."""
        return {
            "name": self.lab.name,
            "context": self.context,
            "hub": self.hub_url,
            "registry": self.lab.registry,
            "dashboard": lab_dashboard.link(self.lab),
            "nodes": [
                {
                    "name": node.name,
                    "site": node.site,
                    "address": node.address,
                    "netns": node.namespace,
                    "podman": str(node.socket),
                }
                for node in self.lab.nodes
            ],
        }

    def wait_ready(self) -> None:
        """Wait until every device with power is a member and reports."""
        end = time.monotonic() + READY_WITHIN
        wanted = {node.name for node in self.lab.nodes}
        while time.monotonic() < end:
            rows = json.loads(self._edgectl("get", "nodes", "-o", "json") or "[]")
            if wanted <= {row["name"] for row in rows if row["state"] == "ready"}:
                return
            time.sleep(LOOK_EVERY)
        logs = self.substrate.log_of(self.lab.nodes[0].name, NODE_PROGRAM).parent
        raise LabError(f"cannot bring up lab {self.lab.name}: see the logs in {logs}")

    def _found(self) -> None:
        """Make the fleet's keys and its hub; join files come after adoption."""
        if self.context in contexts.load().contexts:
            contexts.remove(self.context)
        self._say("edgectl fleet init, edge-hub init")
        self._edgectl("fleet", "init", self.context, "--no-passphrase", bare=True)
        contexts.use(self.context)
        context = contexts.get(self.context)[1]
        changed = {"insecure_registries": (self.lab.registry,)}
        contexts.change(self.context, msgspec.structs.replace(context, **changed))
        shared = [
            f"--database={postgresql.url(each.state, each.address)}"
            for each in self.lab.all_of(DATABASE)
        ]
        self._hub(
            *("init", "--state", str(self.lab.hub.state), "--root", context.anchor),
            *("--url", self.hub_url, "--listen", self.lab.hub.address),
            *("--broker", f"mqtts://{self.lab.host_of(BROKER)}:{BROKER_PORT}"),
            *(() if self._has_cluster else ("--mosquitto", str(self._broker_script))),
            *shared,
        )

    @property
    def _has_cluster(self) -> bool:
        return len(self.lab.all_of(BROKER)) > 1

    @property
    def _rules(self) -> Path:
        """Return what the hub wrote for the machines of a cluster."""
        return self.lab.folder / "cluster"

    def _check_servers(self) -> None:
        """Name a program that is missing before anything is made."""
        if DATABASE in self.lab.servers:
            postgresql.program(DATABASE_PROGRAM)
        if self._has_cluster:
            from edge.lab.engines import ejabberd

            ejabberd.check()

    def _start_others(self) -> None:
        """Set up further hubs and the cluster as an operator would, and start them."""
        first = ("--state", str(self.lab.hub.state))
        brokers = self.lab.all_of(BROKER) if self._has_cluster else ()
        if brokers and not self._rules.exists():
            self._hub("broker", str(self._rules), "--for", BROKER_PROGRAM, *first)
        for each in brokers:
            self.start(each.name)
        for each in self.lab.all_of(HUB)[1:]:
            if not (each.state / "hub.key").exists():
                backup, own = str(each.run / "hub.backup"), str(each.state)
                self._hub("backup", backup, *first)
                self._hub("restore", backup, "--state", own, "--listen", each.address)
            self.start(each.name)
            self._wait(each.name, HUB_PORT)
        for each in brokers:
            self._wait(each.name, BROKER_PORT)

    def _cluster_member(self, own: Machine) -> tuple[tuple[str, ...], dict[str, str]]:
        from edge.lab.engines import ejabberd

        peers = tuple(each.address for each in self.lab.all_of(BROKER))
        member = ejabberd.ClusterMember(
            folder=own.state, address=own.address, peers=peers
        )
        found = ejabberd.prepare(self._rules, member)
        return found.argv, dict(found.environment)

    def _adopt(self) -> None:
        if contexts.get(self.context)[1].hub:
            return
        self._wait(HUB, HUB_PORT)
        self._say("edgectl hub adopt")
        from hub.keys import identity  # late, as it costs a command that needs it not

        proof = identity.fingerprint(identity.load(self.lab.hub.state))
        self._edgectl("hub", "adopt", self.hub_url, "--fingerprint", proof)
        for name in MIRRORED:
            self._edgectl("registry", "mirror", name, f"{self.lab.registry}/{name}")
        for site in sorted({node.site for node in self.lab.nodes}):
            count = sum(node.site == site for node in self.lab.nodes)
            words = ("token", "create", "--site", site, "--expires", VOUCHER_FOR)
            uses = str(count + SPARE_USES)
            token = self._edgectl(*words, "--uses", uses)
            files.write(self._token(site), token.encode())

    def _wait(self, name: str, port: int) -> None:
        """Return when a server listens; raise `LabError` when it does not."""
        end, program = time.monotonic() + LISTENS_WITHIN, self.program_of(name)
        address = self.lab.machine(name).address
        while self.substrate.pid_of(name, program) and time.monotonic() < end:
            try:
                socket.create_connection((address, port), 1).close()
            except OSError:
                time.sleep(LOOK_EVERY)
            else:
                return
        log = self.substrate.log_of(name, program)
        raise LabError(f"cannot start the {name} of lab {self.lab.name}: see {log}")

    def _hub_words(self, machine: Machine) -> tuple[str, ...]:
        state = str(machine.state)
        return (sys.executable, "-Pm", "hub.cli", "run", "--state", state)

    def _node_words(self, machine: Machine) -> tuple[str, ...]:
        return (
            *(sys.executable, "-Pm", "node.cli", "run", "--name", machine.name),
            *("--state", str(machine.state), "--run", str(_run_of(machine))),
            *("--podman", f"unix://{machine.socket}"),
            *("--join", str(_join_file(machine))),
        )

    def _token(self, site: str) -> Path:
        """Return the operator's own copy of what devices of a site join by."""
        return self.lab.folder / f"join-{site}.toml"

    def _hand_join_file(self, machine: Machine) -> None:
        """Give a new device a join file of its own: it will remove it."""
        token = self._token(machine.site)
        if token.exists() and not (machine.state / CERTIFICATE).exists():
            files.write(_join_file(machine), token.read_bytes())

    @property
    def _broker_script(self) -> Path:
        return self.lab.folder / "mosquitto"

    def _write_scripts(self) -> None:
        broker = BROKER_SCRIPT.format(namespace=self.lab.broker.namespace_path)
        files.write(self._broker_script, broker.encode(), mode=EXECUTABLE)
        root, python = shlex.quote(str(ROOT)), shlex.quote(sys.executable)
        for hub in self.lab.all_of(HUB):
            script = HUB_SCRIPT.format(root=root, python=python, state=hub.state)
            self._write(hub, HUB_PROGRAM, script)
        for node in self.lab.nodes:
            command = " ".join(podman.command(node))
            script = PODMAN_SCRIPT.format(command=command)
            self._write(node, "podman", script)
            script = NODE_SCRIPT.format(
                root=root, python=python, state=node.state, run=_run_of(node)
            )
            self._write(node, NODE_PROGRAM, script)

    def _write(self, node: Machine, name: str, script: str) -> None:
        path = node.etc / "bin" / name
        files.write(path, script.encode(), mode=EXECUTABLE)

    def _environment(self, machine: Machine) -> dict[str, str]:
        return {
            "HOME": str(machine.folder),
            "PATH": programs.PATH,
            "PYTHONPATH": str(ROOT),
            "PYTHONUNBUFFERED": "1",
            # Sites meet at the hub that leads, and not at any address of the name.
            **({"EDGE_HUB_RELAY": machine.address} if self.lab.servers else {}),
            "EDGE_NODE_HOOKS": str(podman.hooks(machine)),
        }

    def _edgectl(self, *words: str, bare: bool = False) -> str:
        """Return what edgectl prints: run here, where its modules are already."""
        chosen = () if bare else ("--context", self.context)
        said, problem = io.StringIO(), io.StringIO()
        try:
            with redirect_stdout(said), redirect_stderr(problem):
                main.main([*chosen, *words])
        except SystemExit as ended:
            if ended.code == Exit.INTERRUPTED:
                raise KeyboardInterrupt from None
            if ended.code:
                raise self._failed("edgectl", words, problem.getvalue()) from None
        return said.getvalue()

    def _hub(self, *words: str) -> None:
        argv = (sys.executable, "-Pm", "hub.cli", *words)
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        if done.returncode:
            raise self._failed(HUB_PROGRAM, words, done.stderr)

    def _failed(self, program: str, words: Sequence[str], said: str) -> LabError:
        shown = " ".join((program, *words[:2]))
        problem = said.strip() or "it said nothing"
        return LabError(f"cannot bring up lab {self.lab.name}: {shown}: {problem}")


def _run_of(machine: Machine) -> Path:
    """Return edge-node's run folder: in the machine's memory, gone with the power."""
    return machine.run / "node"


def _join_file(machine: Machine) -> Path:
    return machine.etc / "join.toml"


def check_context(lab: LabLayout) -> None:
    """Refuse to take the name of a context that is a real fleet's."""
    context = contexts.load().contexts.get(lab.name)
    if (
        context
        and context.hub
        and str(lab.subnet).rpartition(".")[0] not in context.hub
        and urlsplit(context.hub).hostname != lab.host_of(HUB)
    ):
        problem = f"cannot bring up lab {lab.name}: a context of that name is yours"
        raise ConfigError(f"{problem}; use --name")
