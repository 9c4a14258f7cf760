"""Egress policy for connections that the daemon opens on a workload's behalf.

Health probes, function subscriptions, port forwarding and image pulls start in the
device's network namespace, where the container firewall does not apply. This module
decides where they may go, by the address classes of `zones`. Devices check the resolved
address of every connection; `edgectl` checks literal addresses before it signs.
"""

from collections.abc import Iterable, Iterator, Mapping
from urllib.parse import urlsplit

from msgspec import Struct, field

from edge.documents import Deployment
from edge.errors import TrustError
from edge.model import Health, Port, Workload, mqtt_trigger
from edge.placement import ports
from edge.services import addresses, policy, zones

LOOPBACK = "127.0.0.1"
HTTP_PORT = 80
ANY_PORT = 0

Endpoint = tuple[str, int]
"""A host or address, and a TCP port."""


class EgressPolicy(Struct, frozen=True, kw_only=True):
    """The addresses that a device may connect to for one workload, such as for health checks.

    The default allows only external addresses.
    """

    has_host_access: bool = False
    """Whether the workload was deployed by an operator who is allowed host access."""
    is_host_network: bool = False
    """Whether the container uses the host network, and so can reach whatever the device can."""
    services: frozenset[Endpoint] = frozenset()
    """The addresses and ports of the services that the workload may connect to."""
    published: Mapping[int, Endpoint] = field(default_factory=dict)
    """Host port → container address and port, for the ports that the deployment publishes."""

    def permitted_endpoint(self, address: str, port: int) -> Endpoint:
        """Return where to connect for a resolved address; raise `TrustError` if denied.

        Without host access, a published port at localhost is mapped to its container.
        The host port could belong to another program while that container is down.
        """
        zone = zones.classify_ip_address(address)
        if zone == "external" or self.is_host_network:
            return address, port
        if zone == "overlay":
            if (address, port) in self.services or (address, ANY_PORT) in self.services:
                return address, port
            problem = "the address is not a service that this workload may call"
            remedy = "add `calls` to this workload and `accepts` to the service in their manifests"
        elif self.has_host_access:
            return address, port
        elif zone == "loopback" and port in self.published:
            return self.published[port]
        else:
            problem = "the device's own addresses are beyond the operator's scope"
            remedy = (
                "omit the host from the health check, use the broker's workload name, or allow "
                "host access with `edgectl operator add NAME … --host` (needs the root key)"
            )
        denied = f"may not connect to port {port} of {address}: {problem}"
        raise TrustError("out-of-scope", f"{denied}; {remedy}")


def container_address(workload: Workload, address: str) -> str:
    """Return the IP address at which a container listens, or "" if it has none.

    ``address`` is the one that Podman reports. A container listens on loopback only if it shares
    the device's network.
    """
    return LOOPBACK if workload.network == "host" else address


def probe_endpoint(health: Health) -> Endpoint:
    """Return host and port of an HTTP or TCP probe; the host "" is the container."""
    if health.http:
        url = urlsplit(health.http)
        return url.hostname or "", url.port or HTTP_PORT
    host, _, port = health.tcp.rpartition(":")
    return host.strip("[]"), int(port)


def workload_destinations(workload: Workload) -> dict[str, Endpoint]:
    """Return the hosts and ports that a workload's settings refer to, by manifest key."""
    health = workload.health
    run = workload.run
    named: dict[str, Endpoint] = {}
    if health and not health.command:
        named["health.http" if health.http else "health.tcp"] = probe_endpoint(health)
    if (busy := workload.busy) and not busy.command:
        named["busy.http" if busy.http else "busy.tcp"] = probe_endpoint(busy.probe)
    if run and run.topic:
        source = mqtt_trigger.parse_trigger_url(run.topic)
        named["run.topic"] = (source.host, source.port)
    for index, entry in enumerate(workload.collect):
        source = mqtt_trigger.parse_trigger_url(entry.topic)
        named[f"collect[{index}].topic"] = (source.host, source.port)
    return {key: endpoint for key, endpoint in named.items() if endpoint[0]}


def allowed_service_endpoints(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> frozenset[Endpoint]:
    """Return the TCP endpoints that the network policy opens to a workload."""
    endpoints: set[Endpoint] = set()
    for record in policy.reachable_services(deployments, deployment, workload):
        service = record.service
        endpoints.update((service.address, e.port) for e in service.serves if e.protocol == "tcp")
        if service.opens_all_ports_to(deployment):
            endpoints.add((service.address, ANY_PORT))
    return frozenset(endpoints)


def published_ports(mapped: Iterable[Port], address: str) -> dict[int, Endpoint]:
    """Map each published host port of a container to its own address and port."""
    tcp = (each for each in mapped if each.protocol == "tcp")
    return {each.host: (address, each.container) for each in tcp} if address else {}


def denied_destinations(deployment: Deployment, *, has_host_access: bool) -> Iterator[str]:
    """Yield the addresses in a deployment that the egress policy would deny on every device.

    Host names are checked later, on the device. A service listed in ``calls`` is allowed, because
    the matching ``accepts`` may be deployed later.
    """
    siblings = [f"{deployment.name}/{each.name}" for each in deployment.workloads]
    mapped = [port for each in deployment.workloads for port in ports.container_ports(each)]
    for workload in deployment.workloads:
        for key, (host, port) in workload_destinations(workload).items():
            services = (each.partition("/") for each in (*siblings, *workload.calls))
            expected = EgressPolicy(
                has_host_access=has_host_access,
                is_host_network=workload.network == "host",
                services=frozenset(
                    (addresses.service_address(owner, name), port) for owner, _, name in services
                ),
                published=published_ports(mapped, LOOPBACK),
            )
            is_localhost = host.lower() == "localhost" and not key.endswith(".topic")
            try:
                expected.permitted_endpoint(LOOPBACK if is_localhost else host, port)
            except ValueError:
                continue
            except TrustError as error:
                yield f"workload.{workload.name}.{key} {error}"
