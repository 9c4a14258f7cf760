"""Health check probes (liveness and readiness): HTTP, TCP or a command.

The HTTP probe is one HTTP/1.1 GET without redirects; status 200 to 399 passes. Only the
status line is read, so the body's size does not matter. An HTTP library would cost more
memory than all probes together. A probe returns "" on success and an error message on
failure.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import TemporaryError, TrustError
from edge.model import Health, Workload
from edge.mqtt import dial
from edge.mqtt.dial import DialTarget
from edge.services import egress
from edge.services.egress import HTTP_PORT, LOOPBACK, EgressPolicy
from edge.util.text_utils import format_host_for_url
from node.containers import secret_mounts
from node.containers.probe_commands import PODMAN_DELAY_MAX
from node.containers.replica import Container, Replica
from node.containers.runtime import Runtime

MAX_STATUS_LINE_BYTES = 1024  # bytes of a status line; RFC 9112 suggests far more for requests only
RECEIVE_BYTES = 64 * 1024
"""Enough for a usual response. Closing a socket with unread data resets the connection."""
STATUS_CODE_SLICE = slice(9, 12)  # of "HTTP/1.1 200 OK"
type PolicyGetter = Callable[[], EgressPolicy]


class ProbeContext(Struct, frozen=True):
    """What a ``busy`` probe learns about the restart that waits for it."""

    reason: str
    revision: int = 0
    """The waiting revision, or 0 for a reboot."""

    @property
    def variables(self) -> dict[str, str]:
        """Return the environment variables of a command probe. HTTP headers use hyphens instead."""
        revision = {"EDGE_BUSY_REVISION": str(self.revision)} if self.revision else {}
        return {"EDGE_BUSY_REASON": self.reason, **revision}


class Prober:
    """Runs health checks, and caches the address of each container process."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.latencies: dict[str, float] = {}
        """Replica ID → seconds that its last health check took."""
        self._addresses: dict[str, dict[str, str]] = {}
        """Replica ID → IP address of each container process (two during a blue-green rollout)."""

    async def probe(
        self,
        container: Container,
        workload: Workload,
        policy: PolicyGetter = EgressPolicy,
        context: ProbeContext | None = None,
    ) -> str:
        """Return why the health check failed, or "" if it passed or there is none.

        ``policy`` returns the egress policy, which is checked only if the probe names a host.
        """
        health = workload.health
        if health is None:
            return ""
        clock = asyncio.get_running_loop().time
        began = clock()
        # The runtime applies the timeout to the command itself.
        limit = health.timeout + (PODMAN_DELAY_MAX if health.command else 0.0)
        variables = context.variables if context else {}
        try:
            async with asyncio.timeout(limit):
                if health.command:
                    problem = await self._probe_command(container, workload, health, variables)
                else:
                    problem = await self._probe_port(container, workload, health, policy, variables)
            if context is None:
                self.latencies[container.slot] = clock() - began
            return problem
        except TimeoutError:
            return f"no answer within {limit:g} s"
        except (TemporaryError, TrustError) as error:
            return str(error)
        except OSError as error:
            return f"cannot connect to {_target(health)}: {_error_text(error)}"

    async def _probe_port(
        self,
        container: Container,
        workload: Workload,
        health: Health,
        policy: PolicyGetter,
        variables: Mapping[str, str],
    ) -> str:
        address = await self._address(container, workload)
        host, port = egress.probe_endpoint(health)
        if host:
            # The policy lacks the address of a container on Podman's network.
            own = egress.published_ports(workload.ports, address)
            rules = policy()
            rules = replace(rules, published={**rules.published, **own})
            target = DialTarget(host, port, route=rules.permitted_endpoint)
        elif address:
            target = DialTarget(address, port)
        else:
            return "cannot connect: the replica has no address"
        with await _connect(target, health.timeout) as connection:
            if health.http:
                return await _probe_http(health.http, target, connection, variables)
        return ""

    async def _address(self, container: Container, workload: Workload) -> str:
        if workload.network == "host":
            return LOOPBACK
        cached = self._addresses.get(container.slot, {})
        address = cached.get(container.process_key, "")
        if not address:
            address = await self._runtime.address(container.id)
            newest = list(cached.items())[-1:]
            self._addresses[container.slot] = dict([*newest, (container.process_key, address)])
        return address

    async def _probe_command(
        self, container: Container, workload: Workload, health: Health, variables: Mapping[str, str]
    ) -> str:
        # The command may need the same secret variables as the main process.
        command = secret_mounts.wrap_command_with_secret_env(
            workload.secrets.values(), health.command, has_device_shell=container.has_device_shell
        )
        env = [f"{name}={value}" for name, value in variables.items()]
        code = await self._runtime.execute(container.id, command, within=health.timeout, env=env)
        return "" if code == 0 else f"health check {health.command[0]} ended with exit code {code}"


