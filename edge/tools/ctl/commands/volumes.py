"""`edgectl volumes`: lists, backs up, restores, removes, reattaches and promotes volumes."""

import sys
from pathlib import Path

import click

from edge.remote.bodies import PromoteVolumeRequest
from edge.tools.ctl.commands.accept_loss import accept_loss
from edge.tools.ctl.commands.shared import backups
from edge.tools.ctl.commands.volumes_browse import browse
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import (
    DURATION_PARAM,
    GlobalOptions,
    global_options,
    leave_data_option,
    site_option,
    yes_option,
)
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import call_client, data_holders, volumes
from edge.tools.ctl.volumes import table, versions
from edge.util.text_utils import join_truncated, pluralise
lazy from edge.tools.ctl.actions import backups as actions
lazy from edge.tools.ctl.commands import volumes_promote, volumes_replace
lazy from edge.tools.ctl.commands.shared import confirmation
lazy from edge.tools.ctl.deploy import submission
lazy from edge.tools.ctl.deploy.reattach import prepare_volume_reattach
lazy from edge.tools.ctl.rollout import current_revision
lazy from edge.tools.ctl.waiting import deploy, watch

FROM_OPTION = click.option(
    "--from", "version", metavar="ID", help="The version to use, as `edgectl volumes` lists it."
)


@click.group("volumes", invoke_without_command=True)
@click.option("--on", "nodes", metavar="NODE", multiple=True, help="Only this device.")
@site_option
@global_options
def manage_volumes(opts: GlobalOptions, nodes: tuple[str, ...], site: str) -> None:
    """List volumes, including those of deleted deployments.

    Each row is one version of a volume: the current data, a standby's copy, a restore point, a
    backup, or data that was set aside. Pass its ID to `promote --from`. TIME and AGE refer to the
    snapshot of a copy, restore point or backup, and otherwise to the last write.
    """
    context = click.get_current_context()
    if context.invoked_subcommand:
        if nodes or site:
            option = "--site" if site else "--on"
            raise click.UsageError(
                f"{option} only filters the list; name a device as in VOLUME@NODE"
            )
        context.obj = opts
        return
    if nodes and site:
        raise click.UsageError("use either --on or --site")
    with open_fleet(opts.context) as fleet:
        at_site = [each.name for each in sites.require_site(fleet.snapshot, site)] if site else []
        if site and not at_site:
            raise not_found(f"cannot list the volumes of site {site}: all its devices are revoked")
        listing = volumes.list_volumes(fleet, nodes or at_site, has_sizes=True)
        asked = {*(nodes or at_site)} or volumes.accessible_devices(fleet, fleet.snapshot.nodes())
        site_by_node = {each.name: each.site for each in fleet.snapshot.nodes()}
    shown = listing if nodes else table.with_newest_backups(listing)
    text = table.format_volumes(shown, fleet.now(), site_by_node)
    if hidden := len(listing.backups) - len(shown.backups):
        text += f"\n{pluralise(hidden, 'older backup')} not shown; --on NODE lists all"
    has_failed = bool(asked) and asked <= listing.unheard.keys()
    if opts.is_json or not has_failed:
        opts.print_result(listing, text)
    for node, why in listing.unheard.items():
        terminal.print_message(f"the volumes of {node} are not listed: {why}")
    if has_failed:
        problem = "cannot list volumes: no device answered"
        raise CommandExit(ExitCode.UNREACHABLE, f"{problem}; see `edgectl get nodes`")


manage_volumes.add_command(accept_loss)
manage_volumes.add_command(browse)


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.option(
    "--files",
    "pattern",
    metavar="PATTERN",
    help="Delete only the matching files and folders, such as 'clips/2026-*', even if the volume "
    "is in use or the disk is full.",
)
@yes_option
@global_options
def remove(opts: GlobalOptions, name: str, pattern: str | None, *, yes: bool) -> None:
    """Delete an unused volume and its data from one device.

    This also deletes a diverged volume, or a copy if the device has no volume of that name.
    A copy is deleted with its other volumes and its restore points.
    """
    if pattern is not None:
        _remove_files(opts, name, pattern, yes=yes)
        return
    wanted, node = volumes.parse_reference(name)
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, [node] if node else [], has_sizes=not yes)
        row = volumes.find_volume(listing, wanted)
        if row.used_by:
            problem = f"cannot remove {row.name}: it is in use by {join_truncated(row.used_by)}"
            advice = f"take the volume out of the manifest, or delete {row.deployment} first"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        title = f"the copy {row.name}" if row.is_copy else row.name
        for warning in versions.removal_warnings(listing, row):
            terminal.print_message(f"warning: {warning}")
        if row.is_copy and not data_holders.online_primary(
            data_holders.find_holders(fleet, wanted, row.node)
        ):
            terminal.print_message("warning: no original is online, so this may be the newest data")
        what = f"{title} ({table.format_volume_size(row)})"
        terminal.require_confirmation(
            f"Permanently delete {what} and its data?",
            f"cannot remove {what}: confirm with --yes",
            is_yes=yes,
        )
        with call_client.open_call(fleet, row.node, "volume-remove", wanted) as stream:
            stream.take()
    terminal.print_message(f"removed {title}")


