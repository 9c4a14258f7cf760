"""Asks the user to approve new devices before they get secrets or labels.

Anyone with a leaked join token can add devices that look like any other. The prompt shows name,
site, join time and the ID that the device itself displays, so the user can recognise a device
before any secret is encrypted for it. Only a person can answer it; ``--yes`` does not.
"""

from collections.abc import Iterable, Mapping, Sequence

from edge.api.nodes import NodeRow
from edge.documents import Node
from edge.tools.ctl.fleet import approval
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.output.interface import UserInterface
from edge.tools.ctl.secrets.eligibility import ApprovalPrompt
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.output import tables

MAX_DEVICES_SHOWN = 5  # in a script's log; an operator who has to decide sees all


def make_approval_prompt(ui: UserInterface, rows: Iterable[NodeRow]) -> ApprovalPrompt:
    """Return a function that asks the user to approve new devices; a script approves none."""
    joined = {row.id: row.joined_at for row in rows}

    def ask(devices: Sequence[EnrolledDevice]) -> bool:
        ui.print_message("these devices are not approved yet:")
        shown = devices if ui.is_interactive() else devices[:MAX_DEVICES_SHOWN]
        for device in shown:
            ui.print_message(f"  {describe_device(device, joined.get(device.id, 0.0))}")
        if more := len(devices) - len(shown):
            ui.print_message(f"  and {more} more")
        if ui.is_interactive():
            return ui.confirm("Approve these devices to receive secrets?")
        advice = format_approval_advice(each.name for each in devices)
        ui.print_message(f"warning: these devices get no secrets; {advice}")
        return False

    return ask


def format_approval_advice(names: Iterable[str]) -> str:
    """Return the advice to approve these devices, with the command."""
    ordered = sorted(names)
    listed = " ".join(ordered) if len(ordered) <= MAX_DEVICES_SHOWN else "NAME..."
    condition = "the device is yours" if len(ordered) == 1 else "the devices are yours"
    return f"if {condition}, run `edgectl node approve {listed}`"


def describe_device(device: EnrolledDevice, joined_at: float) -> str:
    """Format a device's name, site, ID and join details, so the user can recognise the device."""
    when = f" {tables.format_time(joined_at)} UTC" if joined_at else ""
    token = device.enrolled.member.voucher
    return f"{device.name} at {device.site}: {device.id}, joined{when} with token {token}"


def device_label_updates(fleet: Fleet, rows: FleetStatus, *, is_dry: bool) -> tuple[Node, ...]:
    """Return a label update for each device that lacks one of its requested labels.

    The user is asked to approve the devices that were never approved. The approval of any other
    device stays as it is. A dry run assumes that the user agrees.
    """
    if not rows.labels:
        return ()
    known = fleet.snapshot.devices()
    if unknown := sorted(rows.labels.keys() - known.keys()):
        raise not_found(f"cannot label {join_truncated(unknown)}: there is no such device")
    wanted = rows.labels.items()
    lacking = [known[n] for n, e in wanted if not e.items() <= known[n].labels.items()]
    new = [each for each in lacking if fleet.was_never_approved(each)]
    approved = _approve_new_devices(fleet, new, rows, is_dry=is_dry)
    updates = (_labelled(fleet, each, rows.labels[each.name]) for each in lacking)
    return tuple(e.with_approval_mark(None) if e.device in approved else e for e in updates)


def _approve_new_devices(
    fleet: Fleet, devices: Sequence[EnrolledDevice], rows: FleetStatus, *, is_dry: bool
) -> set[str]:
    """Return the IDs of the devices that the user approves.

    Raises if a device stays unapproved for which no operator has signed any settings yet.
    """
    offered = []
    for device in devices:
        why = fleet.bulk_approval_blocker(device)
        if why is None:
            offered.append(device)
        elif device.node is None:
            advice = format_approval_advice([device.name])
            raise CommandExit(ExitCode.FAILURE, f"cannot use {device.name}: {why}; {advice}")
    if offered and is_dry:
        fleet.ui.print_message(f"will ask you to approve {join_truncated(e.name for e in offered)}")
    if offered and (is_dry or make_approval_prompt(fleet.ui, rows.nodes)(offered)):
        return {device.id for device in offered}
    if unknown := [device.name for device in offered if device.node is None]:
        problem = f"cannot use {join_truncated(unknown)}: not approved yet"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {format_approval_advice(unknown)}")
    return set()


def _labelled(fleet: Fleet, device: EnrolledDevice, labels: Mapping[str, str]) -> Node:
    pairs = [f"{key}={value}" for key, value in labels.items()]
    return approval.with_label_changes(fleet.next_device_settings_version(device), pairs)
