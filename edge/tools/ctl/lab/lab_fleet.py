"""Runs a test fleet on the lab's machines: a hub, its MQTT broker and the devices.

The programs are the real ones, started as their systemd units would start them. Only the broker
differs: the hub still starts Mosquitto, but on a separate lab machine, so that hub and broker can
fail independently.
"""

import io
import json
import os
import shlex
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import get_args
from urllib.parse import urlsplit

import msgspec

from edge import joinfile
from edge.card import proxyfile
from edge.errors import ConfigError, LabError
from edge.tools.ctl import main
from edge.tools.ctl.home import contexts
from edge.tools.ctl.lab import lab_dashboard
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.lab import daemons, layout, podman, programs
from edge.tools.lab.board import cgroups
from edge.tools.lab.controller import LabController
from edge.tools.lab.daemons import HUB_PROGRAM, NODE_PROGRAM
from edge.tools.lab.faults import FaultInjector
from edge.tools.lab.layout import (
    BROKER_MACHINE_NAME,
    DATABASE_MACHINE_NAME,
    HUB_MACHINE_NAME,
    PROXY_MACHINE_NAME,
    LabLayout,
    LabMachine,
)
from edge.tools.lab.servers import postgresql, squid
from edge.tools.lab.servers.squid import ProxyFault
from edge.util import debug_log, files
from node.device import identity, proxy_store
from node.device.device import CERTIFICATE_FILE, KEYS_FILE
from node.encryption import folders
from node.settings import UplinkType
lazy from edge.tools.lab.servers import ejabberd
lazy from hub.keys import identity as hub_identity

