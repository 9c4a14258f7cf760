"""Detects conflicts between published ports, and identifies HTTP trigger ports.

Two ports with the same number and protocol conflict if they have the same address or if
either is a wildcard. The IPv6 wildcard also covers IPv4, because Linux binds both.
"""

from collections.abc import Iterable
from itertools import product, starmap

from edge.model import Port, Workload

WILDCARD_ADDRESSES = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - compared, not bound
FUNCTION_PORT_MIN = 1024
"""The lowest host port allowed for an HTTP trigger."""
SUGGESTED_PORT = 8080  # in error messages


def ports_conflict(first: Port, second: Port) -> bool:
    """Return whether two published ports need the same port of a device."""
    if (first.host, first.protocol) != (second.host, second.protocol):
        return False
    wildcards = WILDCARD_ADDRESSES.intersection((first.address, second.address))
    return bool(wildcards) or first.address == second.address


def any_conflict(first: Iterable[Port], second: Iterable[Port]) -> bool:
    return any(starmap(ports_conflict, product(first, second)))


def is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


def format_port(port: Port) -> str:
    """Format a host port as ``8080/tcp``."""
    return f"{port.host}/{port.protocol}"


def http_trigger_service_port(workload: Workload) -> int:
    """Return the service port on which an HTTP request triggers a job, or 0 for none."""
    run = workload.run
    return run.http if run and run.http_private else 0


def http_trigger_host_ports(workload: Workload) -> tuple[Port, ...]:
    """Return the published host ports on which an HTTP POST triggers a job."""
    run = workload.run
    if run and run.http and not run.http_private:
        return (Port(host=run.http, container=run.http),)
    trigger = http_trigger_service_port(workload)
    return tuple(port for port in workload.ports if is_http_trigger_port(port, trigger))


def container_ports(workload: Workload) -> tuple[Port, ...]:
    """Return the host ports that are forwarded to a workload's containers."""
    trigger = http_trigger_service_port(workload)
    return tuple(port for port in workload.ports if not is_http_trigger_port(port, trigger))


def mapped_service_ports(workload: Workload) -> tuple[Port, ...]:
    """Return the service ports (as ``host``) that lead to another port of the container."""
    mapped = (each for each in workload.serves if each.target)
    return tuple(Port(host=e.port, container=e.target, protocol=e.protocol) for e in mapped)


def is_http_trigger_port(port: Port, http: int) -> bool:
    """Return whether a published port maps to a job's HTTP trigger port (``run.http``)."""
    return (port.container, port.protocol) == (http, "tcp")
