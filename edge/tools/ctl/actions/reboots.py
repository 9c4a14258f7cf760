"""Reboots devices."""

from collections.abc import Sequence
from contextlib import closing

from edge.errors import ConfigError
from edge.model import conditions
from edge.remote.bodies import NO_UPDATER_PROBLEM
from edge.tools.ctl.actions import devices
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import node_not_found
from edge.tools.ctl.remote import reboot
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.reboot import Reboot


def prepare_reboots(fleet: Fleet, names: tuple[str, ...]) -> list[str]:
    """Return a description of the downtime; raise if a device is unknown."""
    enrolled = devices.find_devices(fleet, names)
    rows = {row.name: row for row in fleet.snapshot.nodes()}
    lines: list[str] = []
    for device in enrolled:
        if device.name not in rows:
            raise node_not_found(device.name)
        lines += reboot.describe_downtime(fleet, rows[device.name], rows.values())
    return lines


def require_updater(fleet: Fleet, name: str) -> None:
    """Raise if an online device reports no updater. A sick one may only be unable to read that."""
    row = next(each for each in fleet.snapshot.nodes() if each.name == name)
    if row.reporting and not (row.upgrade or row.sickness):
        raise ConfigError(f"cannot reboot {name}: {NO_UPDATER_PROBLEM}")


def choose_next(fleet: Fleet, names: Sequence[str]) -> str:
    """Return the device to reboot next. Leaders go last, so that leadership moves only once."""
    if len(names) == 1:
        return names[0]
    leading = {row.node for row in fleet.hub.replicas() if conditions.is_leader(row)}
    return min(names, key=leading.__contains__)


def submit_reboot(fleet: Fleet, name: str, *, now: bool) -> None:
    """Reboot a device; raise unless it returns and its replicas recover."""
    unhealthy = {e.slot for e in fleet.hub.replicas() if e.node == name and not e.healthy}
    with closing(reboot.request_reboot(fleet, name, now=now)) as reports:
        poller = loop.periodic(reports.__next__, can_retry=False)
        poller.notify = fleet.ui.print_message
        loop.wait(Reboot(node=name, unhealthy_before=unhealthy), poller)