HUB_PORT = 8443
BROKER_PORT = 8883
ENROL_TIMEOUT = 90.0
"""Seconds to wait for all devices to enrol. Three devices take about 4 s on two cores."""
SERVER_START_TIMEOUT = 90.0
"""Seconds to wait for a server to listen. A hub takes 1 s, and a broker cluster 10 s."""
POLL_INTERVAL = 0.2
SHUTDOWN_TIMEOUT = 1200.0  # seconds, as in edge-shutdown.service
EXECUTABLE_MODE = 0o755
NODE_UNIT_ENVIRONMENT = {"MALLOC_ARENA_MAX": "1", "PYTHONNODEBUGRANGES": "1"}
"""The variables with which `edge-node.service` reduces the daemon's memory."""
UPLINK_ENV_VAR = "EDGE_NODE_UPLINK"
CONTAINERS_ENV_VAR = "EDGE_NODE_CONTAINERS"
DATABASE_PROGRAM = "postgres"
BROKER_PROGRAM = "ejabberd"
JOIN_TOKEN_LIFETIME = "24h"  # noqa: S105 - not a secret
MIRRORED_REGISTRIES = ("docker.io", "ghcr.io")
"""Public registries for which the lab's own registry is configured as a mirror."""
EXTRA_JOIN_TOKEN_USES = 10
"""Extra uses of a join token, so that a device can be wiped and enrol again."""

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
export PYTHONPATH={root} EDGE_NODE_PROXY_FILE={proxy_file}
[ ! -e {state}/format ] || export EDGE_NODE_CONTAINERS={containers}
exec {command} "$verb" --state {state} --run {run} "$@"
"""
HUB_SCRIPT = """#!/bin/sh
# This machine's own edge-hub.
export PYTHONPATH={root} EDGE_HUB_STATE={state}
exec {command} "$@"
"""

type ProgressLogger = Callable[[str], None]


class LabFleet:
    """Starts, stops and inspects the programs of one lab."""

    def __init__(self, substrate: LabController, log: ProgressLogger) -> None:
        """Store the lab's controller, and a callback that prints progress messages."""
        self.substrate = substrate
        self.faults = FaultInjector(substrate)
        self._log = log

    @property
    def lab(self) -> LabLayout:
        return self.substrate.lab

    @property
    def context_name(self) -> str:
        """Return the name of the lab's context in edgectl's home."""
        return self.lab.name

    @property
    def hub_url(self) -> str:
        """Return the URL of the lab's hub."""
        return f"https://{self.lab.hub_or_broker_host(HUB_MACHINE_NAME)}:{HUB_PORT}"

    @property
    def proxy_url(self) -> str | None:
        """Return the URL of the lab's HTTP proxy with its login, or None if it has no proxy."""
        if self.lab.proxied_site is None:
            return None
        return proxyfile.render_url(squid.device_setting(self.lab))

    def up(self, *, has_dashboard: bool = True, should_approve: bool = True) -> None:
        """Start everything that is not running; raise `LabError` on failure.

        ``should_approve`` concerns only the devices that enrol now.
        """
        self._log(f"machines: {', '.join(each.name for each in self.lab.machines)}")
        self._check_servers()
        uplink = _requested_uplink()
        self.substrate.up()
        if uplink:
            files.write(self._uplink_file, uplink.encode())
            self._log(f"uplink: {uplink}, for each daemon that starts from now on")
        self._write_scripts(*self.lab.machines)
        for each in self.lab.machines_of_kind(DATABASE_MACHINE_NAME):
            self.start(each.name)
        if not (self.lab.hub.state / "hub.toml").exists():
            self._init_fleet()
        self.start(HUB_MACHINE_NAME)
        self._wait(HUB_MACHINE_NAME, HUB_PORT)
        self._adopt()
        self._start_others()
        for each in self.lab.machines_of_kind(PROXY_MACHINE_NAME):
            self.start(each.name)
        if has_dashboard:
            lab_dashboard.start(self.lab)
        new = [node.name for node in self.lab.nodes if not _is_enrolled(node)]
        for node in self.lab.nodes:
            self.start(node.name)
        self._log("waiting for the devices to enrol")
        self.wait_ready()
        if new and should_approve:
            self.approve(*new)
        if has_dashboard:
            lab_dashboard.wait_for_login_link(self.lab)

    def down(self) -> None:
        """Stop and remove the whole lab, and switch back to the previous edgectl context."""
        lab_dashboard.stop(self.lab)
        self.substrate.down()
        if self.context_name in contexts.load().contexts:
            contexts.remove(self.context_name)

    def start(self, name: str) -> None:
        """Start a lab machine's daemon if the machine is on and the daemon is not running."""
        program = self.machine_daemon_name(name)
        if not program or self.substrate.pid_of(name, program) is not None:
            return
        if program == NODE_PROGRAM:
            self._copy_join_file(self.lab.machine(name))
            self._write_proxy_file(self.lab.machine(name))
            _prepare_disk(self.lab.machine(name))
        argv, environment = self.daemon_command_and_env(name)
        self._log(f"{name}: {program} run")
        self.substrate.start(name, program, argv, environment)
        if name == DATABASE_MACHINE_NAME:
            self._wait(name, postgresql.PORT)
        if name == PROXY_MACHINE_NAME:
            self._wait(name, squid.PORT)

    def restart(self, name: str) -> None:
        """Restart a machine's daemon as `systemctl restart` does."""
        program = self.machine_daemon_name(name)
        if not program:
            raise LabError(f"cannot restart {name}: it has no daemon; use `lab kill`, `lab boot`")
        if program == NODE_PROGRAM:
            self.substrate.stop_for_restart(name, program)
        else:
            self.substrate.stop_process(name, program)
        self.start(name)
        if program == HUB_PROGRAM:
            self._wait(name, HUB_PORT)

    def daemon_command_and_env(self, name: str) -> tuple[tuple[str, ...], dict[str, str]]:
        """Return the command line and environment of a machine's daemon."""
        machine = self.lab.machine(name)
        if name == DATABASE_MACHINE_NAME:
            return postgresql.server_command(machine.state, machine.address), {}
        if name == PROXY_MACHINE_NAME:
            return squid.prepare_server(self.lab), {}
        if self.machine_daemon_name(name) == BROKER_PROGRAM:
            return self._cluster_member(machine)
        hub_argv = (*daemons.command(HUB_PROGRAM), "run", "--state", str(machine.state))
        argv = hub_argv if name.startswith(HUB_MACHINE_NAME) else self._node_argv(machine)
        return argv, self._environment(machine)

    def machine_daemon_name(self, name: str) -> str:
        """Return the name of the daemon that a lab machine runs, such as ``edge-node``.

        It is "" for a client, and for a single broker, because the hub starts that broker.
        """
        if self.lab.machine(name) in self.lab.clients:
            return ""
        broker = BROKER_PROGRAM if self._has_cluster else ""
        servers = {
            HUB_MACHINE_NAME: HUB_PROGRAM,
            BROKER_MACHINE_NAME: broker,
            DATABASE_MACHINE_NAME: DATABASE_PROGRAM,
            PROXY_MACHINE_NAME: squid.PROGRAM,
        }
        return servers.get(name.rstrip("0123456789"), NODE_PROGRAM)

    def freeze(self, name: str) -> None:
        """Freeze a machine's daemon (SIGSTOP)."""
        self.faults.freeze(name, self.machine_daemon_name(name))

    def thaw(self, name: str) -> None:
        """Resume a machine's daemon (SIGCONT)."""
        self.faults.thaw(name, self.machine_daemon_name(name))

    def heal(self, name: str | None) -> None:
        """Clear the faults of a machine, or of all; power is not restored."""
        if name is None:
            self.faults.heal_all(self._programs())
        else:
            self.faults.heal(name, self.machine_daemon_name(name))
        if name in {None, PROXY_MACHINE_NAME} and squid.load_fault(self.lab):
            self.set_proxy_fault(None)

    def set_proxy_fault(self, fault: ProxyFault | None) -> None:
        """Set or clear the lab proxy's fault. Squid restarts, which closes its tunnels."""
        if self.lab.proxied_site is None:
            advice = "create one with `edgectl lab up --proxy SITE`"
            raise LabError(f"cannot break the proxy: lab {self.lab.name} has none; {advice}")
        squid.save_fault(self.lab, fault)
        if self.substrate.pid_of(PROXY_MACHINE_NAME, squid.PROGRAM):
            self.restart(PROXY_MACHINE_NAME)

    def active_faults(self) -> dict[str, tuple[str, ...]]:
        """Return descriptions of each machine's active faults."""
        return self.faults.describe_active_faults(self._programs())

    def _programs(self) -> dict[str, str]:
        return {each.name: self.machine_daemon_name(each.name) for each in self.lab.machines}

    def boot(self, name: str) -> None:
        """Power a machine on and start its daemon, as init would."""
        self._write_scripts(self.substrate.boot(name))
        self.start(name)

    def shut_down(self, name: str) -> None:
        """Do on a device what systemd does in a shutdown, and then cut its power."""
        machine = self.lab.machine(name)
        if machine not in self.lab.nodes:
            raise LabError(f"cannot shut down {name}: it is not a device; use `lab kill`")
        stop_containers = (*self.substrate.podman(name), "stop", "--all")
        if self.substrate.pid_of(name, NODE_PROGRAM) is not None:
            script = str(machine.podman_config_dir / "bin" / NODE_PROGRAM)
            programs.run_command(script, "shutdown", within=SHUTDOWN_TIMEOUT)
        programs.run_command(*stop_containers, within=SHUTDOWN_TIMEOUT)
        self.substrate.kill(name)

    def add(
        self,
        site: str | None,
        *,
        is_client: bool,
        should_approve: bool = True,
        join: Path | None = None,
    ) -> LabMachine:
        """Add a client, or add a device and wait until it has enrolled.

        ``join`` is a join file to use instead of the lab's own.
        """
        token = self._read_join_file(join) if join else ""
        if token:
            site = joinfile.voucher(joinfile.parse(token)).site
        planned, name = layout.add_machine(self.lab, site, is_client=is_client)
        site = planned.machine(name).site
        if not (is_client or token):  # first, so that nothing changes if the hub is away
            self._create_site_token(site, devices=1)
        name = self.substrate.add(site, is_client=is_client)
        self._write_scripts(self.substrate.boot(name))
        if token:
            files.write(_join_file(self.lab.machine(name)), token.encode())
        self.start(name)
        if not is_client:
            self.wait_ready(name)
            if should_approve:
                self.approve(name)
        return self.lab.machine(name)

    def approve(self, *names: str) -> None:
        """Approve devices that have just enrolled, so that they can receive secrets and data."""
        self._log(f"edgectl node approve {' '.join(names)}")
        self._edgectl("node", "approve", *names)

    def wipe(self, name: str, join: Path | None = None, *, should_approve: bool = True) -> str:
        """Erase a lab device's disk, enrol it again under the same name, and return its new ID.

        ``join`` is a join file to use. Without it, a token that replaces the device is created.
        A device with a join file is never approved here, because `node replace` does that.
        """
        machine = self.lab.machine(name)
        if not machine.has_podman:
            raise LabError(f"cannot wipe {name}: only devices can be wiped")
        token = self._read_join_file(join, replaces=name) if join else ""
        rows = self._node_rows()  # first, so that nothing changes if the hub is away
        self.substrate.kill(name)
        is_enrolled = any(row["name"] == name for row in rows)
        purpose = ("--replaces", name, "--yes") if is_enrolled else self._site_options(machine.site)
        token = token or self._edgectl("token", "create", *purpose)
        self.substrate.wipe(name)
        files.write(_join_file(machine), token.encode())
        self.boot(name)
        self.faults.heal(name, NODE_PROGRAM)
        self.wait_ready(name, states=("ready", "pending"))
        keys = identity.load(machine.state / KEYS_FILE, is_locked=True)  # only the ID is needed
        if keys is None:
            raise LabError(
                f"cannot enrol {name}: see {self.substrate.log_path(name, NODE_PROGRAM)}"
            )
        if should_approve and join is None:
            self.approve(name)
        return keys.device

    def command(self, name: str, argv: Sequence[str]) -> tuple[str, ...]:
        """Return the command line that runs ``argv`` on a machine."""
        machine = self.lab.machine(name)
        path = f"{machine.podman_config_dir / 'bin'}:{os.environ.get('PATH', programs.SEARCH_PATH)}"
        return (*self.substrate.machine_exec_prefix(name), "env", f"PATH={path}", *argv)

    def status(self) -> dict[str, object]:
        """Return what `edgectl lab status -o json` prints."""
        return {
            "name": self.lab.name,
            "context": self.context_name,
            "hub": self.hub_url,
            "registry": self.lab.registry,
            "profile": self.lab.profile,
            "proxy": self.proxy_url,
            "dashboard": lab_dashboard.current_login_link(self.lab),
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
            "clients": [
                {
                    "name": each.name,
                    "site": each.site,
                    "address": each.address,
                    "netns": each.namespace,
                }
                for each in self.lab.clients
            ],
        }

    def wait_ready(self, *names: str, states: Sequence[str] = ("ready",)) -> None:
        """Wait until these devices, or else all, have enrolled and are reporting."""
        deadline = time.monotonic() + ENROL_TIMEOUT
        expected = set(names) or {node.name for node in self.lab.nodes}
        while time.monotonic() < deadline:
            rows = self._node_rows()
            if expected <= {row["name"] for row in rows if row["state"] in states}:
                return
            time.sleep(POLL_INTERVAL)
        logs = self.substrate.log_path(self.lab.nodes[0].name, NODE_PROGRAM).parent
        raise LabError(f"cannot bring up lab {self.lab.name}: see the logs in {logs}")

    def _node_rows(self) -> list[dict[str, object]]:
        return list(json.loads(self._edgectl("get", "nodes", "-o", "json") or "[]"))

    def _init_fleet(self) -> None:
        """Create the fleet's keys and initialise its hub; join files are created later."""
        if self.context_name in contexts.load().contexts:
            contexts.remove(self.context_name)
        self._log("edgectl fleet init, edge-hub init")
        self._edgectl("fleet", "init", self.context_name, "--no-passphrase", bare=True)
        contexts.use(self.context_name)
        context = contexts.get(self.context_name)[1]
        changed = msgspec.structs.replace(context, insecure_registries=(self.lab.registry,))
        contexts.update(self.context_name, changed)
        shared = [
            f"--database={postgresql.database_url(each.state, each.address)}"
            for each in self.lab.machines_of_kind(DATABASE_MACHINE_NAME)
        ]
        broker_url = f"mqtts://{self.lab.hub_or_broker_host(BROKER_MACHINE_NAME)}:{BROKER_PORT}"
        self._hub(
            *("init", "--state", str(self.lab.hub.state), "--root", context.anchor),
            *("--url", self.hub_url, "--listen", self.lab.hub.address, "--broker", broker_url),
            *(() if self._has_cluster else ("--mosquitto", str(self._broker_script))),
            *shared,
        )

    @property
    def _has_cluster(self) -> bool:
        return len(self.lab.machines_of_kind(BROKER_MACHINE_NAME)) > 1

    @property
    def _rules(self) -> Path:
        """Return the folder with the broker cluster's configuration, which the hub generates."""
        return self.lab.folder / "cluster"

    def _check_servers(self) -> None:
        """Raise if a required program is missing, before anything is created."""
        if DATABASE_MACHINE_NAME in self.lab.servers:
            postgresql.postgres_tool_command(DATABASE_PROGRAM)
        if self.lab.proxied_site:
            squid.check_installed()
        if self._has_cluster:
            ejabberd.check_installed()

    def _start_others(self) -> None:
        """Set up and start the additional hubs and the broker cluster, as an operator would."""
        first = ("--state", str(self.lab.hub.state))
        brokers = self.lab.machines_of_kind(BROKER_MACHINE_NAME) if self._has_cluster else ()
        if brokers and not self._rules.exists():
            self._hub("broker", str(self._rules), "--for", BROKER_PROGRAM, *first)
        for machine in brokers:
            self.start(machine.name)
        for machine in self.lab.machines_of_kind(HUB_MACHINE_NAME)[1:]:
            if not (machine.state / "hub.key").exists():
                backup = str(machine.run / "hub.backup")
                own = str(machine.state)
                self._hub("backup", backup, *first)
                self._hub("restore", backup, "--state", own, "--listen", machine.address)
            self.start(machine.name)
            self._wait(machine.name, HUB_PORT)
        for machine in brokers:
            self._wait(machine.name, BROKER_PORT)

    def _cluster_member(self, own: LabMachine) -> tuple[tuple[str, ...], dict[str, str]]:
        peers = tuple(each.address for each in self.lab.machines_of_kind(BROKER_MACHINE_NAME))
        member = ejabberd.ClusterMember(folder=own.state, address=own.address, peers=peers)
        prepared = ejabberd.prepare_cluster_member(self._rules, member)
        return prepared.argv, dict(prepared.environment)

    def _adopt(self) -> None:
        if contexts.get(self.context_name)[1].hub:
            return
        self._log("edgectl hub adopt")
        proof = hub_identity.server_cert_fingerprint(hub_identity.load(self.lab.hub.state))
        self._edgectl("hub", "adopt", self.hub_url, "--fingerprint", proof)
        for name in MIRRORED_REGISTRIES:
            self._edgectl("registry", "mirror", name, f"{self.lab.registry}/{name}")
        for site in sorted({node.site for node in self.lab.nodes}):
            self._create_site_token(site, devices=sum(node.site == site for node in self.lab.nodes))

    def _create_site_token(self, site: str, *, devices: int) -> None:
        arguments = ("token", "create", *self._site_options(site), "--expires", JOIN_TOKEN_LIFETIME)
        token = self._edgectl(*arguments, "--uses", str(devices + EXTRA_JOIN_TOKEN_USES))
        files.write(self._token(site), token.encode())

    def _site_options(self, site: str) -> tuple[str, ...]:
        """Return the options of `token create` for a new device at a site."""
        return ("--site", site, *(("--encrypt",) if self.lab.is_encrypted else ()))

    def _read_join_file(self, path: Path, replaces: str = "") -> str:
        """Return the text of a join file, after checking that the lab can use it."""
        text = (files.read(path, at_most=joinfile.JOIN_MAX) or b"").decode(errors="replace")
        join = joinfile.parse(text)
        if (replaced := joinfile.voucher(join).replaces) and not replaces:
            advice = f"run `edgectl lab wipe {replaced} --join {path}`"
            raise LabError(f"cannot add a device: {path} replaces {replaced}; {advice}")
        if replaced != replaces:
            problem = f"cannot wipe {replaces}: {path} is no join file for its replacement"
            advice = f"write one with `edgectl node replace {replaces} --file FILE`"
            raise LabError(f"{problem}; {advice}")
        if joinfile.is_encrypted(join) and not self.lab.profile:
            problem = "cannot encrypt a device that shares this machine's disk"
            raise LabError(f"{problem}; create the lab with `edgectl lab up --profile disk`")
        return text

    def _wait(self, name: str, port: int) -> None:
        """Wait until a server listens; raise `LabError` if it does not."""
        end = time.monotonic() + SERVER_START_TIMEOUT
        program = self.machine_daemon_name(name)
        address = self.lab.machine(name).address
        while self.substrate.pid_of(name, program) and time.monotonic() < end:
            try:
                socket.create_connection((address, port), 1).close()
            except OSError:
                time.sleep(POLL_INTERVAL)
            else:
                return
        log = self.substrate.log_path(name, program)
        raise LabError(f"cannot start the {name} of lab {self.lab.name}: see {log}")

    def _node_argv(self, machine: LabMachine) -> tuple[str, ...]:
        return (
            *cgroups.exec_prefix(machine, "daemon"),
            *(*daemons.command(NODE_PROGRAM), "run", "--name", machine.name),
            *("--state", str(machine.state), "--run", str(_run_folder(machine))),
            *("--podman", f"unix://{machine.socket}"),
            *("--join", str(_join_file(machine))),
        )

    def _token(self, site: str) -> Path:
        """Return the path of the operator's copy of a site's join file."""
        return self.lab.folder / f"join-{site}.toml"

    def _copy_join_file(self, machine: LabMachine) -> None:
        """Copy the site's join file to a device that has none and has not enrolled yet."""
        token = self._token(machine.site)
        if token.exists() and not _is_enrolled(machine) and not _join_file(machine).exists():
            files.write(_join_file(machine), token.read_bytes())

    def _write_proxy_file(self, machine: LabMachine) -> None:
        """Write the proxy setting of a device behind the lab's proxy, unless it is enrolled."""
        if not _is_enrolled(machine) and machine.site == self.lab.proxied_site:
            proxy_store.save(_proxy_file(machine), squid.device_setting(self.lab))

    @property
    def _broker_script(self) -> Path:
        return self.lab.folder / "mosquitto"

    def _write_scripts(self, *machines: LabMachine) -> None:
        broker = BROKER_SCRIPT.format(namespace=self.lab.broker.namespace_path)
        files.write(self._broker_script, broker.encode(), mode=EXECUTABLE_MODE)
        for hub in set(machines) & set(self.lab.machines_of_kind(HUB_MACHINE_NAME)):
            script = HUB_SCRIPT.format(**_script_fields(HUB_PROGRAM), state=hub.state)
            self._write(hub, HUB_PROGRAM, script)
        for node in set(machines) & set(self.lab.nodes):
            command = " ".join(podman.podman_command(node))
            self._write(node, "podman", PODMAN_SCRIPT.format(command=command))
            script = NODE_SCRIPT.format(
                **_script_fields(NODE_PROGRAM),
                state=node.state,
                run=_run_folder(node),
                proxy_file=_proxy_file(node),
                containers=node.podman_storage_dir,
            )
            self._write(node, NODE_PROGRAM, script)

    def _write(self, node: LabMachine, name: str, script: str) -> None:
        """Write a script unless it is up to date, because the disk may be read-only or hung."""
        path = node.podman_config_dir / "bin" / name
        if not path.exists() or path.read_bytes() != script.encode():
            files.write(path, script.encode(), mode=EXECUTABLE_MODE)

    def _environment(self, machine: LabMachine) -> dict[str, str]:
        modules = daemons.python_path(NODE_PROGRAM if machine in self.lab.nodes else HUB_PROGRAM)
        return {
            "HOME": str(machine.folder),
            "PATH": programs.SEARCH_PATH,
            **({"PYTHONPATH": modules} if modules else {}),
            "PYTHONUNBUFFERED": "1",
            # Sites must meet at the leader, not at any address behind the hubs' name.
            **({"EDGE_HUB_RELAY": machine.address} if self.lab.servers else {}),
            debug_log.LOG_LEVEL_ENV_VAR: os.environ.get(debug_log.LOG_LEVEL_ENV_VAR, ""),
            "EDGE_NODE_HOOKS": str(podman.hooks_dir(machine)),
            **(self._node_environment(machine) if machine in self.lab.nodes else {}),
        }

    @property
    def _uplink_file(self) -> Path:
        return self.lab.folder / "uplink"

    def _node_environment(self, machine: LabMachine) -> dict[str, str]:
        environment = NODE_UNIT_ENVIRONMENT | {"EDGE_NODE_PROXY_FILE": str(_proxy_file(machine))}
        if folders.is_encrypted(machine.state):
            environment[CONTAINERS_ENV_VAR] = str(machine.podman_storage_dir)
        if self._uplink_file.exists():
            environment[UPLINK_ENV_VAR] = self._uplink_file.read_text()
        return environment

    def _edgectl(self, *arguments: str, bare: bool = False) -> str:
        """Run an edgectl command in this process, which is faster; return its stdout."""
        context_args = () if bare else ("--context", self.context_name)
        stdout = io.StringIO()
        stderr = io.StringIO()
        try:
            with redirect_stdout(stdout), redirect_stderr(stderr):
                main.main([*context_args, *arguments])
        except SystemExit as ended:
            if ended.code == ExitCode.INTERRUPTED:
                raise KeyboardInterrupt from None
            if ended.code:
                raise self._failed("edgectl", arguments, stderr.getvalue()) from None
        return stdout.getvalue()

    def _hub(self, *arguments: str) -> None:
        argv = (*daemons.command(HUB_PROGRAM), *arguments)
        environment = dict(os.environ)
        if not daemons.python_path(HUB_PROGRAM):
            environment.pop("PYTHONPATH", None)  # it would replace the program's own modules
        done = subprocess.run(argv, capture_output=True, text=True, check=False, env=environment)
        if done.returncode:
            raise self._failed(HUB_PROGRAM, arguments, done.stderr)

    def _failed(self, program: str, arguments: Sequence[str], stderr: str) -> LabError:
        command = " ".join((program, *arguments[:2]))
        problem = stderr.strip() or "no error output"
        return LabError(f"cannot set up lab {self.lab.name}: {command}: {problem}")


