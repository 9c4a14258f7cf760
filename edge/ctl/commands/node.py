"""`edgectl node`: the operator's word on single devices."""

import sys
from collections.abc import Callable

import click

from edge import trust
from edge.ctl.commands.token import revocation
from edge.ctl.deploy import evictions, watch
from edge.ctl.fleet import approval, device_rows
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.fleet import DEVICES, Fleet, open_fleet
from edge.ctl.options import DURATION, NODES, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.rollout import draining
from edge.ctl.secrets import registry_logins
from edge.documents import Node, Scheduling
from edge.legible import few
from edge.registry import access, refusals

TIMEOUT = 120.0
LEAVE = "use --leave-data to start it elsewhere with empty volumes"
names = click.argument(
    "names", nargs=-1, required=True, metavar="NAME...", shell_complete=NODES
)


@click.group()
def node() -> None:
    """Approve, label, cordon, drain, revoke devices."""


@node.command()
@names
@shared
def approve(chosen: Chosen, names: tuple[str, ...]) -> None:
    """Vouch for devices by name: they may run things and get secrets."""
    with open_fleet(chosen.context) as opened:
        words = []
        for device in _find(opened, names):
            if _is_approved(opened, device):
                terminal.tell(f"{device.name} is approved already")
                continue
            _warn(opened, device)
            words.append(opened.next_word(device))
        _hand_in(opened, words, lambda word: f"approved ({word.device})")


