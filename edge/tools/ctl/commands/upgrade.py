"""`edgectl upgrade`: upgrades edge-node and firmware images, and controls their rollout."""

import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
from msgspec.structs import replace

from edge.api.upgrades import UpgradeProgress
from edge.documents import schemas
from edge.documents.upgrades import Release, Upgrade
from edge.errors import ManifestError
from edge.manifest.parser import MAX_MANIFEST_BYTES
from edge.tools.ctl.commands.image import RECIPES_OPTION
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.home import contexts
from edge.tools.ctl.options import (
    DURATION_PARAM,
    DefaultCommandGroup,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import live, tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.upgrade import orders, plan, sources, upgrade_file
from edge.tools.ctl.upgrade.downgrades import check_downgrade
from edge.tools.ctl.upgrade.release_store import LocalRelease
from edge.tools.ctl.upgrade.session import STREAM, UpgradeSession
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.loop import Poller
from edge.tools.ctl.waiting.operation import Progress
from edge.tools.ctl.waiting.upgrade import FleetUpgrade, format_progress
from edge.util.text_utils import join_truncated

FILE_TYPE = click.Path(exists=True, dir_okay=False, path_type=Path)
TIMEOUT_OPTION = click.option(
    "--timeout", type=DURATION_PARAM, help="How long to wait (default: forever)."
)


@click.group(cls=DefaultCommandGroup)
def upgrade() -> None:
    """Upgrade edge-node or the system of devices.

    Without a command, `edgectl upgrade [FILE] [OPTIONS]` runs `edgectl upgrade start`.
    """


@upgrade.command()
@click.argument("file", required=False, type=FILE_TYPE)
@click.option(
    "--package", "packages", multiple=True, type=FILE_TYPE, help="A tutti-node .deb; repeatable."
)
@click.option("--dry-run", is_flag=True, help="Show the plan; upload and sign nothing.")
@RECIPES_OPTION
@TIMEOUT_OPTION
@yes_option
@global_options
def start(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    file: Path | None,
    *,
    packages: Sequence[Path],
    dry_run: bool,
    recipes: Path,
    timeout: float | None,
    yes: bool,
) -> None:
    """Sign an upgrade to the releases in FILE (upgrade.toml), and watch it.

    Unless packages are named, packaged devices get the edge-node of this edgectl's release.
    Unchanged releases sign nothing, unless their upgrade failed. Exit codes are those of
    `upgrade watch`.
    """
    if file and file.suffix.lower() == ".deb":
        raise click.UsageError(f"{file} is a package; write --package {file}")
    text = contexts.read_text(file, MAX_MANIFEST_BYTES, ManifestError) if file else ""
    root = upgrade_file.parse(text, str(file or ""))
    rollout = upgrade_file.read_rollout(root)
    with open_fleet(opts.context) as fleet, tempfile.TemporaryDirectory() as work:
        session = UpgradeSession(fleet)
        kinds = set(filter(None, map(plan.device_kind, session.nodes)))
        local = sources.read_packages(fleet, root, packages, kinds, Path(work))
        local += sources.build_systems(
            root, recipes.resolve(), session.nodes, terminal.print_message
        )
        resolve = partial(upgrade_file.resolve_waves, rollout, nodes=session.nodes, file=str(file))
        offered = [each.release for each in local]
        draft = session.draft(offered, resolve)
        if draft is session.before and upgrade_file.differs(rollout, draft.rollout):
            terminal.print_message("note: changes to [rollout] take effect with the next release")
        if dry_run:
            preview = session.preview(draft, local)
            opts.print_result(preview, "\n".join(plan.format_plan(preview)))
            return
        _sign(session, draft, local, is_yes=yes)
    with open_fleet(opts.context) as fleet:  # the built files are gone before the long wait
        last = _watch(fleet, draft, timeout) if draft.target else session.progress
    _require_no_later_debian(session, offered, "the upgrade was not installed")
    opts.print_json(last)


@upgrade.command()
@global_options
def status(opts: GlobalOptions) -> None:
    """Show the progress of the newest upgrade."""
    with open_fleet(opts.context) as fleet:
        current = fleet.hub.get_upgrade_progress()[0] or UpgradeProgress()
    text = "\n  ".join(format_progress(current))
    if names := join_truncated(current.without_updater):
        text += f"\n  no updater: {names}"
    opts.print_result(current, text)


@upgrade.command("watch")
@TIMEOUT_OPTION
@global_options
def watch_upgrade(opts: GlobalOptions, timeout: float | None) -> None:
    """Watch the newest upgrade until it ends.

    Ctrl-C only stops watching. Exits with 0 when it is complete, 6 when it is paused or rolled
    back or a device has failed or is stuck, 7 on a timeout, and 8 when a newer upgrade was
    signed. With -o json, prints one line for each change.
    """
    with open_fleet(opts.context) as fleet:
        ledger = fleet.snapshot.documents(STREAM)
        if ledger.upgrade is None:
            raise not_found("cannot find a valid upgrade; start one with `edgectl upgrade`")
        _watch(fleet, ledger.upgrade, timeout, opts)


@upgrade.command()
@yes_option
@global_options
def pause(opts: GlobalOptions, *, yes: bool) -> None:
    """Pause the upgrade; devices that are switching finish first."""
    _run_action(opts, "pause", is_yes=yes)


@upgrade.command()
@yes_option
@global_options
def resume(opts: GlobalOptions, *, yes: bool) -> None:
    """Resume a paused or halted upgrade, skipping the devices that hold it up."""
    _run_action(opts, "resume", is_yes=yes)


@upgrade.command()
@yes_option
@global_options
def promote(opts: GlobalOptions, *, yes: bool) -> None:
    """Open the next wave now, skipping the devices that hold it up."""
    _run_action(opts, "promote", is_yes=yes)


@upgrade.command()
@TIMEOUT_OPTION
@yes_option
@global_options
def abort(opts: GlobalOptions, *, timeout: float | None, yes: bool) -> None:
    """Return each upgraded device to the release that it ran before.

    Waits for the result, and exits with 6 if a device cannot go back.
    """
    _run_action(opts, "abort", is_yes=yes, timeout=timeout)


@upgrade.command()
@TIMEOUT_OPTION
@yes_option
@global_options
def undo(opts: GlobalOptions, *, timeout: float | None, yes: bool) -> None:
    """Roll out the releases of the previous upgrade as a new one; abort if there are none."""
    with open_fleet(opts.context) as fleet:
        session = UpgradeSession(fleet)
        before = session.require_upgrade()
        if session.trusted and (earlier := orders.releases_to_restore(before)):
            outcome = f"upgrade {before.target} was not undone"
            if all(plan.left_out_reason(each, earlier) for each in session.nodes):
                _require_no_later_debian(session, earlier, outcome)
            draft = session.draft(earlier, partial(upgrade_file.add_canaries, before.rollout))
            _sign(session, draft, (), is_yes=yes)
            last = _watch(fleet, draft, timeout)
            _require_no_later_debian(session, earlier, outcome)
            opts.print_json(last)
            return
        # UNTIL 0.8.0: the devices return to the release of their installation, as old as 0.6.0.
        check_downgrade(fleet, schemas.OLDEST_SCHEMA, f"cannot undo upgrade {before.target}")
    _run_action(opts, "abort", is_yes=yes, timeout=timeout)


def _require_no_later_debian(
    session: UpgradeSession, offered: Sequence[Release], outcome: str
) -> None:
    """Exit with 6 if devices are left out because they have committed a later Debian release."""
    kept = [n.name for n in session.nodes if any(plan.lower_debian_reason(n, e) for e in offered)]
    if kept:
        problem = f"{outcome} on {join_truncated(kept)}"
        cause = "a device cannot go back once it has committed a later Debian release"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}: {cause}")


