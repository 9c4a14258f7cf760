"""`edgectl volumes`: lists, removes and reattaches volumes on devices."""

import sys

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import DURATION_PARAM, GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.remote import call_client, volumes
from edge.text_utils import join_truncated


@click.group("volumes", invoke_without_command=True)
@click.option("--on", "nodes", metavar="NODE", multiple=True, help="Only this device.")
@global_options
def manage_volumes(opts: GlobalOptions, nodes: tuple[str, ...]) -> None:
    """List volumes, including those of deleted deployments.

    Use `edgectl cp` to back them up or restore them.
    """
    context = click.get_current_context()
    if context.invoked_subcommand:
        if nodes:
            raise click.UsageError("--on only filters the list; name the device as in VOLUME@NODE")
        context.obj = opts
        return
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, nodes, has_sizes=True)
    opts.print_result(listing, volumes.format_volumes(listing))
    for node, why in listing.unheard.items():
        terminal.print_message(f"the volumes of {node} are not listed: {why}")


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@global_options
def remove(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Delete an unused volume and its data from one device."""
    wanted, node = volumes.parse_reference(name)
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=not yes)
        row = volumes.find_volume(listing, wanted)
        if row.used_by:
            problem = f"cannot remove {row.name}: it is in use by {join_truncated(row.used_by)}"
            advice = f"take the volume out of the manifest, or delete {row.deployment} first"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        if not yes:
            what = f"{row.name} ({volumes.format_volume_size(row)})"
            if not sys.stdin.isatty():
                raise CommandExit(ExitCode.FAILURE, f"cannot remove {what}: confirm with --yes")
            click.confirm(f"Permanently delete {what} and its data?", abort=True, err=True)
        with call_client.open_call(fleet, row.node, "volume-remove", wanted) as stream:
            stream.take()
    terminal.print_message(f"removed {row.name}")


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME@NODE")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the replica.")
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@global_options
def reattach(opts: GlobalOptions, name: str, *, timeout: float | None, yes: bool) -> None:
    """Move a replica back to the device where it left a volume behind.

    Data that the replica has written on its current device stays there, and is neither merged nor
    deleted. This deploys a new revision, and has the exit codes of `edgectl deploy`.
    """
    from edge.ctl.deploy import submission, watch
    from edge.ctl.deploy.reattach import prepare_volume_reattach

    wanted, node = volumes.parse_reference(name)
    if not node:
        raise click.UsageError(f"name the device too: {wanted.title}@NODE")
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, [node], has_sizes=False)
        row, hub = volumes.find_volume(listing, wanted), fleet.hub
        left = volumes.volumes_of_moved_replicas(listing, hub.nodes(), hub.replicas(), fleet.ledger)
        volume = next((each for each in left if each.name == row.name), None)
        if volume is None:
            problem = f"cannot reattach {row.name}: no replica moved away from this volume"
            advice = "to use the volume, list it in `volumes` of a manifest"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        draft = prepare_volume_reattach(fleet, volume)
        terminal.print_message(
            f"{volume.slot} moves from {volume.runs_on} back to {volume.node};"
            f" the data that it wrote on {volume.runs_on} stays there"
        )
        if not yes and sys.stdin.isatty():
            click.confirm("Move the replica?", abort=True, err=True)
        submission.sign_and_submit_deploy(fleet, draft)
        watch.wait_until_deployed(fleet, draft.deployment, timeout, allow_unplaced=False)
