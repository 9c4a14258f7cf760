"""Asks a replica whether it works: over HTTP, by a TCP connection, or by a command.

HTTP is one GET with HTTP/1.1, no redirects followed: 200 to 399 is well. The answer is
read up to its status line; a body of any size costs nothing. A library would cost more
memory than all probes together.
An outcome is a value: "" for well, else a sentence for people.
"""

import asyncio
import os
from collections.abc import Callable
from urllib.parse import urlsplit

from msgspec.structs import replace

from edge.errors import TemporaryError, TrustError
from edge.model import Health, Workload
from edge.mqtt import dial
from edge.mqtt.dial import Way
from edge.services import egress
from edge.services.egress import HTTP_PORT, LOOPBACK, EgressPolicy
from node.containers import secret_mounts
from node.containers.replica import Container
from node.containers.runtime import Runtime

LINE_MAX = 1024  # bytes of a status line; RFC 9112 suggests far more for requests only
STATUS_AT = slice(9, 12)  # of "HTTP/1.1 200 OK"
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Prober:
    """Asks replicas; remembers where each life of a container is reached."""

    def __init__(self, runtime: Runtime) -> None:
        """Ask through ``runtime`` for addresses, and to run commands."""
        self._runtime = runtime
        self.took: dict[str, float] = {}
        """Slot → seconds that its last answer took."""
        self._addresses: dict[str, dict[str, str]] = {}
        """Slot → address of each life: two, where an elder runs on."""

    async def probe(
        self,
        container: Container,
        workload: Workload,
        policy: Callable[[], EgressPolicy] = EgressPolicy,
    ) -> str:
        """Return "" when the replica works, else why not; "" without a health check.

        ``policy`` is only called for a probe that names a host.
        """
        health = workload.health
        if health is None:
            return ""
        clock = asyncio.get_running_loop().time
        began = clock()
        try:
            async with asyncio.timeout(health.timeout):
                problem = await self._ask(container, workload, health, policy)
            self.took[container.slot] = clock() - began
            return problem
        except TimeoutError:
            return f"no answer within {health.timeout:g} s"
        except (TemporaryError, TrustError) as error:
            return str(error)
        except OSError as error:
            return f"cannot connect to {_place(health)}: {_why(error)}"

    async def _ask(
        self,
        container: Container,
        workload: Workload,
        health: Health,
        policy: Callable[[], EgressPolicy],
    ) -> str:
        if health.command:
            return await self._command(container, workload, health)
        address = await self._address(container, workload)
        host, port = egress.probe_endpoint(health)
        if host:
            # The policy lacks the address of a container on Podman's network.
            own = egress.published_ports(workload.ports, address)
            rules = policy()
            rules = replace(rules, published={**rules.published, **own})
            at = Way(host, port, route=rules.route)
        elif address:
            at = Way(address, port)
        else:
            return "cannot connect: the replica has no address"
        streams = await _connect(at, health.timeout)
        if health.http:
            return await _http(health.http, at, streams)
        streams[1].close()
        return ""

    async def _address(self, container: Container, workload: Workload) -> str:
        if workload.network == "host":
            return LOOPBACK
        known = self._addresses.get(container.slot, {})
        address = known.get(container.life, "")
        if not address:
            address = await self._runtime.address(container.id)
            newest = list(known.items())[-1:]
            self._addresses[container.slot] = dict([*newest, (container.life, address)])
        return address

    async def _command(
        self, container: Container, workload: Workload, health: Health
    ) -> str:
        # It may need a password, as its program does.
        words = secret_mounts.entered(
            workload.secrets.values(),
            health.command,
            has_device_shell=container.has_device_shell,
        )
        code = await self._runtime.execute(container.id, words, within=health.timeout)
        return "" if code == 0 else f"{health.command[0]} ended with exit code {code}"


async def _connect(at: Way, within: float) -> Streams:
    """Connect to the first permitted address that accepts the connection."""
    failure = OSError()
    for _, address in await dial.resolve(at, within):
        try:
            return await asyncio.open_connection(
                str(address[0]), int(address[1]), limit=LINE_MAX
            )
        except OSError as error:
            failure = error
    raise failure


async def _http(url: str, at: Way, streams: Streams) -> str:
    parts = urlsplit(url)
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    request = f"GET {path} HTTP/1.1\r\nHost: {_host(at.host)}:{at.port}\r\n"
    request += "User-Agent: tutti\r\nAccept: */*\r\nConnection: close\r\n\r\n"
    reader, writer = streams
    try:
        writer.write(request.encode("ascii", "replace"))
        line = await reader.readuntil(b"\n")
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        return "the answer is not HTTP"
    finally:
        writer.close()
    return _judge(line)


def _place(health: Health) -> str:
    """Return where a probe asks, as it was written: addresses change at each start."""
    return health.tcp or urlsplit(health.http).netloc or f":{HTTP_PORT}"


def _why(error: OSError) -> str:
    """Return what the kernel said; asyncio hides it behind its own words."""
    if error.errno is None:
        return "no address of it answers"
    return os.strerror(error.errno) if error.errno > 0 else str(error.strerror)


def _judge(line: bytes) -> str:
    status = line[STATUS_AT]
    if not line.startswith(b"HTTP/1.") or not status.isdigit():
        return "the answer is not HTTP"
    if b"200" <= status < b"400":
        return ""
    return f"answered {status.decode()}"


def _host(host: str) -> str:
    return f"[{host}]" if ":" in host else host
