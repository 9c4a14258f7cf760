"""`edgectl rollout`: watches, pauses, promotes and rolls back rollouts."""

import sys
import time
from collections.abc import Callable
from functools import partial

import click
import msgspec

from edge.ctl.deploy import delivery, drafting, undo, watch
from edge.ctl.deploy.drafting import Content, Draft
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.hub.answers import Stage
from edge.ctl.options import DEPLOYMENTS, DURATION, Chosen, shared
from edge.ctl.output import live, tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.rollout import control, old_versions, outcome, rollout_text
from edge.ctl.rollout.control import Action
from edge.documents import Control, Deployment
from edge.placement import locality

NAME = click.argument("name", shell_complete=DEPLOYMENTS)
YES = click.option("--yes", is_flag=True, help="Skip confirmation.")


@click.group()
def rollout() -> None:
    """Watch, pause or roll back a rollout."""


@rollout.command()
@NAME
@shared
def status(opts: Chosen, name: str) -> None:
    """Show the status of the rollout of NAME."""
    with open_fleet(opts.context) as fleet:
        stage = _stage(fleet, name)
    if opts.is_json:
        terminal.show(opts.data(stage))
        return
    lines = (*rollout_text.picture(stage, time.time()), *rollout_text.trouble(stage))
    terminal.show("\n".join(lines))


@rollout.command("watch")
@NAME
@click.option("--timeout", type=DURATION, help="How long to wait (default: forever).")
@shared
def watch_it(opts: Chosen, name: str, timeout: float | None) -> None:
    """Watch the rollout of NAME until it ends.

    Ctrl-C only stops watching. Exits with 0 when it is done or awaits promotion, 6 when
    it was rolled back or is stalled, 7 on a timeout, and 8 when a newer revision was
    signed. With -o json, prints one line for each change.
    """
    with open_fleet(opts.context) as fleet:
        newest = _newest(fleet, name)
        ask: watch.Ask[Stage] = partial(fleet.hub.stage, name)
        if not watch.is_staged(newest):
            ask = watch.everywhere(fleet.hub, name, newest.workloads)
        last = watch.until_over(
            ask,
            name,
            newest.version,
            live.view(),
            timeout=timeout,
            tell=_change_printer(opts),
        )
    terminal.tell(outcome.ending(last))


@rollout.command()
@NAME
@YES
@shared
def pause(opts: Chosen, name: str, *, yes: bool) -> None:
    """Pause the rollout of NAME; no more devices are updated."""
    _sign_action(opts, name, "pause", is_yes=yes)


@rollout.command()
@NAME
@YES
@shared
def resume(opts: Chosen, name: str, *, yes: bool) -> None:
    """Resume the paused rollout of NAME, skipping what failed.

    If too few devices remain to verify the new revision, the next wave starts
    unverified, as with promote, and a failure there counts as a first failure.
    """
    _sign_action(opts, name, "resume", is_yes=yes)


@rollout.command()
@NAME
@YES
@shared
def promote(opts: Chosen, name: str, *, yes: bool) -> None:
    """Start the next wave of NAME, or switch a blue-green rollout.

    The wave starts without waiting for the previous one to pass its health checks. A
    blue-green rollout switches once, when its new replicas are up; the old ones stop
    after a while.
    """
    _sign_action(opts, name, "promote", is_yes=yes)


@rollout.command()
@NAME
@YES
@shared
def abort(opts: Chosen, name: str, *, yes: bool) -> None:
    """Abort the rollout of NAME and roll every device back."""
    _sign_action(opts, name, "abort", is_yes=yes)


@rollout.command("undo")
@NAME
@click.option("--to", type=click.IntRange(1), metavar="N", help="Revision to restore.")
@click.option("--timeout", type=DURATION, help="How long to wait.")
@YES
@shared
def take_back(
    opts: Chosen, name: str, *, to: int | None, timeout: float | None, yes: bool
) -> None:
    """Roll NAME back by deploying an earlier revision as a new one.

    The default is the previous revision. Exit codes are those of `edgectl deploy`.
    """
    with open_fleet(opts.context) as fleet:
        draft = _draft_rollback(fleet, name, to, is_yes=yes)
        delivery.refuse_hopeless(draft, allow_unplaced=False)
        delivery.confirm(draft, is_yes=yes, is_shown=True)
        delivery.hand_in(fleet, draft)
        deployed = draft.deployment
        watch.until_there(fleet, deployed, timeout, allow_unplaced=False)
    if opts.is_json:
        terminal.show(opts.data({"name": name, "version": deployed.version}))