def _script_fields(program: str) -> dict[str, str]:
    root = shlex.quote(daemons.python_path(program))
    return {"root": root, "command": shlex.join(daemons.command(program))}


def _requested_uplink() -> str:
    uplink = os.environ.get(UPLINK_ENV_VAR, "")
    choices = get_args(UplinkType)
    if uplink and uplink not in choices:
        raise ConfigError(f"{UPLINK_ENV_VAR} is {uplink!r}; use one of {', '.join(choices)}")
    return uplink


def _is_enrolled(machine: LabMachine) -> bool:
    return (machine.state / CERTIFICATE_FILE).exists()


def _run_folder(machine: LabMachine) -> Path:
    """Return edge-node's runtime folder, which is in memory and lost when power is cut."""
    return machine.run / "node"


def _join_file(machine: LabMachine) -> Path:
    return machine.podman_config_dir / "join.toml"


def _proxy_file(machine: LabMachine) -> Path:
    return machine.podman_config_dir / proxyfile.FILE_NAME


def _prepare_disk(machine: LabMachine) -> None:
    """Run the step that precedes a new device's daemon. It never touches this machine's disk."""
    path = _join_file(machine)
    if not machine.has_disk_image or _is_enrolled(machine) or not path.exists():
        return
    join = joinfile.parse(path.read_text())
    if joinfile.is_encrypted(join) or folders.is_encrypted(machine.state):
        variable = f"{CONTAINERS_ENV_VAR}={machine.podman_storage_dir}"
        script = str(machine.podman_config_dir / "bin" / NODE_PROGRAM)
        programs.run_command("env", variable, script, "prepare-disk", "--join", str(path))
        podman.create_pull_folder(machine)


def check_context_name_free(lab: LabLayout) -> None:
    """Reject a lab name that is already the context of a real fleet."""
    context = contexts.load().contexts.get(lab.name)
    if not context or not context.hub or str(lab.subnet).rpartition(".")[0] in context.hub:
        return
    if urlsplit(context.hub).hostname != lab.hub_or_broker_host(HUB_MACHINE_NAME):
        problem = f"cannot bring up lab {lab.name}: another context has that name"
        raise ConfigError(f"{problem}; use --name")
