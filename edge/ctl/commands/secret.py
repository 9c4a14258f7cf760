"""`edgectl secret`: encrypts secrets locally, for only the devices that need them."""

import sys
from pathlib import Path

import click

from edge import files
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.options import DEPLOYMENTS, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.secrets import (
    handout,
    holders,
    newcomers,
    pullers,
    recipients,
    registry_logins,
    sealed,
)
from edge.ctl.secrets.handout import Handout, Maker
from edge.ctl.secrets.holders import Rows
from edge.ctl.secrets.sealed import VALUE_MAX, Value
from edge.errors import StoreError
from edge.legible import few
from edge.registry import access

yes_option = click.option(
    "--yes", is_flag=True, help="Approve new devices without asking."
)


@click.group()
def secret() -> None:
    """Manage encrypted secrets."""


@secret.command("set")
@click.argument("name", metavar="DEPLOYMENT/NAME")
@click.option(
    "--from-file",
    "source",
    required=True,
    metavar="FILE|-",
    help="File with the value, or - for stdin; never passed as an argument.",
)
@yes_option
@shared
def set_secret(opts: Chosen, *, name: str, source: str, yes: bool) -> None:
    """Create or update a secret.

    Running replicas get the new value in place.
    """
    owner, short = sealed.check_name(name)
    content = sealed.check_value(_content(source))
    with open_fleet(opts.context) as fleet:
        maker = prepared(fleet, prefix=f"{name}/", yes=yes)
        deployment = fleet.ledger.deployments.get(owner)
        devices: tuple[Device, ...] = ()
        if deployment is not None:
            maker.holders.meet(deployment, (short,))
            devices = maker.holders.of(deployment, short)
        scope = deployment.scope if deployment else fleet.me.scope.name
        streams = (f"secret/{name}/{one}" for one in maker.keys(devices, scope))
        version = max(fleet.memory.next_version(stream) for stream in streams)
        value = Value(
            fleet=fleet.context.fleet,
            name=name,
            version=version,
            content=content,
            scope=scope,
        )
        result = maker.fresh(value, deployment, short)
        hand_in(fleet, result)
        uses = recipients.wanted(deployment) if deployment else ()
    if deployment is None:
        terminal.tell(f"no deployment {owner!r} yet; devices get the secret on deploy")
    elif short not in uses:
        terminal.tell(f"deployment {owner!r} does not use {short!r} yet")
    if content.endswith(b"\n"):
        terminal.tell("warning: the value ends with a newline, which is part of it")
    _require_delivered(result)


@secret.command()
@click.argument("deployment", default="", shell_complete=DEPLOYMENTS)
@yes_option
@shared
def sync(opts: Chosen, deployment: str, *, yes: bool) -> None:
    """Approve new devices and send them their missing secrets.

    Without DEPLOYMENT, sync all that you may deploy. Exits with 1 if a device that
    needs a secret did not get it.
    """
    with open_fleet(opts.context) as fleet:
        prefix = f"{deployment}/" if deployment else ""
        maker = prepared(fleet, prefix=prefix, yes=yes)
        deployments = fleet.ledger.deployments
        if deployment and deployment not in deployments:
            problem = f"cannot sync {deployment!r}: there is no such deployment"
            raise not_found(f"{problem}; see `edgectl get deployments`")
        selected = (deployments[deployment],) if deployment else fleet.own_deployments()
        parts = [] if deployment else [maker.approve_all()]
        parts += [maker.handout(each) for each in selected]
        registries = pullers.places(selected)
        if deployment:  # otherwise they were fetched with the secrets
            registry_logins.learn(fleet, registries)
        parts += [registry_logins.share(maker, e, selected) for e in registries]
        count = sum(hand_in(fleet, part) for part in parts)
        for name, why in maker.holders.refused().items():
            terminal.tell(f"no secrets for {name}: {why}")
    _require_delivered(*parts)
    if not count:
        terminal.tell("every device has the secrets that it needs")


@secret.command("list")
@shared
def list_secrets(opts: Chosen) -> None:
    """List secrets and the devices that have them; values are never shown."""
    with open_fleet(opts.context) as fleet:
        fleet.sync_trust()
        handout.learn(fleet)
        fleet.fetch("deployment/")
        fleet.warn()
        rows = _rows(fleet)
    if opts.is_json:
        terminal.show(opts.data(rows))
        return
    lines = (
        (
            str(row["name"]),
            str(row["version"] or "never set"),
            ", ".join(map(str, row["nodes"])) if isinstance(row["nodes"], list) else "",
            "yes" if row["used"] else "no",
        )
        for row in rows
    )
    terminal.show(tables.table(("NAME", "VERSION", "NODES", "USED"), lines))


def _content(source: str) -> bytes:
    """Read the value, plus one byte to detect that it is too long."""
    if source == "-":
        return sys.stdin.buffer.read(VALUE_MAX + 1)
    content = files.read(Path(source), at_most=VALUE_MAX + 1)
    if content is None:
        raise StoreError(f"cannot read the secret: there is no {source}")
    return content


def prepared(fleet: Fleet, *, prefix: str, yes: bool) -> Maker:
    """Fetch the documents needed to seal secrets, and return the sealer."""
    fleet.sync_trust()
    handout.learn(fleet, secrets=prefix)
    fleet.fetch("deployment/")
    fleet.warn()
    rows = Rows(nodes=fleet.hub.nodes(), replicas=fleet.hub.replicas())
    ask = newcomers.asker(rows.nodes, is_yes=yes)
    return Maker(holders=holders.sort_devices(fleet, rows, ask))


def _require_delivered(*parts: Handout) -> None:
    """Raise if a device that needs a secret did not get it: it keeps an old value."""
    failures = {
        f"{node} did not get {name}: {why}"
        for part in parts
        for name, nodes in part.without.items()
        for node, why in nodes.items()
    }
    if failures:
        details = few(sorted(failures), joint="; ")
        if any(part.awaits_yes for part in parts):
            details += f"; {newcomers.ADVICE}"
        raise Ended(Exit.FAILURE, f"cannot deliver to every device: {details}")


def hand_in(fleet: Fleet, result: Handout) -> int:
    """Submit sealed secrets and print the notes; return the number of documents."""
    if result.documents:
        fleet.submit(*result.documents)
    for note in result.notes:
        terminal.tell(note)
    for name in result.missing:
        hint = f"secret {name} was never set: `edgectl secret set {name} --from-file F`"
        terminal.tell(hint)
    return len(result.documents)


def _rows(fleet: Fleet) -> list[dict[str, object]]:
    """Return a row for each secret that is set or that a deployment uses."""
    ledger = fleet.ledger
    used = {
        f"{each.name}/{name}"
        for each in ledger.deployments.values()
        for name in recipients.wanted(each)
    }
    return [
        {
            "name": name,
            "version": sealed.newest(ledger.secrets.get(name, {})),
            "nodes": _holders(fleet, name),
            "used": name in used,
        }
        for name in sorted(used | ledger.secrets.keys())
        if not access.is_secret_name(name)  # `edgectl registry list` has those
    ]


def _holders(fleet: Fleet, name: str) -> list[str]:
    """Return the devices that have the newest version of a secret."""
    heads = fleet.ledger.secrets.get(name, {})
    newest = sealed.newest(heads)
    members = fleet.ledger.members
    return sorted(
        members[one].member.name
        for one, version in heads.items()
        if one in members and version >= newest
    )
