"""Runs the real `edgectl` commands in a simulation, with its clock and without a network."""

import importlib
import io
import os
import re
import shlex
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, chdir, closing, contextmanager, redirect_stderr, redirect_stdout
from http import HTTPStatus
from pathlib import Path
from queue import SimpleQueue
from tempfile import TemporaryDirectory
from unittest.mock import patch

from msgspec.structs import replace

from edge.api.hub import HubStorage
from edge.documents import Deployment, Document
from edge.errors import EdgeError, Unreachable
from edge.manifest.references import Reference
from edge.model import Image
from edge.tools.ctl import health_rows, main
from edge.tools.ctl.actions import stops
from edge.tools.ctl.deploy.fitting import failover_modes
from edge.tools.ctl.deploy.planning import next_revision
from edge.tools.ctl.deploy.revisions import finished_jobs
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.home import credentials, trust_store
from edge.tools.ctl.home.contexts import Context
from edge.tools.ctl.hub.http_client import Headers, HttpReply, HubConnection, parse_address
from edge.tools.ctl.output.exits import exit_code_for
from edge.tools.ctl.registry.indexes import OciStartupConfig
from edge.tools.ctl.registry.resolver import ImageResolver
from edge.tools.sim import fleet
from edge.tools.sim.simulation import Simulation
from hub.api import hub_routes
from hub.api.polling import LONG_POLL_REFRESH_INTERVAL
from tests.sim.combined.hub_api import HUB_URL, SimApi
from tests.sim.combined.script import OldDefault

WAIT_PARAMETER = re.compile(r"[?&]wait=[^&]*")
CHANGE_CHECK_INTERVAL = 0.25
"""Seconds between two checks of whether a long poll may have a new response."""
MIN_SLEEP = 0.001
"""Seconds. Time must pass in every sleep, or a loop would never reach its deadline."""


class Process(threading.Thread):
    """One command. It takes turns with the simulation, so that every run of a seed is the same."""

    def __init__(
        self, simulation: Simulation, line: str, on_exit: Callable[[Process], None]
    ) -> None:
        super().__init__(daemon=True)
        self.line = line
        self.began_at = simulation.kernel.now
        self.exit_code: int | None = None
        self.documents: list[Document] = []
        """The documents that the hub has accepted from this command."""
        self.output = ""
        self.error = ""
        self._simulation = simulation
        self._on_exit = on_exit
        self._crash: Exception | None = None
        self._may_continue: SimpleQueue[bool] = SimpleQueue()
        self._has_ended: SimpleQueue[bool] = SimpleQueue()

    def run(self) -> None:
        try:
            self._await_turn()
            name, *arguments = shlex.split(self.line)
            module, attribute = main.COMMANDS[name][0].split(":")
            commands = importlib.import_module(f"{main.COMMANDS_PACKAGE}.{module}")
            result = getattr(commands, attribute).main(arguments, name, standalone_mode=False)
            self.exit_code = result or 0
        except EdgeError as error:
            self._simulation.log("output", "ctl", f"edgectl: {error}")
            self.error = str(error)
            self.exit_code = exit_code_for(error)
        except SystemExit:
            pass
        except Exception as error:  # noqa: BLE001 - raised again in the simulation's thread
            self._crash = error
        self._has_ended.put(item=True)

    def resume(self) -> None:
        """Run the command until it sleeps or exits."""
        output = io.StringIO()
        with redirect_stdout(output), redirect_stderr(output):
            self._may_continue.put(item=True)
            has_ended = self._has_ended.get()
        self.output += output.getvalue()
        for line in output.getvalue().splitlines():
            self._simulation.log("output", "ctl", line)
        if self._crash:
            raise self._crash
        if has_ended:
            self._simulation.log("exit", "ctl", f"{self.line}: {self.exit_code}")
            self._on_exit(self)

    def kill(self) -> None:
        self._may_continue.put(item=False)
        self.join()

    def sleep(self, seconds: float, is_woken: Callable[[], bool] = lambda: False) -> None:
        """Let the simulation run. Only the command's own thread may call this."""
        kernel = self._simulation.kernel
        ends_at = kernel.now + max(seconds, MIN_SLEEP)

        def check() -> None:
            if kernel.now >= ends_at or is_woken():
                self.resume()
            else:
                kernel.at(min(ends_at, kernel.now + CHANGE_CHECK_INTERVAL), check)

        kernel.at(min(ends_at, kernel.now + CHANGE_CHECK_INTERVAL), check)
        self._has_ended.put(item=False)
        self._await_turn()

    def _await_turn(self) -> None:
        if not self._may_continue.get():
            raise SystemExit


def current_process() -> Process:
    thread = threading.current_thread()
    assert isinstance(thread, Process)
    return thread


