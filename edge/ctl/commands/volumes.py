"""`edgectl volumes`: what deployments keep on devices, and its end."""

import sys

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import DURATION, Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.remote import calling, volumes
from edge.legible import few


@click.group("volumes", invoke_without_command=True)
@click.option("--on", "nodes", metavar="NODE", multiple=True, help="Only this device.")
@shared
def listed(chosen: Chosen, nodes: tuple[str, ...]) -> None:
    """List volumes with device, size and owner, also those of deleted deployments.

    `edgectl cp` saves and fills them.
    """
    context = click.get_current_context()
    if context.invoked_subcommand:
        if nodes:
            raise click.UsageError("--on is for the list; write DEPLOYMENT/VOLUME@NODE")
        context.obj = chosen
        return
    with open_fleet(chosen.context) as opened:
        found = volumes.ask(opened, nodes, has_sizes=True)
    terminal.show(chosen.data(found) if chosen.is_json else volumes.table(found))
    for node, why in found.unheard.items():
        terminal.tell(f"the volumes of {node} are not listed: {why}")


@listed.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.option("--yes", is_flag=True, help="Do not ask.")
@shared
def remove(chosen: Chosen, name: str, *, yes: bool) -> None:
    """Remove a volume from one device, with all that is in it, unless it is in use."""
    meant, node = volumes.named(name)
    with open_fleet(chosen.context) as opened:
        found = volumes.ask(opened, [node] if node else [], has_sizes=not yes)
        row = volumes.one(found, meant)
        if row.used_by:
            problem = f"cannot remove {row.name}: it is in use by {few(row.used_by)}"
            advice = f"take it out of the manifest, or delete {row.deployment} first"
            raise Ended(Exit.FAILURE, f"{problem}; {advice}")
        if not yes:
            _confirm(f"{row.name} ({volumes.size(row)})")
        with calling.call(opened, row.node, "volume-remove", meant) as stream:
            stream.take()
    terminal.tell(f"{row.name} is gone")


@listed.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME@NODE")
@click.option("--timeout", type=DURATION, help="How long to wait for the replica.")
@click.option("--yes", is_flag=True, help="Do not ask.")
@shared
def reattach(chosen: Chosen, name: str, *, timeout: float | None, yes: bool) -> None:
    """Move a replica back to the device of a volume that it left behind.

    What the replica wrote in the meantime stays on its current device; nothing is
    merged or deleted. This signs a new revision, and exits as `edgectl deploy` does.
    """
    from edge.ctl.deploy import delivery, watch
    from edge.ctl.deploy import reattach as reattaching

    meant, node = volumes.named(name)
    if not node:
        raise click.UsageError(f"name the device too: {meant.title}@NODE")
    with open_fleet(chosen.context) as opened:
        stock = volumes.ask(opened, [node], has_sizes=False)
        row, hub = volumes.one(stock, meant), opened.hub
        left = volumes.left_behind(stock, hub.nodes(), hub.replicas(), opened.ledger)
        volume = next((each for each in left if each.name == row.name), None)
        if volume is None:
            problem = f"cannot reattach {row.name}: no replica moved away from it"
            advice = "to use it, name it in `volumes` of a manifest"
            raise Ended(Exit.FAILURE, f"{problem}; {advice}")
        draft = reattaching.draft(opened, volume)
        terminal.tell(
            f"{volume.slot} moves from {volume.runs_on} back to {volume.node};"
            f" what it wrote on {volume.runs_on} stays there"
        )
        if not yes and sys.stdin.isatty():
            click.confirm("Move it?", abort=True, err=True)
        delivery.hand_in(opened, draft)
        watch.until_there(opened, draft.deployment, timeout, allow_unplaced=False)


def _confirm(what: str) -> None:
    if not sys.stdin.isatty():
        problem = f"cannot remove {what} without asking"
        raise Ended(Exit.FAILURE, f"{problem}: answer beforehand with --yes")
    click.confirm(f"Remove {what} and all in it, for good?", abort=True, err=True)
