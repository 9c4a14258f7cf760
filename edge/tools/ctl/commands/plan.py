"""`edgectl plan` and `edgectl diff`: preview a deploy without signing anything."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from edge.errors import EdgeError
from edge.tools.ctl.commands.shared import input_files
from edge.tools.ctl.compose.selection import ComposeOptions
from edge.tools.ctl.fleet import prefetch, sites
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import (
    GlobalOptions,
    as_written_option,
    compose_options,
    global_options,
    scope_options,
)
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.apply import changeset, folder
lazy from edge.tools.ctl.commands.shared import confirmation
lazy from edge.tools.ctl.deploy import pipeline
lazy from edge.tools.ctl.deploy.loading import deployed_lookup, manifests
lazy from edge.tools.ctl.deploy.previews import (
    brief_text,
    by_site,
    data_warnings,
    download_sizes,
    plan_text,
)
lazy from edge.tools.ctl.deploy.previews.plan import DeployPlan
lazy from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy

EXIT_CODE_CHANGED = 2
"""The exit code with ``--exit-code`` when a deploy would change something."""
EXIT_CODE_OPTION = click.option(
    "--exit-code", is_flag=True, help="Exit with 0 for no changes, 2 for changes, 1 for an error."
)


@click.command()
@input_files.file_argument
@click.option("--site", metavar="NAME", help="List the replicas and values of this site only.")
@EXIT_CODE_OPTION
@as_written_option
@scope_options
@compose_options
@global_options
def plan(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    file: Path | None,
    *,
    compose: ComposeOptions,
    scope: str | None,
    site: str | None,
    exit_code: bool,
) -> None:
    """Show what deploying FILE would change, and any problems.

    FILE defaults to tutti.toml or the Compose file in the current folder.
    If FILE is a folder, show this for each manifest that `edgectl apply` would deploy.
    -o wide adds the unchanged replicas, and the notes that are true of the running revision.
    """
    with errors_exit_as_failure(exit_code=exit_code):
        file, compose = input_files.choose(file, compose)
    with errors_exit_as_failure(exit_code=exit_code), open_fleet(opts.context) as fleet:
        fleet.requested_scope = scope
        drafts, settings = _plan_drafts(opts, fleet, file, compose)
        plans = [download_sizes.plan_with_download_sizes(fleet, each) for each in drafts]
        shown = plans
        if site is not None:
            sites.require_site(fleet.snapshot, site)
            pairs = zip(plans, drafts, strict=True)
            shown = [by_site.only_site(each, draft.impact_input, site) for each, draft in pairs]
    _show(opts, file, [_render_plan(opts, each, has_site=site is not None) for each in shown])
    for draft in drafts:
        if warning := data_warnings.replaced_project_warning(draft.running, draft.deployment):
            terminal.print_message(warning)
    _finish(opts, plans, [*settings, *_pending_deliveries(drafts)], exit_code=exit_code)


def _render_plan(opts: GlobalOptions, preview: DeployPlan, *, has_site: bool) -> object:
    if opts.is_json:
        return plan_text.plan_to_json(preview)
    if opts.is_wide:
        return plan_text.format_plan(preview)
    return brief_text.format_changes(preview, lists_replicas=has_site)


@click.command()
@input_files.file_argument
@EXIT_CODE_OPTION
@as_written_option
@compose_options
@global_options
def diff(
    opts: GlobalOptions, file: Path | None, *, compose: ComposeOptions, exit_code: bool
) -> None:
    """Show how the manifest FILE, or a folder of manifests, differs from what is deployed.

    FILE defaults to tutti.toml or the Compose file in the current folder.
    """
    with errors_exit_as_failure(exit_code=exit_code):
        file, compose = input_files.choose(file, compose)
    with errors_exit_as_failure(exit_code=exit_code), open_fleet(opts.context) as fleet:
        drafts, settings = _plan_drafts(opts, fleet, file, compose)
        plans = [each.plan for each in drafts]
    render = plan_text.diff_to_json if opts.is_json else plan_text.format_diff
    _show(opts, file, [render(each) for each in plans])
    _finish(opts, plans, settings, exit_code=exit_code)


def _plan_drafts(
    opts: GlobalOptions, fleet: Fleet, file: Path, compose: ComposeOptions
) -> tuple[Sequence[PreparedDeploy], Sequence[str]]:
    """Prepare the deployments of a manifest or folder without signing them.

    Also returns one line of text for each change to a secret or a fleet setting.
    """
    prefetched = prefetch.prefetch_plan_requests(opts.context)
    prefetch.prefetch_plan_requests.cache_clear()  # a lab runs this repeatedly in one process
    fleet.prefetch_hub_responses(
        *paths.deploy_prefetch_paths(fleet.trusted_keys.version), prefetched=prefetched
    )
    compose = deployed_lookup.with_lookup(fleet, compose)
    if file.is_dir():
        manifest_folder = folder.read_manifest_folder(file, compose)
        for warning in manifest_folder.warnings:
            terminal.print_message(warning)
        change = changeset.compute_changes(
            fleet, manifest_folder, is_dry=True, is_as_written=compose.is_as_written
        )
        if why := changeset.ownership_conflict(change, manifest_folder):
            terminal.print_message(why)
        for warning in change.label_warnings:
            terminal.print_message(f"warning: {warning}")
        rows = changeset.fleet_setting_changes(change)
        settings = [f"{name}: {what} {how}" for name, what, how in rows]
        return change.drafts, [*settings, *_secret_changes(change.drafts)]
    if opts.is_wide or opts.is_json:
        parsed = input_files.load(file, compose)
        draft = pipeline.prepare_from_manifest(fleet, parsed, compose, is_dry=True)
    else:
        parsed = manifests.load_manifest(file, compose)
        draft = confirmation.prepare_with_notices(fleet, parsed, compose, is_dry=True)
    return [draft], _secret_changes([draft])


def _secret_changes(drafts: Sequence[PreparedDeploy]) -> list[str]:
    return [f"secret/{name}: new value" for e in drafts for name in e.changed_secrets]


def _pending_deliveries(drafts: Sequence[PreparedDeploy]) -> Iterator[str]:
    """Yield a line for each secret that deploying an unchanged manifest would send to a device."""
    for draft in drafts:
        if not draft.plan.is_new_version:
            for name, devices in sorted(draft.secret_changes.to_send.items()):
                yield f"secret/{name}: send to {join_truncated(devices)}"


def _finish(
    opts: GlobalOptions, plans: Sequence[DeployPlan], settings: Sequence[str], *, exit_code: bool
) -> None:
    """Print the changes to secrets and fleet settings, then exit as ``--exit-code`` asks."""
    emit = terminal.print_message if opts.is_json else terminal.print_data
    for line in settings:
        emit(line)
    is_changed = bool(settings) or any(each.is_new_version or each.voters for each in plans)
    exit_if_changed(exit_code=exit_code, is_changed=is_changed)


def _show(opts: GlobalOptions, file: Path, results: Sequence[object]) -> None:
    """Print the result for one manifest, or the results for a folder."""
    opts.print_result(results if file.is_dir() else results[0], "\n".join(map(str, results)))


@contextmanager
def errors_exit_as_failure(*, exit_code: bool) -> Iterator[None]:
    """With ``--exit-code``, make every error exit with 1, because 2 then means "has changes"."""
    try:
        yield
    except EdgeError as error:
        if exit_code:
            raise CommandExit(ExitCode.FAILURE, str(error)) from error
        raise


def exit_if_changed(*, exit_code: bool, is_changed: bool) -> None:
    """With ``--exit-code``, exit with `EXIT_CODE_CHANGED` if there are changes."""
    if exit_code and is_changed:
        click.get_current_context().exit(EXIT_CODE_CHANGED)