def _remove_files(opts: GlobalOptions, name: str, pattern: str, *, yes: bool) -> None:
    relative = pattern.removeprefix("./").removeprefix("/")
    if {"", ".", ".."}.intersection(relative.split("/")):
        advice = "write a path inside the volume without a final slash, such as 'clips/*.mp4'"
        raise CommandExit(ExitCode.USAGE, f"cannot use --files {pattern!r}: {advice}")
    volume, node = volumes.parse_reference(name)
    with open_fleet(opts.context) as fleet:
        node = node or volumes.locate_volume(fleet, name)[1]  # a listing needs Podman
        place = f"{volume.title} on {node}"
        if not yes:
            matches = volumes.remove_files(fleet, node, volume, relative, is_dry_run=True)
            for path in matches.first:
                terminal.print_message(f"  {path!r}")
            if unlisted := matches.count - len(matches.first):
                terminal.print_message(f"  and {unlisted} more")
            what = f"{pluralise(matches.count, 'path')} from {place}"
            terminal.require_confirmation(
                f"Permanently delete {what}?",
                f"cannot remove {what}: confirm with --yes",
                is_yes=False,
            )
        matches = volumes.remove_files(fleet, node, volume, relative, is_dry_run=False)
    terminal.print_message(f"removed {pluralise(matches.count, 'path')} from {place}")


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.argument("file", required=False)
@FROM_OPTION
@global_options
def backup(opts: GlobalOptions, name: str, file: str | None, version: str | None) -> None:
    """Back up a volume now, to its workload's repository or to a tar file.

    Containers that use the volume are paused briefly. The backup has what a power cut would have
    left at that moment, with owners, modes and links.

    Without FILE, this runs the workload's `backup` on every device that has the volume, and waits
    for the results. Write only DEPLOYMENT or DEPLOYMENT@NODE for all of its volumes. Exits with 1
    if a backup fails. After Ctrl-C, the backups that have started continue.

    FILE appears, or replaces an older file, only once it is complete. If FILE is -, the archive
    goes to stdout, and is complete only if the command exits with 0.
    """
    if file is None:
        if version is not None:
            raise click.UsageError("--from needs FILE; only the current data goes to a repository")
        _back_up_to_repository(opts, name)
        return
    if file == "-" and sys.stdout.isatty():
        raise click.UsageError("cannot write an archive to a terminal; redirect stdout")
    with open_fleet(opts.context) as fleet:
        backups.back_up_volume(fleet, name, None if file == "-" else Path(file), version)


def _back_up_to_repository(opts: GlobalOptions, selector: str) -> None:
    with open_fleet(opts.context) as fleet:
        results = actions.back_up(fleet, actions.select_replicas(fleet, selector))
    if opts.is_json:
        opts.print_json({"backups": results})
    actions.require_success(results)


