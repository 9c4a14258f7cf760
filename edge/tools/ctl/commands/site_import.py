"""`edgectl site import`: creates and updates sites from a spreadsheet."""

import zoneinfo
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.status.site_settings import read_settings
from edge.tools.ctl.apply import site_changes, site_plan, site_sheet
from edge.tools.ctl.apply.site_plan import SitePlan
from edge.tools.ctl.apply.site_sheet import SiteSheet
from edge.tools.ctl.commands.shared import site_join_files
from edge.tools.ctl.commands.shared.encryption_options import (
    EncryptionLabels,
    check_choice,
    encryption_options,
)
from edge.tools.ctl.commands.shared.join_tokens import TokenRequest
from edge.tools.ctl.commands.shared.site_join_files import JoinFolder
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import (
    DURATION_PARAM,
    LIFETIME_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import not_found
from edge.util import files
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import DAY, MIB

FILE_BYTES_MAX = 16 * MIB
DEFAULT_USES = 2  # a device and its standby
DEFAULT_LIFETIME = 7 * DAY  # the files have to reach many sites


@click.command("import")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--dry-run", is_flag=True, help="Show the plan; sign and write nothing.")
@click.option("--clear-empty", is_flag=True, help="Remove the settings whose cells are empty.")
@click.option("--reset", is_flag=True, help="Replace the records that the hub has lost.")
@click.option(
    "--join-files",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="Write FOLDER/SITE.toml for each site that has no device and no such file.",
)
@click.option(
    "--uses",
    type=click.IntRange(1, 1_000_000),
    help=f"How many devices may join with each file (default: {DEFAULT_USES}).",
)
@click.option("--expires", type=LIFETIME_PARAM, help="How long each file is valid (default: 7d).")
@click.option("--approve", is_flag=True, help="Let the new devices run nothing until approved.")
@encryption_options
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait for the devices.")
@yes_option
@global_options
def import_sites(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    file: Path,
    dry_run: bool,
    clear_empty: bool,
    reset: bool,
    join_files: Path | None,
    uses: int | None,
    expires: float | None,
    approve: bool,
    encryption: EncryptionLabels,
    timeout: float | None,
    yes: bool,
) -> None:
    """Create and update sites from a CSV file with one row for each.

    The column `site` has the name. The columns timezone, opens, lasts, address, dns and
    failure_timeout are settings. Any other column is a value, which a manifest uses as @{column}.

    An empty cell, a missing column and a missing row change nothing. If any row is wrong, no site
    is changed. The command is safe to repeat.
    """
    if join_files is None and (uses or expires or approve or encryption):
        raise click.UsageError("--uses, --expires, --approve and --encrypt need --join-files")
    sheet = _read_sheet(file)
    with open_fleet(opts.context) as fleet:
        plan = _plan(fleet, file, sheet, clears_empty=clear_empty, is_reset=reset)
        folder = None
        if join_files:
            folder = site_join_files.inspect_folder(fleet, join_files, sheet.rows)
        if folder:
            site_join_files.require_same_encryption(folder, encryption)
            check_choice(fleet, encryption, folder.missing)
        _print_plan(fleet, sheet, plan, folder)
        if not dry_run:
            if plan.documents or (folder and folder.missing):
                terminal.confirm_or_abort("Import these sites?", is_yes=yes)
            terms = TokenRequest(
                site="",
                labels=encryption or {},
                lifetime=expires or DEFAULT_LIFETIME,
                uses=uses or DEFAULT_USES,
                needs_approval=approve,
            )
            _submit(fleet, plan, folder, terms, timeout)
    result = [{"site": e.site, "action": e.action, "changes": e.differences} for e in plan.changes]
    summary = site_plan.summarise(plan)
    opts.print_result(result, f"{summary} (dry run)" if dry_run else summary)


def _read_sheet(file: Path) -> SiteSheet:
    content = files.read(file, at_most=FILE_BYTES_MAX)
    if content is None:
        raise not_found(f"cannot import {file}: there is no such file")
    try:
        return site_sheet.read_sheet(content)
    except ValueError as error:
        raise ConfigError(f"cannot import {file}: {error}") from error


def _plan(
    fleet: Fleet, file: Path, sheet: SiteSheet, *, clears_empty: bool, is_reset: bool
) -> SitePlan:
    """Return the sheet's plan; print every mistake and raise if it has any."""
    read_stored = partial(read_settings, fleet.snapshot.documents(*site_changes.SETTINGS_BY_PREFIX))
    zones = zoneinfo.available_timezones() if "timezone" in sheet.columns else ()
    wanted = site_sheet.wanted_settings(sheet, read_stored, zones, clears_empty=clears_empty)
    plan = site_changes.plan(fleet, wanted, can_create=True, is_reset=is_reset)
    if problems := site_sheet.find_problems(sheet, plan):
        for line in site_sheet.format_problems(sheet, problems):
            terminal.print_message(line)
        rows = pluralise(len({each.row for each in problems}), "row")
        raise ConfigError(f"cannot import {file}: correct {rows}; nothing was changed")
    return plan


def _print_plan(fleet: Fleet, sheet: SiteSheet, plan: SitePlan, folder: JoinFolder | None) -> None:
    sites = fleet.snapshot.sites()
    used_keys = {key for site in sites for key in read_settings(fleet.ledger, site)}
    if columns := list(site_sheet.describe_columns(sheet, plan, used_keys)):
        header = ("COLUMN", "IMPORTED AS", "ADDED", "CHANGED", "REMOVED")
        terminal.print_lines(tables.format_table(header, columns))
    if created := [each.site for each in plan.changes if each.action == "create"]:
        # The last one is named, because it may be a total or a note below the table.
        names = join_truncated(created[:-1]) + (", " if created[1:] else "") + created[-1]
        terminal.print_message(f"create {pluralise(len(created), 'site')}: {names}")
    updates = replace(plan, changes=tuple(e for e in plan.changes if e.action == "update"))
    for subject, key, change in site_plan.describe(updates):
        terminal.print_message(f"{subject} {key}: {change}" if key else change)
    if kept := join_truncated(site_sheet.list_kept_cells(sheet, plan)):
        advice = "to remove it, add --clear-empty"
        terminal.print_message(f"note: an empty cell keeps what is stored ({kept}); {advice}")
    if folder and folder.missing:
        terminal.print_message(f"write {pluralise(len(folder.missing), 'join file')}")
    if folder and folder.unusable:
        problem = f"expired or revoked join files: {join_truncated(folder.unusable)}"
        advice = f"delete them from {folder.path}, and import again"
        terminal.print_message(f"warning: {problem}; {advice}")


def _submit(
    fleet: Fleet,
    plan: SitePlan,
    folder: JoinFolder | None,
    terms: TokenRequest,
    timeout: float | None,
) -> None:
    if folder:
        site_join_files.create_folder(folder)
    site_changes.submit(fleet, plan, timeout)
    if not folder:
        return
    try:
        site_join_files.complete_folder(fleet, folder, terms)
    except BaseException:
        problem = "the sites are imported, but their join files are not complete"
        terminal.print_message(f"edgectl: {problem}; repeat the command to finish")
        raise
    if folder.missing:
        written = f"wrote {pluralise(len(folder.missing), 'join file')} to {folder.path}"
        until = tables.format_time(fleet.now() + terms.lifetime)
        limits = f"each admits {pluralise(terms.uses, 'device')} until {until} UTC"
        terminal.print_message(f"{written}; {limits}, so keep them secret")
