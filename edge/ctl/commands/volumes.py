"""`edgectl volumes`: lists, backs up, restores, removes, reattaches and promotes volumes."""

import sys
from pathlib import Path

import click

from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import DURATION_PARAM, GlobalOptions, global_options
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.remote import backups, call_client, volumes
from edge.remote.bodies import PromoteVolumeRequest
from edge.text_utils import join_truncated


@click.group("volumes", invoke_without_command=True)
@click.option("--on", "nodes", metavar="NODE", multiple=True, help="Only this device.")
@global_options
def manage_volumes(opts: GlobalOptions, nodes: tuple[str, ...]) -> None:
    """List volumes, including those of deleted deployments.

    A replicated volume has a copy on each standby device, and AGE is the time since the copy's
    snapshot. A diverged volume has data that another device's version replaced.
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
    """Delete an unused volume and its data from one device.

    This also deletes a diverged volume, or a copy if the device has no volume of that name.
    """
    wanted, node = volumes.parse_reference(name)
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=not yes)
        row = volumes.find_volume(listing, wanted)
        if row.used_by:
            problem = f"cannot remove {row.name}: it is in use by {join_truncated(row.used_by)}"
            advice = f"take the volume out of the manifest, or delete {row.deployment} first"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        title = f"the copy {row.name}" if row.is_copy else row.name
        if not yes:
            what = f"{title} ({volumes.format_volume_size(row)})"
            if not sys.stdin.isatty():
                raise CommandExit(ExitCode.FAILURE, f"cannot remove {what}: confirm with --yes")
            click.confirm(f"Permanently delete {what} and its data?", abort=True, err=True)
        with call_client.open_call(fleet, row.node, "volume-remove", wanted) as stream:
            stream.take()
    terminal.print_message(f"removed {title}")


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.argument("file")
@global_options
def backup(opts: GlobalOptions, name: str, file: str) -> None:
    """Save a consistent snapshot of a volume as a tar file, with owners, modes and links.

    Containers that use the volume are paused briefly. The archive has what a power cut would have
    left at that moment. FILE appears, or replaces an older file, only once it is complete.

    If FILE is -, the archive goes to stdout, and is complete only if the command exits with 0.
    """
    if file == "-" and sys.stdout.isatty():
        raise click.UsageError("cannot write an archive to a terminal; redirect stdout")
    with open_fleet(opts.context) as fleet:
        backups.back_up_volume(fleet, name, None if file == "-" else Path(file))


@manage_volumes.command()
@click.argument("file")
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.option(
    "--merge", is_flag=True, help="Restore into a volume that has files and is not in use."
)
@global_options
def restore(opts: GlobalOptions, file: str, name: str, *, merge: bool) -> None:
    """Restore a volume from a backup, with owners, modes and links.

    The volume must be empty, unless you pass --merge. With @NODE, a missing volume is created.
    """
    with open_fleet(opts.context) as fleet:
        backups.restore_volume(fleet, Path(file), name, merge=merge)


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME@NODE")
@click.option("--empty", is_flag=True, help="Start with empty volumes if the device has no copy.")
@click.option(
    "--allow-damaged", is_flag=True, help="Accept a copy whose files changed after its last sync."
)
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the replica.")
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@global_options
def promote(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions,
    name: str,
    *,
    empty: bool,
    allow_damaged: bool,
    timeout: float | None,
    yes: bool,
) -> None:
    """Start a replicated workload from one device's copy, however old the copy is.

    The workload's other volumes are promoted too. Data written since the copy was made is missing:
    it stays on the previous device as a diverged volume. With failover = "none", this deploys a new
    revision. Exits with 7 if the replica does not become healthy in time.
    """
    from edge.ctl.commands import volumes_promote

    wanted, node = volumes.parse_reference(name)
    if not node:
        raise click.UsageError(f"name the device too: {wanted.reference}@NODE")
    request = PromoteVolumeRequest(
        deployment=wanted.deployment,
        volume=wanted.volume,
        allow_empty=empty,
        allow_damaged=allow_damaged,
    )
    with open_fleet(opts.context) as fleet:
        prepared = volumes_promote.prepare_promotion(fleet, request, node)
        for note in prepared.notes:
            terminal.print_message(note)
        if not yes:
            if not sys.stdin.isatty():
                raise CommandExit(ExitCode.FAILURE, f"cannot promote {name}: confirm with --yes")
            click.confirm(f"Promote {name}?", abort=True, err=True)
        volumes_promote.promote(fleet, prepared, timeout)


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
        raise click.UsageError(f"name the device too: {wanted.reference}@NODE")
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
