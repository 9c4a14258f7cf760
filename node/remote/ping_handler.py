"""Handles ``reach`` (`edgectl net ping`): tests a container's access to a service.

The daemon is not in the container's network, so it first checks that container's network policy.
Then it connects to each replica from the device itself. A firewall mark makes other devices treat
the connection as coming from a container, because their rules for host programs are stricter.
"""

import asyncio
import os
import socket
from collections.abc import Iterator, Mapping

import msgspec

from edge.errors import ConfigError
from edge.remote.bodies import ConnectionAttempt, ConnectionAttempts, PingServiceRequest
from edge.services import explanations, policy
from edge.services.policy import Service
from node.containers.network import veth_manager
from node.containers.network.veth import ContainerEndpoint
from node.desired.agent import Agent
from node.network import commands, policy_view
from node.network.nft_table import TABLE_NAME, TEST_CONNECTION_MARK, NftTable
from node.remote.call import RemoteCall
from node.remote.stream import CallStream

CONNECT_TIMEOUT = 3.0
"""Seconds to wait for a test connection. It allows for one TCP retransmission, after 1 s."""
TCP = "tcp"


async def serve_connectivity_test(call: RemoteCall, stream: CallStream) -> None:
    """Connect to each replica of the service and send the results."""
    request = call.decode_body(PingServiceRequest)
    context = call.context
    view = context.traffic.container_info(call.container.name)
    service = require_allowed_service(context.agent, view.endpoint, request.service)
    if view.endpoint and view.endpoint.address:
        await asyncio.to_thread(check_firewall, view.endpoint, service)
    targets = service_backends_to_test(view.table, service, view.devices)
    attempts = tuple(await asyncio.gather(*map(_connect, targets)))
    await stream.send(msgspec.json.encode(ConnectionAttempts(tried=attempts)))


def service_backends_to_test(
    table: NftTable, service: Service, devices: Mapping[str, str]
) -> tuple[ConnectionAttempt, ...]:
    """Return the current backends of a service: each replica, for each port.

    ``devices`` maps address prefixes to names; any other address is on this device
    (""). For another site only the route is known, so the service address is used.
    """
    return tuple(dict.fromkeys(_targets(table, service, devices)))


def _targets(
    table: NftTable, service: Service, devices: Mapping[str, str]
) -> Iterator[ConnectionAttempt]:
    for port in (each.port for each in service.serves if each.protocol == TCP):
        key = f"{service.address} . {TCP} . {port}"
        entries = table["replicas"].items()
        near = [value for map_key, value in entries if map_key.startswith(f"{key} . ")]
        if not near and key in table["elsewhere"]:
            yield ConnectionAttempt(port=port, address=service.address)
        for value in near:
            address, _, backend_port = value.partition(" . ")
            node = devices.get(address.rpartition(".")[0], "")
            yield ConnectionAttempt(port=int(backend_port), address=address, node=node)


def require_allowed_service(agent: Agent, caller: ContainerEndpoint | None, name: str) -> Service:
    """Return a service such as ``shop/db``; raise if the caller may not call it."""
    if caller is None:
        problem = "cannot test the connection: the container uses Podman's network, not Tutti's"
        raise ConfigError(f"{problem}; the next deploy moves it to Tutti's network")
    deployment = caller.deployment
    workload = caller.workload
    deployments = policy_view.build_view(agent).for_caller(deployment, workload)
    for entry in policy.reachable_services(deployments, deployment, workload):
        if entry.service.name == name:
            return entry.service
    title = f"{deployment}/{workload}"
    why = explanations.explain_denied_connection(deployments, title, name)
    raise ConfigError(why or f"{title} cannot resolve the service name {name}")


def check_firewall(caller: ContainerEndpoint, service: Service) -> None:
    """Raise `ConfigError` unless nftables lets a container reach every port of a service."""
    if not veth_manager.interface_exists(caller):
        raise ConfigError(f"{caller.slot} has no network interface; is it running?")
    for served in service.serves:
        element = f"{caller.address} . {service.address} . {served.protocol} . {served.port}"
        arguments = ("get", "element", *TABLE_NAME.split(), "may_call", f"{{ {element} }}")
        if commands.run("nft", *arguments).returncode:
            problem = f"this device does not allow connections to {service.name} yet"
            raise ConfigError(f"{problem}; has the device received the latest deployments?")


async def _connect(attempt: ConnectionAttempt) -> ConnectionAttempt:
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    seconds = None
    problem = ""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
        sock.settimeout(0)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, TEST_CONNECTION_MARK)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await loop.sock_connect(sock, (attempt.address, attempt.port))
            seconds = round(loop.time() - started_at, 6)
        except TimeoutError:
            problem = "no answer"
        except ConnectionRefusedError:
            problem = "refused"
        except OSError as error:
            problem = os.strerror(error.errno) if error.errno else str(error)
    return msgspec.structs.replace(attempt, seconds=seconds, problem=problem)