@manage_volumes.command()
@click.argument("file")
@click.argument("name", metavar="DEPLOYMENT/VOLUME[@NODE]")
@click.option(
    "--from-device",
    "is_on_device",
    is_flag=True,
    help="FILE is a folder on the volume's device, and is copied there. Needs host access.",
)
@click.option(
    "--merge", is_flag=True, help="Restore into a volume that has files and is not in use."
)
@click.option("--replace", is_flag=True, help="Set the volume's data aside, even if it is in use.")
@click.option("--yes", is_flag=True, help="Skip the confirmation of --replace.")
@global_options
def restore(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions,
    file: str,
    name: str,
    *,
    is_on_device: bool,
    merge: bool,
    replace: bool,
    yes: bool,
) -> None:
    """Restore a volume from a tar file or a folder, with owners, modes and links.

    The volume must be empty, unless you pass --replace or --merge. With @NODE, a missing volume is
    created.

    --replace extracts the whole archive beside the volume, and only then restarts the workload on
    it. The previous data is kept as a diverged volume. Exits with 7 if the workload does not become
    healthy in two minutes.
    """
    if merge and replace:
        raise click.UsageError("use either --merge or --replace")
    if is_on_device and not (file.startswith("/") and "@" in name):
        example = "/srv/data shop/data@n1"
        raise click.UsageError(f"--from-device needs an absolute path and a device: {example}")
    source = backups.DeviceFolder(file) if is_on_device else Path(file)
    with open_fleet(opts.context) as fleet:
        if not replace:
            backups.restore_volume(fleet, source, name, merge=merge)
            return
        volumes_replace.replace_volume(fleet, source, name, is_yes=yes)


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME@NODE")
@FROM_OPTION
@click.option("--empty", is_flag=True, help="Start with empty volumes if the device has no copy.")
@click.option(
    "--allow-damaged", is_flag=True, help="Accept a copy whose files changed after its last sync."
)
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the replica.")
@yes_option
@global_options
def promote(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions,
    name: str,
    *,
    version: str | None,
    empty: bool,
    allow_damaged: bool,
    timeout: float | None,
    yes: bool,
) -> None:
    """Start a workload from another version of its data, however old that is.

    With --from, any version replaces the current one, even while the workload runs, and @NODE is
    optional. Without --from, the copy on NODE replaces an original that is lost.

    The workload's other volumes are promoted too. The previous data is set aside, and is neither
    merged nor deleted. If the replica must change its device and cannot fail over, this deploys a
    new revision. Exits with 7 if the replica does not become healthy in time.
    """
    wanted, node = volumes.parse_reference(name)
    if not node and version is None:
        raise click.UsageError(f"name the device too: {wanted.reference}@NODE, or use --from ID")
    request = PromoteVolumeRequest(
        deployment=wanted.deployment,
        volume=wanted.volume,
        allow_empty=empty,
        allow_damaged=allow_damaged,
    )
    with open_fleet(opts.context) as fleet:
        if version is None:
            prepared = volumes_promote.prepare_promotion(fleet, request, node)
        else:
            prepared = volumes_replace.prepare_version(fleet, request, node, version)
        volumes_promote.confirm(prepared.effects, f"promote {name}", is_yes=yes)
        volumes_promote.promote(fleet, prepared, timeout)
        source = prepared.request.source
        ends_loss = source.kind == "backup" if source else empty
        if ends_loss:  # other versions are from after a loss
            backups.end_loss_alert(fleet, prepared.request, prepared.node)


@manage_volumes.command()
@click.argument("name", metavar="DEPLOYMENT/VOLUME@NODE")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the replica.")
@leave_data_option
@yes_option
@global_options
def reattach(
    opts: GlobalOptions, name: str, *, timeout: float | None, leaves_data: bool, yes: bool
) -> None:
    """Move a replica back to the device where it left a volume behind.

    Data that the replica has written on its current device stays there, and is neither merged nor
    deleted. If it has a volume there, this needs --leave-data. This deploys a new revision, and has
    the exit codes of `edgectl deploy`.
    """
    wanted, node = volumes.parse_reference(name)
    if not node:
        raise click.UsageError(f"name the device too: {wanted.reference}@NODE")
    with open_fleet(opts.context) as fleet:
        listing = volumes.list_volumes(fleet, [node], has_sizes=False)
        row = volumes.find_volume(listing, wanted)
        replicas = fleet.snapshot.replicas()
        effective, _ = current_revision.fetch_all_running(fleet, replicas)
        left = volumes.volumes_of_moved_replicas(
            listing, fleet.snapshot.nodes(), replicas, fleet.ledger, effective
        )
        volume = next((each for each in left if each.name == row.name), None)
        if volume is None:
            problem = f"cannot reattach {row.name}: no replica moved away from this volume"
            advice = "to use the volume, list it in `volumes` of a manifest"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        if "@" in volume.slot:
            problem = f"cannot reattach {row.name}: {volume.slot} belongs to its device"
            advice = f"to use the volume, let the workload's `every` select {volume.node}"
            raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
        draft = prepare_volume_reattach(fleet, volume, leaves_data=leaves_data)
        terminal.print_message(f"{volume.slot} moves from {volume.runs_on} to {volume.node}")
        confirmation.check_repeated_jobs(draft, is_yes=yes)
        for warning in filter(None, (volume.reattach_warning, draft.repeated_jobs)):
            terminal.print_message(f"warning: {warning}")
        terminal.confirm_or_abort("Move the replica?", is_yes=yes)
        submission.sign_and_submit_deploy(fleet, draft)
        signed = draft.deployment
        arrival = deploy.Reassignment(deployment=signed, slot=volume.slot, target=volume.node)
        steps = deploy.deploy_steps(fleet.ledger.scaled(signed), moved_slot=volume.slot)
        watch.wait_for_revision(fleet, [*steps, arrival], timeout)