async def ask_if_busy(
    prober: Prober,
    container: Container,
    replica: Replica,
    policy: PolicyGetter,
    context: ProbeContext,
) -> bool | None:
    """Run a replica's ``busy`` probe; return True if it reports busy, or None if it times out.

    ``policy`` returns the rules on which hosts the probe may connect to. ``context`` tells the
    probe which restart is waiting.
    """
    busy = replica.workload.busy
    if busy is None:
        return False
    workload = replace(replica.workload, health=replace(busy.probe, timeout=busy.timeout + 1))
    with suppress(TimeoutError):
        async with asyncio.timeout(busy.timeout):
            return not await prober.probe(container, workload, policy, context)
    return None


async def _connect(target: DialTarget, within: float) -> socket.socket:
    """Connect to the first of the probe target's allowed addresses that accepts.

    The probes use plain sockets, because asyncio's streams take more CPU time.
    """
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
    failure = OSError()
    for family, address in await dial.resolve_broker_addresses(target, within):
        try:
            with ExitStack() as on_error:
                connection = on_error.enter_context(socket.socket(family, kind))
                # A local handshake ends just after this call, so the next one need not wait.
                if connection.connect_ex(address):
                    await asyncio.get_running_loop().sock_connect(connection, address)
                on_error.pop_all()
                return connection
        except OSError as error:
            failure = error
    raise failure


async def _probe_http(
    url: str, target: DialTarget, connection: socket.socket, variables: Mapping[str, str]
) -> str:
    parts = urlsplit(url)
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    host = format_host_for_url(target.host)
    request = f"GET {path} HTTP/1.1\r\nHost: {host}:{target.port}\r\n"
    for name, value in variables.items():
        request += f"{name.replace('_', '-').title()}: {value}\r\n"
    request += "User-Agent: tutti\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    await asyncio.get_running_loop().sock_sendall(connection, request.encode("ascii", "replace"))
    return _check_status(await _read_status_line(connection))


async def _read_status_line(connection: socket.socket) -> bytes:
    """Return the first line of the response, or b"" if it is incomplete or too long."""
    received = b""
    while b"\n" not in received and len(received) <= MAX_STATUS_LINE_BYTES:
        chunk = await asyncio.get_running_loop().sock_recv(connection, RECEIVE_BYTES)
        if not chunk:
            return b""
        received += chunk
    line = received.partition(b"\n")[0]
    return line if len(line) <= MAX_STATUS_LINE_BYTES else b""


def _target(health: Health) -> str:
    """Return the probe's target as written in the manifest, for error messages."""
    return health.tcp or urlsplit(health.http).netloc or f":{HTTP_PORT}"


def _error_text(error: OSError) -> str:
    """Return the kernel's error text, which asyncio replaces with its own."""
    if error.errno is None:
        return "connection failed on every IP address of the host"
    return os.strerror(error.errno) if error.errno > 0 else str(error.strerror)


def _check_status(line: bytes) -> str:
    status = line[STATUS_CODE_SLICE]
    if not line.startswith(b"HTTP/1.") or not status.isdigit():
        return "the answer is not HTTP"
    return "" if b"200" <= status < b"400" else f"answered {status.decode()}"
