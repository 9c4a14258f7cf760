"""`edgectl apply`, `pin` and `show`: deploy a folder, pin image digests, print a manifest."""

import shlex
from collections.abc import Sequence
from contextlib import ExitStack, nullcontext
from functools import cache
from pathlib import Path

import click
from msgspec.structs import replace

from edge.errors import ConfigError, ManifestError
from edge.model import control_labels
from edge.status import rollout_status
from edge.tools.ctl.apply import changeset, export, mounted_files, promotion
from edge.tools.ctl.apply.changeset import ChangeSet
from edge.tools.ctl.apply.folder import read_manifest_folder, write_pinned_builds
from edge.tools.ctl.commands.plan import EXIT_CODE_OPTION, errors_exit_as_failure, exit_if_changed
from edge.tools.ctl.commands.shared import confirmation
from edge.tools.ctl.compose.selection import ComposeOptions
from edge.tools.ctl.deploy import submission
from edge.tools.ctl.deploy.loading import deployed_lookup, local_folders, manifests
from edge.tools.ctl.deploy.previews import data_warnings
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import (
    DURATION_PARAM,
    GlobalOptions,
    allow_unplaced_option,
    as_written_option,
    build_options,
    deployment_argument,
    global_options,
    leave_data_option,
    scope_options,
    yes_option,
)
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.operation import DEFAULT_TIMEOUT
from edge.util import files
from edge.util.text_utils import join_truncated, pluralise


def _check_folder(_ctx: click.Context, _param: click.Parameter, path: Path) -> Path:
    """Check that the argument is a folder; for a Kubernetes file, suggest `edgectl import`."""
    if not path.is_file():
        return path
    try:
        manifests.refuse_kubernetes(path)
    except ManifestError as error:
        raise click.BadParameter(str(error)) from error
    raise click.BadParameter(f"{path} is a file; name its folder, or use `edgectl deploy`")


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True), callback=_check_folder)
@click.option("--prune", is_flag=True, help="Delete deployments not in FOLDER.")
@click.option("--adopt", is_flag=True, help="Take over deployments applied from another folder.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for each deployment.")
@yes_option
@allow_unplaced_option
@leave_data_option
@as_written_option
@scope_options
@build_options
@EXIT_CODE_OPTION
@global_options
def apply(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    folder: Path,
    scope: str | None,
    prune: bool,
    adopt: bool,
    timeout: float | None,
    yes: bool,
    allow_unplaced: bool,
    leaves_data: bool,
    as_written: bool,
    compose: ComposeOptions,
    exit_code: bool,
) -> None:
    """Deploy every changed manifest in FOLDER, and watch the rollouts.

    All files are validated before anything is signed. An optional fleet.toml in FOLDER sets device
    labels, and each site's settings, values and voters. --prune deletes the deployments that
    were applied from this folder earlier and whose manifests are gone. An image is built only if
    images.lock does not pin it yet, or with --build, --no-cache or --pull.
    """
    with errors_exit_as_failure(exit_code=exit_code), ExitStack() as stack:
        # The fleet is opened at its first use, so that an invalid folder is reported without one.
        get_fleet = cache(lambda: stack.enter_context(open_fleet(opts.context)))
        compose = deployed_lookup.with_lazy_lookup(lambda: nullcontext(get_fleet()), compose)
        manifest_folder = read_manifest_folder(folder, compose)
        for warning in manifest_folder.warnings:
            terminal.print_message(warning)
        has_queried = get_fleet.cache_info().currsize > 0
        fleet = get_fleet()
        fleet.requested_scope = scope
        if not has_queried:  # a prefetch opens a new connection
            fleet.prefetch_hub_responses(*paths.deploy_prefetch_paths(fleet.trusted_keys.version))
        change = changeset.compute_changes(
            fleet,
            manifest_folder,
            is_pruned=prune,
            is_as_written=as_written,
            leaves_data=leaves_data,
        )
        terminal.print_lines(changeset.format_changes(change))
        fleet_name = fleet.context.fleet
        if not adopt and (why := changeset.ownership_conflict(change, manifest_folder)):
            raise ConfigError(f"cannot apply {folder} to fleet {fleet_name!r}: {why}")
        for draft in change.changed_deploys:
            _check_deploy(draft, allow_unplaced=allow_unplaced, is_yes=yes)
        for warning in change.label_warnings:
            terminal.print_message(f"warning: {warning}")
        _confirm_changes(change, fleet_name, is_yes=yes)
        site_error = changeset.submit_changes(fleet, change, timeout)
        workloads = (each for draft in change.drafts for each in draft.deployment.workloads)
        if message := write_pinned_builds(manifest_folder, workloads):
            terminal.print_message(message)
        watched = change.watched_deploys
        _watch_deployments(fleet, watched, timeout, allow_unplaced=allow_unplaced)
        _watch_deletions(fleet, change, DEFAULT_TIMEOUT if timeout is None else timeout)
        if site_error:
            raise CommandExit(site_error.code, "not all settings of the sites are in effect")
    exit_if_changed(exit_code=exit_code, is_changed=bool(change.count))