class _SimConnection(HubConnection):
    def __init__(self, simulation: Simulation, api: SimApi) -> None:
        super().__init__(parse_address(HUB_URL), None)
        self._hub = simulation.hub
        self._api = api

    def open(self) -> None:
        pass

    def prefetch(self, *_: object, **__: object) -> None:
        pass

    def _request(
        self, method: str, path: str, body: bytes | None, headers: Headers, wait: float
    ) -> HttpReply:
        thread = threading.current_thread()
        if "/calls" in path or not (
            isinstance(thread, Process) or thread is threading.main_thread()
        ):
            raise Unreachable("simulated devices take no remote calls")
        kernel = self._hub.kernel
        ends_at = kernel.now + wait
        while True:
            reply = self._api.request(method, WAIT_PARAMETER.sub("", path), body or b"", headers)
            if reply.status != HTTPStatus.NOT_MODIFIED or kernel.now > ends_at or not wait:
                return reply
            self._await_change(min(ends_at - kernel.now, LONG_POLL_REFRESH_INTERVAL))

    def _await_change(self, seconds: float) -> None:
        changes = self._hub.changes
        current_process().sleep(seconds, lambda: self._hub.changes != changes)


class _SimRegistry:
    """Has every image."""

    def prefetch_manifest(self, _: Reference) -> None:
        pass

    def resolve_reference(self, reference: Reference, _: object) -> Image:
        image = fleet.fake_image(f"{reference.name}:{reference.tag}")
        # An image ID that equals the manifest's digest would count as unknown.
        manifest = fleet.fake_image(image.pinned).digest
        platforms = tuple(replace(each, manifest=manifest) for each in image.platforms)
        return replace(image, platforms=platforms)

    def declared_volume_paths(self, *_: str) -> tuple[str, ...]:
        return ()

    def exposed_ports(self, *_: str) -> tuple[str, ...]:
        return ()

    def startup_config(self, _: Reference) -> OciStartupConfig:
        return OciStartupConfig()

    def startup_config_by_id(self, *_: str) -> OciStartupConfig:
        return OciStartupConfig()

    def layer_sizes_by_digest(self, *_: str) -> dict[str, int]:
        return {}

    def close(self) -> None:
        pass


@contextmanager
def workstation(simulation: Simulation, on_accepted: Callable[[Document], None]) -> Iterator[None]:
    """Make this process the operator's machine, with an empty working directory."""
    context = Context(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), hub=HUB_URL)
    key = credentials.Credential(
        name="operator", seeds=fleet.private_seeds("operator"), context=context, trust=1
    )
    variable = credentials.OPERATOR_KEY_VARIABLE
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        api = stack.enter_context(closing(SimApi(simulation.hub, on_accepted)))
        settings = {"EDGE_HOME": str(folder / "home"), variable: credentials.encode(key, variable)}
        stack.enter_context(chdir(folder))
        stack.enter_context(patch.dict(os.environ, settings))
        for owner, name, replacement in (
            (time, "time", lambda: simulation.hub.now),
            (time, "monotonic", lambda: simulation.kernel.now),
            (time, "sleep", lambda seconds: current_process().sleep(seconds)),
            (os, "fsync", lambda _: None),
            (sys, "stdin", io.StringIO()),
            (socket, "getaddrinfo", _refuse_network),
            (health_rows, "_broker_problem", lambda _: ""),
            (hub_routes, "read_storage_status", lambda *_: HubStorage()),  # the hub has no disk
            (Fleet, "_new_connection", lambda *_: _SimConnection(simulation, api)),
            (ImageResolver, "open_lookup", lambda *_: closing(_SimRegistry())),
        ):
            stack.enter_context(patch.object(owner, name, replacement))
        store = trust_store.load(key.folder, context.fleet, context.anchor)
        store.verify_and_store_document(fleet.signed_trust_document(), simulation.hub.now)
        store.save()
        yield


@contextmanager
def old_defaults(*names: OldDefault) -> Iterator[None]:
    """Make `edgectl` sign as release 0.6.0 does, whose revisions devices must still run.

    * ``failover``: the default is ``available``, and any written mode is accepted.
    * ``jobs``: every revision repeats the run-once jobs.
    * ``rollout``: without ``[rollout]``, all devices get a revision at once, and none rolls back.
    * ``stops``: `stop` and `start` sign a revision.
    """
    with ExitStack() as stack:
        for default, owner, name, replacement in (
            ("failover", failover_modes, "with_default_modes", lambda request, _: request),
            ("failover", failover_modes, "count_voters", lambda *_: {}),
            ("failover", failover_modes, "find_problem", lambda *_: ""),
            ("jobs", finished_jobs, "with_labels", lambda new, *_: _without_job_labels(new)),
            ("rollout", next_revision, "_skips_default_rollout", lambda *_: True),
            ("stops", stops, "find_outdated", lambda *_: "n1"),
        ):
            if default in names:
                stack.enter_context(patch.object(owner, name, replacement))
        yield


def _without_job_labels(revision: Deployment) -> Deployment:
    return replace(revision, workloads=finished_jobs.without_labels(revision.workloads))


def _refuse_network(*address: object, **_: object) -> None:
    raise AssertionError(f"a simulated command tried to reach {address}")
