"""`edgectl rollout`: watches, pauses, promotes and rolls back rollouts."""

import math
import time
from collections.abc import Callable

import click
from msgspec.structs import asdict, replace

from edge.documents import Deployment
from edge.errors import EdgeError
from edge.names import deployment_of
from edge.restarts import secret_rotation
from edge.status import rollout_status, rotation_status
from edge.tools.ctl.actions import holds, rollouts, stored_holds
from edge.tools.ctl.build import origins
from edge.tools.ctl.commands.shared import confirmation
from edge.tools.ctl.deploy import submission
from edge.tools.ctl.deploy.revisions import undo
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    DURATION_PARAM,
    GlobalOptions,
    global_options,
    leave_data_option,
    site_option,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.rollout import old_revisions, outcome, rollout_text
from edge.tools.ctl.rollout.control import RolloutAction
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.deploy import RevisionStep, Rotation, Update
from edge.util.text_utils import replace_unprintable
lazy from edge.tools.ctl.waiting import data_report


def _refuse_workload(_context: click.Context, _parameter: click.Parameter, name: str) -> str:
    if "/" in name:
        advice = f"a rollout belongs to a whole deployment, so write {deployment_of(name)}"
        raise not_found(f"there is no deployment {name!r}; {advice}")
    return name


deployment_argument = click.argument(
    "name", shell_complete=COMPLETE_DEPLOYMENTS, callback=_refuse_workload
)


@click.group()
def rollout() -> None:
    """Watch, pause or roll back a rollout, or hold a site."""


@rollout.command()
@deployment_argument
@global_options
def status(opts: GlobalOptions, name: str) -> None:
    """Show the status of the rollout or secret rotation of NAME."""
    with open_fleet(opts.context) as fleet:
        view = rollouts.fetch_rollout(fleet, name)
        progress = rotation_status.rotation_progress(name, fleet.snapshot.replicas(name))
        data_lines = [] if opts.is_json else _describe_data(fleet, view)
    lines = [*rollout_text.live_view_lines(view, time.time()), *rollout_text.format_failures(view)]
    if progress.is_active and view.phase in {"done", "idle"}:
        phase = "paused" if progress.failed else "rolling"
        view = replace(view, phase=phase, reason=progress.summary)
        lines = []
    elif view.phase == "done" and (view.switches or outcome.updating_replicas(view)):
        view = replace(view, phase="rolling")
    if progress.is_active or progress.offline:
        lines += (f"{name}: {progress.summary}", *(f"  {line}" for line in progress.details))
        if progress.failed:
            lines.append(f"→ {progress.advice}")
    opts.print_result(view, "\n".join([*lines, *data_lines]))


@rollout.command("watch")
@deployment_argument
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait (default: forever).")
@global_options
def watch_rollout(opts: GlobalOptions, name: str, timeout: float | None) -> None:
    """Watch the rollout or secret rotation of NAME until it ends.

    Ctrl-C only stops watching. Exits with 0 when it is done or awaits promotion, 6 when
    it was rolled back or is stalled, 7 on a timeout, and 8 when a newer revision was
    signed. With -o json, prints one line for each change.
    """
    with open_fleet(opts.context) as fleet:
        newest = fleet.snapshot.require_deployment(name)
        newest = fleet.ledger.scaled(newest)
        steps: list[RevisionStep] = [Update(deployment=newest)]
        if secret_rotation.rotating_names(newest):
            steps.insert(0, Rotation(deployment=newest))
        if timeout is None and not outcome.has_staged_rollout(newest):
            timeout = math.inf
        watch.wait_for_revision(fleet, steps, timeout, _change_printer(opts), is_verbose=True)


