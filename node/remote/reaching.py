"""Handles ``reach`` (`edgectl net ping`): tests a container's access to a service.

The daemon is not in the container's network, so it first checks that container's
network policy. Then it connects to each replica from the device itself. A socket mark
makes neighbours treat the connection as a container's, since their rules for the
device's own programs are stricter.
"""

import asyncio
import os
import socket
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from edge.errors import ConfigError
from edge.remote.bodies import Attempt, Attempts, Reach
from edge.services import policy, reasons
from edge.services.policy import Service
from edge.trust import Ledger
from node.containers.network import cables
from node.containers.network.cable import Plug
from node.network import programs
from node.network.table import TABLE, TRIED, Table
from node.remote.call import RemoteCall
from node.remote.stream import Stream

ANSWERS_WITHIN = 3.0
"""Seconds; the kernel retransmits after one."""
TCP = "tcp"


async def serve(call: RemoteCall, stream: Stream) -> None:
    """Connect to each replica of the service and send the results."""
    request, context = call.read(Reach), call.place
    view = context.traffic.view(call.container.name)
    service = allowed(context.agent.ledger, view.plug, request.service)
    if view.plug and view.plug.address:
        await asyncio.to_thread(admit, view.plug, service)
    attempts = await connect(targets(view.table, service, view.devices))
    await stream.send(msgspec.json.encode(Attempts(tried=attempts)))


def targets(
    table: Table, service: Service, devices: Mapping[str, str]
) -> tuple[Attempt, ...]:
    """Return the current backends of a service: each replica, for each port.

    ``devices`` maps address prefixes to names; any other address is on this device
    (""). For another site only the route is known, so the service address is used.
    """
    return tuple(dict.fromkeys(_targets(table, service, devices)))


def _targets(
    table: Table, service: Service, devices: Mapping[str, str]
) -> Iterator[Attempt]:
    for port in (each.port for each in service.serves if each.protocol == TCP):
        key = f"{service.address} . {TCP} . {port}"
        entries = table["replicas"].items()
        near = [value for place, value in entries if place.startswith(f"{key} . ")]
        if not near and key in table["elsewhere"]:
            yield Attempt(port=port, address=service.address)
        for value in near:
            address, _, backend_port = value.partition(" . ")
            node = devices.get(address.rpartition(".")[0], "")
            yield Attempt(port=int(backend_port), address=address, node=node)


def allowed(ledger: Ledger, caller: Plug | None, name: str) -> Service:
    """Return a service such as ``shop/db``; raise if the caller may not call it."""
    if caller is None:
        problem = "cannot test a connection from a container on Podman's network"
        raise ConfigError(f"{problem}; its next revision gets its own network")
    deployment, workload = caller.deployment, caller.workload
    for entry in policy.reached(ledger.deployments, deployment, workload):
        if entry.service.name == name:
            return entry.service
    why = reasons.closed(ledger.deployments, f"{deployment}/{workload}", name)
    raise ConfigError(why or f"{deployment}/{workload} has no name for {name}")


def admit(caller: Plug, service: Service) -> None:
    """Raise `ConfigError` unless nftables lets a container call every port."""
    if not cables.is_there(caller):
        raise ConfigError(f"{caller.slot} has no network interface; is it running?")
    for served in service.serves:
        element = (
            f"{caller.address} . {service.address} . {served.protocol} . {served.port}"
        )
        arguments = ("get", "element", *TABLE.split(), "may_call", f"{{ {element} }}")
        if programs.run("nft", *arguments).returncode:
            problem = f"this device does not allow calls to {service.name} yet"
            advice = "is its edge-node up to date with the manifests?"
            raise ConfigError(f"{problem}; {advice}")


async def connect(attempts: Iterable[Attempt]) -> tuple[Attempt, ...]:
    """Try all connections concurrently and return their results."""
    return tuple(await asyncio.gather(*map(_connect, attempts)))


async def _connect(attempt: Attempt) -> Attempt:
    loop = asyncio.get_running_loop()
    started_at, seconds, problem = loop.time(), None, ""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
        sock.settimeout(0)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, TRIED)
        try:
            async with asyncio.timeout(ANSWERS_WITHIN):
                await loop.sock_connect(sock, (attempt.address, attempt.port))
            seconds = round(loop.time() - started_at, 6)
        except TimeoutError:
            problem = "no answer"
        except ConnectionRefusedError:
            problem = "refused"
        except OSError as error:
            problem = os.strerror(error.errno) if error.errno else str(error)
    return Attempt(
        port=attempt.port,
        address=attempt.address,
        node=attempt.node,
        seconds=seconds,
        problem=problem,
    )