@rollout.command()
@NAME
@shared
def history(opts: Chosen, name: str) -> None:
    """List the revisions of NAME that the hub keeps, newest first."""
    with open_fleet(opts.context) as fleet:
        rows = fleet.hub.revisions(name)
    if opts.is_json:
        terminal.show(opts.data(rows))
    else:
        terminal.show(rollout_text.history(rows))


def _sign_action(opts: Chosen, name: str, action: Action, *, is_yes: bool) -> None:
    """Sign a control action for the newest rollout, unless it would change nothing."""
    with open_fleet(opts.context) as fleet:
        newest = _newest(fleet, name)
        fleet.fetch(f"control/{name}")
        fleet.warn()
        stage = _stage(fleet, name)
        is_kept = control.is_kept(stage, newest, fleet.now())
        is_unproved = control.is_unproved(stage, newest)
        refused = control.refusal(
            stage, action, newest.version, is_kept=is_kept, is_unproved=is_unproved
        )
        if refused:
            raise Ended(Exit.FAILURE, refused)
        terminal.tell(control.intent(stage, action, is_unproved=is_unproved))
        if not is_yes and sys.stdin.isatty():
            click.confirm(f"Sign this {action}?", abort=True, err=True)
        document = _control(fleet, stage, action, is_unproved=is_unproved)
        fleet.submit(document)
    terminal.tell(control.outcome(stage, action, is_unproved=is_unproved))
    if opts.is_json:
        fields = ("name", "version", "target", "action", "wave")
        terminal.show(opts.data(tables.picked(document, fields)))


def _draft_rollback(fleet: Fleet, name: str, to: int | None, *, is_yes: bool) -> Draft:
    """Draft the next revision with the content of an earlier one."""
    newest = _newest(fleet, name)
    rows = fleet.hub.revisions(name)
    number = undo.target(newest, rows, to)
    old = old_versions.version(fleet, newest, number, rows)
    terminal.tell(f"{name}: rolling back from revision {newest.version} to {number}")
    content = Content(
        name=name,
        workloads=tuple(map(locality.without_moves, old.workloads)),
        together=old.together,
        stage=lambda made, fleet, back: undo.staged(
            msgspec.structs.replace(made, rollout=newest.rollout), fleet, back
        ),
        is_forced=number == newest.version,
    )
    inputs = drafting.learn(fleet, name, old.workloads)
    return drafting.draft(fleet, content, inputs, is_dry=False, is_yes=is_yes)


def _control(
    fleet: Fleet, stage: Stage, action: Action, *, is_unproved: bool
) -> Control:
    """Return the next control document for a rollout."""
    before = fleet.ledger.controls.get(stage.name)
    return Control(
        fleet=fleet.context.fleet,
        name=stage.name,
        version=fleet.memory.next_version(f"control/{stage.name}"),
        target=stage.version,
        action=action,
        issued_at=fleet.now(),
        wave=control.wave(stage, action, before, is_unproved=is_unproved),
        scope=fleet.scope_of(stage.name),
    )


def _newest(fleet: Fleet, name: str) -> Deployment:
    """Return the newest verified revision of a deployment."""
    fleet.sync_trust()
    fleet.fetch(f"deployment/{name}")
    fleet.warn()
    deployment = fleet.ledger.deployments.get(name)
    if deployment is None:
        problem = f"cannot find deployment {name!r}"
        raise not_found(f"{problem}; see `edgectl get deployments`")
    return deployment


def _stage(fleet: Fleet, name: str) -> Stage:
    stage, _ = fleet.hub.stage(name)
    assert stage is not None  # noqa: S101 - None needs an ETag in the request
    return stage


def _change_printer(opts: Chosen) -> Callable[[Stage], None]:
    """Return a callback that prints each change as JSON, or nothing for tables."""
    if not opts.is_json:
        return lambda _: None
    return lambda stage: terminal.show(opts.line(stage))