@rollout.command()
@deployment_argument
@yes_option
@global_options
def pause(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Pause the rollout of NAME; no more devices are updated."""
    _sign_action(opts, name, "pause", is_yes=yes)


@rollout.command()
@deployment_argument
@yes_option
@global_options
def resume(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Resume the paused rollout of NAME, skipping the replicas that failed.

    If too few devices are left to health-check the new revision, the next wave of devices is
    updated without that check, as with `rollout promote`. A failure in that wave is then handled
    like the rollout's first failure.
    """
    _sign_action(opts, name, "resume", is_yes=yes)


@rollout.command()
@deployment_argument
@yes_option
@global_options
def promote(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Update the next wave of devices now, or switch over a blue-green rollout.

    The next wave starts without waiting for the previous wave to pass its health checks. A
    blue-green rollout of NAME switches to the new replicas once they are up, and stops the old
    replicas after a while.
    """
    _sign_action(opts, name, "promote", is_yes=yes)


@rollout.command()
@deployment_argument
@yes_option
@global_options
def abort(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Abort the rollout of NAME and roll every device back."""
    _sign_action(opts, name, "abort", is_yes=yes)


@rollout.command("undo")
@deployment_argument
@click.option("--to", type=click.IntRange(1), metavar="N", help="Revision to restore.")
@click.option(
    "--now", "is_now", is_flag=True, help="Ignore waves, update windows and busy replicas."
)
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait.")
@leave_data_option
@yes_option
@global_options
def roll_back(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    *,
    to: int | None,
    is_now: bool,
    timeout: float | None,
    leaves_data: bool,
    yes: bool,
) -> None:
    """Roll NAME back by deploying an earlier revision as a new one.

    The default is the previous revision, not counting those of `edgectl move`. With --to, that
    revision is restored. Either way, scaled and stopped workloads stay so, and held sites keep
    their revision. If an earlier undo is still on its way, --now finishes that one. Exit codes are
    those of `edgectl deploy`.
    """
    with open_fleet(opts.context) as fleet:
        if is_now and (revision := rollouts.find_unfinished_undo(fleet, name, to)):
            terminal.confirm_or_abort(f"Finish revision {revision.version} now?", is_yes=yes)
            rollouts.finish_undo(fleet, revision, timeout)
        else:
            draft = rollouts.prepare_undo(fleet, name, to, is_now=is_now, leaves_data=leaves_data)
            confirmation.confirm_deploy(draft, is_yes=yes, is_shown=True, is_wide=opts.is_wide)
            rollouts.submit_undo(fleet, draft, timeout, is_now=is_now)
            revision = draft.deployment
    opts.print_json({"name": name, "version": revision.version})


@rollout.command()
@deployment_argument
@site_option
@click.option("--to", type=click.IntRange(1), metavar="N", help="Revision to hold the site on.")
@click.option("--off", "is_off", is_flag=True, help="End the hold, and update the site.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait.")
@leave_data_option
@yes_option
@global_options
def hold(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    site: str,
    *,
    to: int | None,
    is_off: bool,
    timeout: float | None,
    leaves_data: bool,
    yes: bool,
) -> None:
    """Keep one site on the revision that it runs, through later deploys and rollbacks of NAME.

    A half-updated site is held on the newer revision. Exit codes are those of `edgectl deploy`.
    """
    if not site:
        raise click.UsageError("name the site with --site; `edgectl status` lists the held ones")
    if to and is_off:
        raise click.UsageError("use either --to or --off")
    with open_fleet(opts.context) as fleet:
        prepared = holds.prepare(fleet, name, site, to, is_off=is_off, leaves_data=leaves_data)
        signed = prepared.current.effective
        held_at = prepared.order.held_at or None
        for warning in prepared.warnings:
            terminal.print_message(f"warning: {warning}")
        if is_off and site in signed.held_sites:  # UNTIL 0.8.0: a hold of release 0.6.0
            draft = stored_holds.prepare_release(
                fleet, prepared.current, site, leaves_data=leaves_data
            )
            confirmation.confirm_deploy(draft, is_yes=yes, is_wide=opts.is_wide)
            submission.sign_and_submit_deploy(fleet, draft)
            submission.wait_for_deploy(fleet, draft, timeout, allow_unplaced=False)
            signed = draft.deployment
        elif prepared.is_new:
            action = f"Hold {name} on revision {held_at}" if held_at else f"End the hold of {name}"
            terminal.confirm_or_abort(f"{action} at site {site}?", is_yes=yes)
        holds.submit(fleet, prepared, timeout)
    state = f"held on revision {held_at}" if held_at else "not held"
    terminal.print_message(f"{name}: site {site} is {state}")
    opts.print_json({"name": name, "version": signed.version, "site": site, "held_at": held_at})


@rollout.command()
@deployment_argument
@global_options
def history(opts: GlobalOptions, name: str) -> None:
    """List the revisions of NAME that the hub keeps, newest first."""
    with open_fleet(opts.context) as fleet:
        rows = fleet.hub.revisions(name)
        verified = list(old_revisions.fetch_signed_revisions(fleet, name, rows))
    signers = {each.version: names for each, names in verified}
    revisions = [each for each, _ in verified if isinstance(each, Deployment)]
    notes = {each.version: each.note for each in revisions}
    data = [
        asdict(row)
        | {"signed_by": signers.get(row.version, ""), "note": notes.get(row.version, "")}
        for row in rows
    ]
    texts = {
        each.version: ", ".join(filter(None, (each.note, undo.summarise_commands(each))))
        for each in revisions
    }
    images = origins.describe_new_images(revisions)
    opts.print_result(data, rollout_text.format_history(rows, texts, signers, images))


def _sign_action(opts: GlobalOptions, name: str, action: RolloutAction, *, is_yes: bool) -> None:
    """Sign and submit a pause, resume, promote or abort order; raise if it would do nothing."""
    with open_fleet(opts.context) as fleet:
        prepared = rollouts.prepare_control(fleet, name, action)
        terminal.print_message(prepared.preview)
        terminal.confirm_or_abort(f"Sign this {action}?", is_yes=is_yes)
        rollouts.submit_control(fleet, prepared)
    fields = ("name", "version", "target", "action", "wave")
    opts.print_json(tables.pick_fields(prepared.order, fields))


def _describe_data(fleet: Fleet, view: RolloutView) -> list[str]:
    """Return what a failed update means for the volumes; nothing for any other rollout."""
    has_failed = view.phase in rollout_status.ROLLED_BACK_PHASES or outcome.failed_replicas(view)
    if not has_failed or view.version == 1:
        return []
    try:
        deployment = fleet.snapshot.require_deployment(view.name)
    except EdgeError:  # the status itself needs no verified revision
        return []
    lines = data_report.describe_failure(fleet, deployment, may_wait=False)
    return [replace_unprintable(line) for line in lines]


def _change_printer(opts: GlobalOptions) -> Callable[[RolloutView], None]:
    """Return a callback that prints each rollout change as JSON; a no-op without ``-o json``."""
    if not opts.is_json:
        return lambda _: None
    return lambda stage: terminal.print_data(opts.format_stream_item(stage))