@node.command()
@click.argument("name", shell_complete=NODES)
@click.argument("labels", nargs=-1, metavar="KEY=VALUE|KEY-...")
@click.option("--site", help="Label all devices of a site; NAME is then a label, too.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@shared
def label(
    chosen: Chosen, name: str, labels: tuple[str, ...], site: str | None, *, yes: bool
) -> None:
    """Set labels (role=sensor) and remove them (role-).

    Warns, and asks at a terminal, if a replica would have to leave its data behind.
    """
    if site:
        labels = (name, *labels)
    elif not labels:
        raise click.UsageError("write a label behind the name: n1 role=sensor")
    with open_fleet(chosen.context) as opened:
        found = _of_site(opened, site) if site else _find(opened, (name,))
        changed = []
        for device in found:
            word = approval.labelled(_approved(opened, device), labels)
            if word.labels == device.labels:
                terminal.tell(f"{device.name} is labelled so already")
            else:
                changed.append(word)
        warnings = evictions.by_labels(opened, changed)
        for warning in warnings:
            terminal.tell(f"  warning: {warning}")
        if warnings and not yes and sys.stdin.isatty():
            click.confirm("Change the labels anyway?", abort=True, err=True)
        _hand_in(
            opened, changed, lambda word: tables.labels(word.labels) or "no labels"
        )


@node.command()
@names
@shared
def cordon(chosen: Chosen, names: tuple[str, ...]) -> None:
    """Give devices nothing new; what runs there stays."""
    with open_fleet(chosen.context) as opened:
        _schedule(opened, names, "cordoned")


@node.command()
@names
@shared
def uncordon(chosen: Chosen, names: tuple[str, ...]) -> None:
    """Let devices take part again."""
    with open_fleet(chosen.context) as opened:
        _schedule(opened, names, "active")


@node.command()
@names
@click.option("--wait", is_flag=True, help="Watch until nothing is left there.")
@click.option("--timeout", type=DURATION, default=TIMEOUT, help="How long to watch.")
@click.option(
    "--leave-data",
    is_flag=True,
    help='Also move failover = "none" replicas; they start with empty volumes.',
)
@shared
def drain(
    chosen: Chosen,
    names: tuple[str, ...],
    *,
    wait: bool,
    timeout: float,
    leave_data: bool,
) -> None:
    """Move what can move away from devices, and give them nothing new.

    What is `available` stays until a copy elsewhere is healthy; what is `strict` stops
    before it starts elsewhere. A replica with failover = "none" that has data on the
    device keeps running there. --wait then exits with 6, and with 7 if time runs out.
    """
    drained = frozenset(names)
    with open_fleet(chosen.context) as opened:
        opened.sync_trust()
        opened.fetch("deployment/")
        rows, node_rows = opened.hub.replicas(), opened.hub.nodes()
        known = opened.ledger.deployments
        current = device_rows.current(rows, known.values())
        views = draining.as_drained(
            device_rows.nodes(node_rows, opened.ledger), drained, leave_data=leave_data
        )
        staying = draining.staying(views, current, known, drained)
        if staying and any(row.former_slots is None for row in node_rows):
            problem = (
                f"cannot drain: this hub would move {few(staying)} without its data"
            )
            raise Ended(Exit.ROLLOUT_FAILED, f"{problem}; upgrade it, or {LEAVE}")
        _schedule(opened, names, "drained", leave_data=leave_data)
        data = draining.data_of(views, current)
        for each in draining.expectations(rows, drained, known, data, staying):
            terminal.tell(f"  {each}")
        if wait:
            watch.until_left(opened.hub, drained, timeout, staying)
    if staying:
        problem = f"{', '.join(names)} still runs {few(staying)}; {LEAVE}"
        if wait:
            raise Ended(Exit.ROLLOUT_FAILED, f"cannot finish draining: {problem}")
        terminal.tell(problem)
    elif wait:
        terminal.tell(f"{', '.join(names)}: nothing is left there")


@node.command()
@names
@click.option("--yes", is_flag=True, help="Do not ask.")
@shared
def revoke(chosen: Chosen, names: tuple[str, ...], *, yes: bool) -> None:
    """Trust devices no longer, for good: a lost one, a stolen one, a sold one.

    What was sealed to them they could read: set those secrets anew.
    """
    with open_fleet(chosen.context) as opened:
        devices = _shown(opened, names)
        if not yes:
            said = ", ".join(f"{name} ({one})" for name, one in devices.items())
            click.confirm(f"Revoke {said} for good?", abort=True, err=True)
        opened.fetch("secret/")
        identities = tuple(devices.values())
        opened.submit(revocation(opened, devices=identities))
        held = _held(opened, set(identities))
        logins = registry_logins.names(opened, held)
    for name in devices:
        terminal.tell(f"{name}: revoked")
    if held := [each for each in held if not access.is_secret_name(each)]:
        terminal.tell(f"it held {', '.join(held)}: set them anew")
    for each in logins:
        command = refusals.command(each)
        terminal.tell(f"it held the login for {each}: change it there, then {command}")


def _schedule(
    opened: Fleet,
    names: tuple[str, ...],
    scheduling: Scheduling,
    *,
    leave_data: bool = False,
) -> None:
    words = []
    for device in _find(opened, names):
        word = _approved(opened, device)
        word = approval.scheduled(word, scheduling, leave_data=leave_data)
        before = device.node
        if before and (before.scheduling, before.labels) == (scheduling, word.labels):
            terminal.tell(f"{device.name} is {scheduling} already")
        else:
            words.append(word)
    _hand_in(opened, words, lambda word: word.scheduling)


def _find(opened: Fleet, names: tuple[str, ...]) -> tuple[Device, ...]:
    """Return the devices of these names, as the documents have them."""
    opened.sync_trust()
    opened.fetch(*DEVICES)
    opened.warn()
    known = {device.name: device for device in approval.devices(opened.ledger)}
    for name in names:
        if name in known:
            continue
        holder = opened.ledger.names.get(name, "")
        if opened.ledger.is_revoked(holder):
            raise not_found(f"cannot find node {name!r}: it was revoked")
        raise not_found(f"cannot find node {name!r}; see `edgectl get nodes`")
    return tuple(known[name] for name in dict.fromkeys(names))


def _of_site(opened: Fleet, site: str) -> tuple[Device, ...]:
    """Return the approved devices of a site; raise where nobody is there.

    A label approves its device as well, and that is done by name.
    """
    _find(opened, ())
    every = approval.devices(opened.ledger)
    found = tuple(each for each in every if each.site == site)
    if not found:
        known = few(sorted({each.site for each in every if each.site}))
        raise not_found(f"cannot find a device at site {site!r}; there are {known}")
    for each in found:
        if each.node is None:
            terminal.tell(f"{each.name}: not approved yet; label it by its name")
    return tuple(each for each in found if each.node is not None)


def _shown(opened: Fleet, names: tuple[str, ...]) -> dict[str, str]:
    """Return name → id of devices, of those too that only the hub takes for members.

    It may have let one in by a token that is not believed here. The hub could name a
    good device by a bad one's name, so what is known here comes first.
    """
    opened.sync_trust()
    opened.fetch(*DEVICES)
    known = opened.ledger.names
    rows = {row.name: row.id for row in opened.hub.nodes() if row.name not in known}
    strangers = {
        name: rows[name]
        for name in names
        if name in rows and rows[name] not in opened.ledger.members
    }
    rest = tuple(name for name in names if name not in strangers)
    found = {device.name: device.id for device in _find(opened, rest)}
    return {name: {**strangers, **found}[name] for name in dict.fromkeys(names)}


def _approved(opened: Fleet, device: Device) -> Node:
    """Return the next word on a device; a first one vouches for it as well."""
    if device.node is None:
        _warn(opened, device)
    if not _is_approved(opened, device):
        terminal.tell(f"{device.name}: approved by this as well ({device.id})")
    return opened.next_word(device)


def _is_approved(opened: Fleet, device: Device) -> bool:
    """Return whether another word would add nothing, for secrets neither."""
    scopes = trust.approvers(opened.ledger, device.id)
    has_word = device.node and device.node.member == device.enrolled.digest
    return bool(has_word and scopes & {"", opened.me.scope.name})


def _warn(opened: Fleet, device: Device) -> None:
    seen = opened.memory.first_seen
    why = approval.refusal(device, opened.ledger, seen, opened.now())
    if why is None:
        return
    terminal.tell(f"{device.name} ({device.id}): {why}")
    if sys.stdin.isatty():
        click.confirm("Vouch for it all the same?", abort=True, err=True)


def _hand_in(opened: Fleet, words: list[Node], say: Callable[[Node], str]) -> None:
    if words:
        opened.submit(*words)
    for word in words:
        terminal.tell(f"{word.name}: {say(word)}")


def _held(opened: Fleet, devices: set[str]) -> list[str]:
    return sorted(
        name for name, held in opened.ledger.secrets.items() if devices & held.keys()
    )
