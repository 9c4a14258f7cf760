"""`edgectl volumes`: what deployments keep on devices, and its end."""

import sys

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import Chosen, shared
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


def _confirm(what: str) -> None:
    if not sys.stdin.isatty():
        problem = f"cannot remove {what} without asking"
        raise Ended(Exit.FAILURE, f"{problem}: answer beforehand with --yes")
    click.confirm(f"Remove {what} and all in it, for good?", abort=True, err=True)