@click.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@global_options
def pin(opts: GlobalOptions, folder: Path) -> None:
    """Pin FOLDER's images to the digests that are healthy in staging.

    Staging is the manifest folder named by images_from in fleet.toml. Use --context to select the
    staging fleet. The digests are written to images.lock, and take effect with `edgectl apply
    FOLDER`.
    """
    with open_fleet(opts.context) as fleet:
        digests = promotion.pin_images(fleet, folder)
    opts.print_table(digests, ("IMAGE", "DIGEST"), sorted(digests.items()))
    terminal.print_message(f"to deploy the images, run `edgectl apply {shlex.quote(str(folder))}`")


@click.command("show")
@deployment_argument
@click.option(
    "--into",
    type=click.Path(path_type=Path, file_okay=False),
    help="Write the manifest and its files to this folder.",
)
@global_options
def show(opts: GlobalOptions, name: str, into: Path | None) -> None:
    """Print the current manifest of deployment NAME."""
    with open_fleet(opts.context) as fleet:
        deployment = fleet.snapshot.require_deployment(name)
        ordered = stopped_sites.describe_overrides(fleet.ledger.fleet_order(name), deployment)
    for workload in deployment.workloads:
        if override := ordered.get(workload.name) or overrides.describe_override(workload):
            terminal.print_message(f"note: {workload.name} {override}; the manifest omits that")
    written = map(overrides.without_overrides, deployment.workloads)
    workloads = tuple(map(control_labels.without_leave_data, written))
    exported = export.export_manifest(replace(deployment, workloads=workloads))
    mounted = mounted_files.entries_by_path(workloads)
    if into is not None and any(each.folder_images for each in workloads):
        problem = f"cannot export {name} with its files: its large folders are stored as images"
        raise ConfigError(f"{problem}; leave out --into, and copy the folders with `edgectl cp`")
    if into is None:
        terminal.print_data(exported.text.rstrip())
        for file_name in (*exported.files, *exported.folders, *(["the mounts"] if mounted else [])):
            terminal.print_message(f"note: use --into FOLDER to also get {file_name}")
        return
    into.mkdir(parents=True, exist_ok=True)
    for file, text in {f"{name}.toml": exported.text, **exported.files}.items():
        files.create(into / file, text.encode())
        terminal.print_message(f"{into / file}")
    for source, contents in exported.folders.items():
        local_folders.write_folder(into / source, contents)
        terminal.print_message(f"{into / source}/")
    for path, entry in mounted.items():
        local_folders.write_entry(into / path, entry)
        terminal.print_message(f"{into / path}")


def _check_deploy(draft: PreparedDeploy, *, allow_unplaced: bool, is_yes: bool) -> None:
    """Raise if a revision must not be signed, and print its warnings."""
    submission.check_schedulable(draft, allow_unplaced=allow_unplaced)
    submission.check_can_wait_while_busy(draft)
    advice = "choose a device with `require` under x-edge in the Compose file"
    confirmation.confirm_data_location(draft, is_yes=is_yes, advice=advice)
    confirmation.check_repeated_jobs(draft, is_yes=is_yes)
    if warning := data_warnings.replaced_project_warning(draft.running, draft.deployment):
        terminal.print_message(warning)
    for warning in draft.plan.warnings:
        terminal.print_message(f"warning: {draft.plan.name}: {warning}")


def _confirm_changes(change: ChangeSet, fleet: str, *, is_yes: bool) -> None:
    """Ask for confirmation on a terminal; without one, deletions require ``--yes``."""
    if is_yes or not change.count:
        return
    if terminal.is_interactive():
        question = f"Apply {pluralise(change.count, 'change')} to fleet {fleet}?"
        click.confirm(question, abort=True, err=True)
    elif change.deletions:
        names = join_truncated(each.name for each in change.deletions)
        raise CommandExit(ExitCode.FAILURE, f"cannot delete {names}: confirm with --yes")


def _watch_deletions(fleet: Fleet, change: ChangeSet, timeout: float) -> None:
    for tombstone in change.deletions:
        watch.wait_for_deletion(fleet.hub, tombstone.name, tombstone.version, timeout)


def _watch_deployments(
    fleet: Fleet, drafts: Sequence[PreparedDeploy], timeout: float | None, *, allow_unplaced: bool
) -> None:
    """Watch each deployment until its rollout finishes; then raise if any of them failed."""
    failed: list[CommandExit] = []
    for draft in drafts:
        if draft.has_failed:
            retry = rollout_status.retry_command(draft.plan.name, draft.plan.version)
            terminal.print_message(f"{draft.plan.name} is unchanged, but failed; retry: `{retry}`")
        explained = draft.plan.unplaced if draft.plan.is_new_version else ()
        try:
            submission.wait_for_deploy(
                fleet, draft, timeout, allow_unplaced=allow_unplaced, explained=explained
            )
        except CommandExit as error:
            terminal.print_message(str(error))
            failed.append(error)
    if failed:
        raise CommandExit(failed[0].code, f"{len(failed)} of {len(drafts)} deployments failed")
