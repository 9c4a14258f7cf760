"""Who answers on a published port, and when two can not be on one device.

The same number and protocol clash when they are the same address or when one of them
is every address. An IPv6 wildcard counts for IPv4 as well: Linux opens both.
"""

from edge.model import Port, Workload

EVERY_ADDRESS = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - compared, not bound
FUNCTIONS_FROM, FUNCTION_USUAL = 1024, 8080
"""The first port that edge-node may listen on, and one to suggest for a lower one."""


def clash(one: Port, other: Port) -> bool:
    """Return whether both ask for the same port of a device."""
    if (one.host, one.protocol) != (other.host, other.protocol):
        return False
    wide = EVERY_ADDRESS.intersection((one.address, other.address))
    return bool(wide) or one.address == other.address


def spelled(port: Port) -> str:
    """Return a device's port as people write it: ``8080/tcp``."""
    return f"{port.host}/{port.protocol}"


def function_port(workload: Workload) -> int:
    """Return the port under its name on which its device takes POSTs, 0 for none."""
    run = workload.run
    return run.http if run and run.http_private else 0


def of_function(workload: Workload) -> tuple[Port, ...]:
    """Return the ports of its device on which POSTs start a function."""
    run = workload.run
    if run and run.http and not run.http_private:
        return (Port(host=run.http, container=run.http),)
    return tuple(e for e in workload.ports if leads_to(e, function_port(workload)))


def of_containers(workload: Workload) -> tuple[Port, ...]:
    """Return the ports of its device that lead into a workload's containers."""
    return tuple(e for e in workload.ports if not leads_to(e, function_port(workload)))


def leads_to(port: Port, http: int) -> bool:
    """Return whether a published port is that of a function with ``run.http``."""
    return (port.container, port.protocol) == (http, "tcp")
