"""The question to a person: are these newcomers yours?

A join file that leaked adds devices that look like any other. Name, site, time and the
id that each device shows itself tell them apart, before anything is sealed to them.

Devices that get labels with what is deployed, because it asks for them.
"""

import sys
from collections.abc import Iterable, Mapping, Sequence

import click

from edge.api.nodes import NodeRow
from edge.ctl.fleet import approval
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.fleet import DEVICES, Fleet
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.secrets.holders import Ask, Rows
from edge.documents import Node
from edge.legible import few

ADVICE = "if they are yours, add --yes, or run `edgectl node approve` for each"


def asker(rows: Iterable[NodeRow], *, is_yes: bool) -> Ask:
    """Return the question as a command puts it; without a terminal only --yes does."""
    joined = {row.id: row.joined_at for row in rows}

    def ask(devices: Sequence[Device]) -> bool:
        terminal.tell("no operator approved these devices yet:")
        for device in devices:
            terminal.tell(f"  {described(device, joined.get(device.id, 0.0))}")
        if is_yes:
            return True
        if not sys.stdin.isatty():
            terminal.tell(f"they get no secrets: {ADVICE}")
            return False
        return click.confirm("Are they yours, and may they have secrets?", err=True)

    return ask


def described(device: Device, joined_at: float) -> str:
    """Return what tells a device from a stranger; its own status shows the same id."""
    when = f" {tables.moment(joined_at)} UTC" if joined_at else ""
    token = device.enrolled.member.voucher
    return f"{device.name} at {device.site}: {device.id}, joined{when} by {token}"


def label_approvals(opened: Fleet, rows: Rows, *, is_yes: bool) -> tuple[Node, ...]:
    """Return the words on devices that lack one of the labels they are to have.

    The first word on a device approves it, so somebody has to know it.
    """
    if not rows.labels:
        return ()
    opened.fetch(*DEVICES)
    known = {each.name: each for each in approval.devices(opened.ledger)}
    if unknown := sorted(rows.labels.keys() - known.keys()):
        raise not_found(f"cannot label {few(unknown)}: there is no such device")
    wanted = rows.labels.items()
    lacking = [known[n] for n, e in wanted if not e.items() <= known[n].labels.items()]
    newcomers_here = [each for each in lacking if each.node is None]
    _vouch(opened, newcomers_here, rows, is_yes=is_yes)
    return tuple(_word(opened, each, rows.labels[each.name]) for each in lacking)


def _vouch(
    opened: Fleet, devices: Sequence[Device], rows: Rows, *, is_yes: bool
) -> None:
    """Raise unless these newcomers are the operator's own."""
    for each in devices:
        seen, now = opened.memory.first_seen, opened.now()
        if why := approval.refusal(each, opened.ledger, seen, now):
            advice = f"`edgectl node approve {each.name}` vouches for it"
            raise Ended(Exit.FAILURE, f"cannot label {each.name}: {why}; {advice}")
    ask = asker(rows.nodes, is_yes=is_yes)
    if devices and not ask(devices):
        names = few(each.name for each in devices)
        problem = f"cannot label {names}: no operator approved them yet"
        raise Ended(Exit.FAILURE, f"{problem}; {ADVICE}")


def _word(opened: Fleet, device: Device, labels: Mapping[str, str]) -> Node:
    said = [f"{key}={value}" for key, value in labels.items()]
    return approval.labelled(opened.next_word(device), said)
