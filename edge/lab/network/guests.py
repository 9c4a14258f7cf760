"""Attach virtual machines (guests) to a lab's switch, with DHCP.

A guest has its own firmware and kernel, and is booted by `edgectl image run`. It gets a
TAP device in the switch's namespace and, by DHCP, the address that belongs to its MAC.
Addresses are derived from the lab's subnet, so no state is kept. Removing the switch's
namespace removes all of this, including virtual machines started inside it.
"""

from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path

from edge import files
from edge.errors import LabError
from edge.lab import processes, programs
from edge.lab.layout import (
    FIRST_GUEST_OCTET,
    MOST_GUESTS,
    SWITCH_OCTET,
    LabLayout,
    mac_of,
)
from edge.lab.network import cables
from edge.lab.state import NAMESPACES

LEASE = 3600  # a renewal always gives the same address


@dataclass(frozen=True, slots=True, kw_only=True)
class Cable:
    """A guest's port on the switch. ``tap`` exists inside ``namespace``."""

    tap: str
    mac: str
    address: str
    namespace: Path

    @property
    def enter(self) -> tuple[str, ...]:
        """The prefix for a command that needs to open the TAP device."""
        return ("nsenter", f"--net={self.namespace}")


def plan(lab: LabLayout, number: int) -> Cable:
    """Return the port of guest ``number``, counted from 1, without creating it.

    Raises:
        LabError: the number is out of range.
    """
    if not 1 <= number <= MOST_GUESTS:
        raise LabError(f"cannot attach guest {number}: a lab has 1 to {MOST_GUESTS}")
    address = lab.subnet[FIRST_GUEST_OCTET + number - 1]
    return Cable(
        tap=f"g{number}",
        mac=mac_of(address),
        address=str(address),
        namespace=NAMESPACES / lab.lan,
    )


def attach(lab: LabLayout, number: int) -> Cable:
    """Create a guest's port and start the DHCP server, unless they exist.

    Raises:
        LabError: the lab is not up, or the number is out of range.
    """
    port = plan(lab, number)
    if not port.namespace.exists():
        raise LabError(f"cannot attach a guest: lab {lab.name} is not up")
    _start_dhcp(lab)
    if port.tap not in cables.links(lab):
        cables.batch(
            f"tuntap add dev {port.tap} mode tap",
            f"link set dev {port.tap} master {cables.BRIDGE} up",
            namespace=lab.lan,
        )
    return port


def detach(lab: LabLayout, number: int) -> None:
    """Remove a guest's port, if it exists."""
    port = plan(lab, number)
    if port.tap in cables.links(lab):
        programs.call("ip", "-n", lab.lan, "link", "delete", "dev", port.tap)


def set_link(lab: LabLayout, number: int, *, up: bool) -> None:
    """Set a guest's switch port up or down."""
    state = "up" if up else "down"
    tap = plan(lab, number).tap
    programs.call("ip", "-n", lab.lan, "link", "set", "dev", tap, state)


def configuration(lab: LabLayout, folder: Path) -> str:
    """Render udhcpd's configuration: static leases and the lab's gateway."""
    planned = [plan(lab, number) for number in range(1, MOST_GUESTS + 1)]
    lines = (
        f"start {planned[0].address}",
        f"end {planned[-1].address}",
        f"max_leases {MOST_GUESTS}",
        f"interface {cables.BRIDGE}",
        f"lease_file {folder / 'dhcp.leases'}",
        f"pidfile {folder / 'dhcp.pid'}",
        f"option subnet {lab.subnet.netmask}",
        f"option router {lab.host_address}",
        f"option lease {LEASE}",
        *(f"static_lease {each.mac} {each.address}" for each in planned),
    )
    return "\n".join(lines) + "\n"


def _start_dhcp(lab: LabLayout) -> None:
    """Start the DHCP server unless it is running. It ends with the switch."""
    record = lab.processes / "dhcp"
    if processes.recall(record) is not None:
        return
    _address_switch(lab, lab.subnet[SWITCH_OCTET])
    config = lab.run / "dhcp.conf"
    files.write(config, configuration(lab, lab.run).encode())
    (lab.run / "dhcp.leases").touch()
    process = processes.start(
        ("busybox", "udhcpd", "-f", "-S", str(config)),
        environ={},
        log=lab.logs / "dhcp.log",
        namespace=NAMESPACES / lab.lan,
    )
    processes.record(record, process)


def _address_switch(lab: LabLayout, address: IPv4Address) -> None:
    """Give the bridge an address, which the DHCP server needs to reply from."""
    cables.batch(
        f"address replace {address}/{lab.subnet.prefixlen} dev {cables.BRIDGE}",
        namespace=lab.lan,
    )