def _sign(
    session: UpgradeSession, draft: Upgrade, local: Sequence[LocalRelease], *, is_yes: bool
) -> None:
    """Print the plan, upload the releases, and sign the upgrade if it is new."""
    preview = session.preview(draft, local)
    for line in plan.format_plan(preview):
        terminal.print_message(line)
    if preview.is_changed:
        session.confirm_replacement(is_yes=is_yes)
        terminal.confirm_or_abort("Sign this upgrade?", is_yes=is_yes)
    if draft.target:  # also if unchanged, because the hub may have lost a release
        session.upload(draft, local)
    if preview.is_changed:
        session.fleet.submit(draft)
    result = f"upgrade {draft.target} accepted" if preview.is_changed else "nothing was signed"
    terminal.print_message(result)


def _run_action(
    opts: GlobalOptions, action: orders.Action, *, is_yes: bool, timeout: float | None = None
) -> None:
    with open_fleet(opts.context) as fleet:
        session = UpgradeSession(fleet)
        before = session.require_upgrade()
        order = orders.apply_action(before, session.progress, action)
        if order.action != "abort" and not session.trusted:
            problem = f"cannot {action} upgrade {before.target}: its signer is no longer authorised"
            raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem}; run `edgectl upgrade` again")
        order = order if session.trusted else replace(order, fallback=())  # or `undo` would sign it
        if skipped := sorted({*order.skipped} - {*before.skipped}):
            terminal.print_message(f"warning: the upgrade will skip {', '.join(skipped)}")
        terminal.confirm_or_abort(f"{action.capitalize()} upgrade {before.target}?", is_yes=is_yes)
        version = fleet.store.next_document_version(STREAM)
        order = replace(order, version=version, issued_at=fleet.now())
        fleet.submit(order)
        terminal.print_message(f"upgrade {order.target}: {action} accepted")
        fields = ("version", "target", "action", "wave", "skipped")
        opts.print_json(tables.pick_fields(order, fields))
        if action == "abort":
            _watch(fleet, order, timeout, is_abort=True)


def _watch(
    fleet: Fleet,
    signed: Upgrade,
    timeout: float | None,
    opts: GlobalOptions | None = None,
    *,
    is_abort: bool = False,
) -> UpgradeProgress:
    """Return the final progress of a successful upgrade; with ``opts``, stream the changes."""
    view = live.create_progress_view()
    shown: UpgradeProgress | None = None

    def show(status: UpgradeProgress, progress: Progress) -> None:
        nonlocal shown
        if status == shown or not progress.lines:
            return
        shown = status
        view.show([f"  {line}" for line in progress.lines], progress.lines)
        if opts and opts.is_json:
            terminal.print_data(opts.format_stream_item(status))

    operation = FleetUpgrade(target=signed.target, version=signed.version, is_abort=is_abort)
    return loop.wait(operation, Poller(fleet.hub.get_upgrade_progress), timeout, show)
