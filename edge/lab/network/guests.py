"""Attach virtual machines (guests) to a lab's switch, with DHCP.

A guest has its own firmware and kernel, and is booted by `edgectl image run`. It gets a
TAP device in the switch's namespace and, by DHCP, the address that belongs to its MAC.
Addresses are derived from the lab's subnet, so no state is kept. Removing the switch's
namespace removes all of this, including virtual machines started inside it.
"""

from dataclasses import dataclass
from pathlib import Path

from edge import files
from edge.errors import LabError
from edge.lab import processes, programs
from edge.lab.layout import FIRST_GUEST_OCTET, MAX_GUESTS, SWITCH_OCTET, LabLayout, mac_address
from edge.lab.network import switch
from edge.lab.state import NETNS_DIR

DHCP_LEASE_SECONDS = 3600  # a renewal always gives the same address


@dataclass(frozen=True, slots=True, kw_only=True)
class GuestPort:
    """A virtual machine's port on the lab's bridge: a TAP device in ``namespace``."""

    tap: str
    mac: str
    address: str
    namespace: Path

    @property
    def command_prefix(self) -> tuple[str, ...]:
        """The arguments to put before a command so that it can open the TAP device."""
        return ("nsenter", f"--net={self.namespace}")


def plan_guest_port(lab: LabLayout, number: int) -> GuestPort:
    """Return the port of guest ``number``, counted from 1, without creating it.

    Raises:
        LabError: the number is out of range.
    """
    if not 1 <= number <= MAX_GUESTS:
        raise LabError(f"cannot attach VM {number}: VM numbers range from 1 to {MAX_GUESTS}")
    address = lab.subnet[FIRST_GUEST_OCTET + number - 1]
    return GuestPort(
        tap=f"g{number}",
        mac=mac_address(address),
        address=str(address),
        namespace=NETNS_DIR / lab.lan,
    )


def attach_guest(lab: LabLayout, number: int) -> GuestPort:
    """Create a guest's port and start the DHCP server, unless they exist.

    Raises:
        LabError: the lab is not up, or the number is out of range.
    """
    port = plan_guest_port(lab, number)
    if not port.namespace.exists():
        raise LabError(f"cannot attach a VM: lab {lab.name} is not up")
    _start_dhcp(lab)
    if port.tap not in switch.link_states(lab):
        switch.ip_batch(
            f"tuntap add dev {port.tap} mode tap",
            f"link set dev {port.tap} master {switch.BRIDGE_NAME} up",
            namespace=lab.lan,
        )
    return port


def detach_guest(lab: LabLayout, number: int) -> None:
    """Remove a virtual machine's TAP device from the lab's bridge, if it exists."""
    port = plan_guest_port(lab, number)
    if port.tap in switch.link_states(lab):
        programs.run_command("ip", "-n", lab.lan, "link", "delete", "dev", port.tap)


def set_link(lab: LabLayout, number: int, *, up: bool) -> None:
    """Set a guest's switch port up or down."""
    state = "up" if up else "down"
    tap = plan_guest_port(lab, number).tap
    programs.run_command("ip", "-n", lab.lan, "link", "set", "dev", tap, state)


def render_dhcp_config(lab: LabLayout, folder: Path) -> str:
    """Render udhcpd's configuration: static leases and the lab's gateway."""
    planned = [plan_guest_port(lab, number) for number in range(1, MAX_GUESTS + 1)]
    lines = (
        f"start {planned[0].address}",
        f"end {planned[-1].address}",
        f"max_leases {MAX_GUESTS}",
        f"interface {switch.BRIDGE_NAME}",
        f"lease_file {folder / 'dhcp.leases'}",
        f"pidfile {folder / 'dhcp.pid'}",
        f"option subnet {lab.subnet.netmask}",
        f"option router {lab.host_address}",
        f"option lease {DHCP_LEASE_SECONDS}",
        *(f"static_lease {each.mac} {each.address}" for each in planned),
    )
    return "\n".join(lines) + "\n"


def _start_dhcp(lab: LabLayout) -> None:
    """Start the DHCP server unless it is running. It ends with the switch."""
    record = lab.process_dir / "dhcp"
    if processes.load_record(record) is not None:
        return
    # The DHCP server needs an address on the bridge to reply from.
    address = f"{lab.subnet[SWITCH_OCTET]}/{lab.subnet.prefixlen}"
    switch.ip_batch(f"address replace {address} dev {switch.BRIDGE_NAME}", namespace=lab.lan)
    config = lab.run / "dhcp.conf"
    files.write(config, render_dhcp_config(lab, lab.run).encode())
    (lab.run / "dhcp.leases").touch()
    process = processes.start_detached(
        ("busybox", "udhcpd", "-f", "-S", str(config)),
        environ={},
        log=lab.logs / "dhcp.log",
        namespace=NETNS_DIR / lab.lan,
    )
    processes.save_record(record, process)
