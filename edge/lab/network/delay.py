"""Add network latency to a machine by inserting a delay proxy into its link.

The machine's switch port is renamed to ``n1.raw``. A new veth pair takes the old name,
and `edge.lab.network.delay_proxy` forwards frames between ``n1.raw`` and the pair's
other end, ``n1.relay``. So all rules that name ``n1`` still apply. A power loss removes
the delay, because it recreates the link.
"""

import sys
from pathlib import Path

from edge import files
from edge.lab import processes
from edge.lab.layout import LabLayout, Machine
from edge.lab.network import cables, relay
from edge.lab.network.cables import BRIDGE
from edge.lab.state import NAMESPACES

ENDS_WITHIN = 1.0


def put(lab: LabLayout, machine: Machine, least: float, most: float) -> None:
    """Delay every frame in both directions by ``least`` to ``most`` seconds."""
    is_spliced = cables.raw_of(machine) in cables.links(lab)
    if is_spliced:
        _stop_proxy(lab, machine)
    else:
        _splice(lab, machine)
    args = (*_interfaces(machine), str(least), str(most))
    process = processes.start(
        (sys.executable, "-Pm", relay.__name__, *args),
        environ={"PYTHONPATH": str(Path(__file__).parents[3]), "LANG": "C.UTF-8"},
        log=lab.logs / f"{machine.name}.relay.log",
        namespace=NAMESPACES / lab.lan,
    )
    processes.record(_record(lab, machine), process)


def take_away(lab: LabLayout, machine: Machine) -> None:
    """Restore the machine's direct link, if it has a delay."""
    _stop_proxy(lab, machine)
    raw = cables.raw_of(machine)
    if raw not in cables.links(lab):
        return
    state = _link_state(lab, machine)
    cables.batch(
        f"link delete dev {machine.port}",
        f"link set dev {raw} down",
        f"link set dev {raw} name {machine.port}",
        f"link set dev {machine.port} master {BRIDGE} {state}",
        namespace=lab.lan,
    )


def of(lab: LabLayout, machine: Machine) -> tuple[float, float] | None:
    """Return the minimum and maximum delay in seconds, or None without a delay."""
    process = processes.recall(_record(lab, machine))
    if process is None:
        return None
    argv = processes.command_line(process.pid)
    return float(argv[-2]), float(argv[-1])


def _splice(lab: LabLayout, machine: Machine) -> None:
    port, state = machine.port, _link_state(lab, machine)
    raw, proxy_end = _interfaces(machine)
    cables.batch(
        # Before Linux 6.2, an interface must be down to be renamed.
        f"link set dev {port} down",
        f"link set dev {port} nomaster",
        f"link set dev {port} name {raw}",
        f"link add name {port} type veth peer name {proxy_end}",
        f"link set dev {port} master {BRIDGE} {state}",
        f"link set dev {proxy_end} up",
        f"link set dev {raw} {state}",
        namespace=lab.lan,
    )


def _link_state(lab: LabLayout, machine: Machine) -> str:
    """Return "up" or "down", so that a disconnected link stays disconnected."""
    return "up" if cables.ports(lab).get(machine.port) else "down"


def _stop_proxy(lab: LabLayout, machine: Machine) -> None:
    process = processes.recall(_record(lab, machine))
    if process is not None:
        processes.end(process, within=ENDS_WITHIN)
    files.remove(_record(lab, machine))


def _interfaces(machine: Machine) -> tuple[str, str]:
    return cables.raw_of(machine), f"{machine.port}.relay"


def _record(lab: LabLayout, machine: Machine) -> Path:
    return lab.processes / f"{machine.name}.relay"
