"""Confirms a planned deploy with the user, then signs and submits it."""

import sys

import click

from edge.ctl.deploy import calls, data_warnings, plan_text
from edge.ctl.deploy.drafting import Draft
from edge.ctl.deploy.plan import Change
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.secrets import newcomers
from edge.documents import Document
from edge.legible import few


def refuse_hopeless(draft: Draft, *, allow_unplaced: bool) -> None:
    """Raise if a workload would run nowhere, before a revision number is used up."""
    if draft.plan.hopeless and not allow_unplaced:
        reasons = few(draft.plan.unplaced, joint="; ") or "no device is available"
        names = ", ".join(draft.plan.hopeless)
        problem = f"cannot deploy {draft.plan.name}: {names} would run nowhere"
        message = f"{problem}: {reasons}; nothing was signed"
        if draft.handout.awaits_yes:
            message += f"; these devices are not approved: {newcomers.ADVICE}"
        raise Ended(Exit.ROLLOUT_FAILED, message)


def refuse_unchosen(draft: Draft, *, is_yes: bool, advice: str) -> None:
    """Report which devices get a Compose file's data, and require confirmation.

    On a terminal the user is asked next. ``advice`` explains how to choose a device.
    """
    changes = _auto_placed_data(draft)
    if not changes:
        return
    name, nodes = draft.plan.name, few(sorted({each.node for each in changes}))
    left = few(sorted({each.before for each in changes if each.before}))
    behind = f", and leave its data on {left} behind" if left else ""
    if is_yes or sys.stdin.isatty():
        terminal.tell(f"{name} will keep its data on {nodes}{behind}")
        return
    problem = f"cannot deploy {name} unconfirmed: it would keep its data on {nodes}"
    raise Ended(Exit.FAILURE, f"{problem}{behind}; {advice}, or confirm with --yes")


def _auto_placed_data(draft: Draft) -> list[Change]:
    """Return the replicas with data whose device was picked by the hub alone."""
    if not draft.is_compose or not draft.plan.is_new_version:
        return []
    if len(draft.ground.nodes) == 1:
        return []
    unconstrained = {
        each.name
        for each in draft.deployment.workloads
        if not (each.require or each.every)
        and any(not volume.read_only for volume in each.volumes)
    }
    known = {each.before for each in draft.plan.changes}
    return [
        each
        for each in draft.plan.changes
        if each.workload in unconstrained
        and (each.kind == "moved" or (each.kind == "new" and each.node not in known))
    ]


def confirm(draft: Draft, *, is_yes: bool, is_shown: bool = False) -> None:
    """On a terminal, show the plan and ask; otherwise print only notes and warnings.

    ``is_shown`` always prints the whole plan, for commands that have no manifest.
    """
    is_asked = draft.plan.is_new_version and not is_yes and sys.stdin.isatty()
    if is_asked or is_shown:
        for line in plan_text.plan(draft.plan).splitlines():
            terminal.tell(line)
    else:
        _print_notes(draft)
    if replaced := data_warnings.replaced_project(draft.before, draft.deployment):
        terminal.tell(replaced)
    if not is_asked:
        return
    is_risky = bool(draft.plan.new_weakenings or draft.plan.warnings or replaced)
    question = "Deploy it anyway?" if is_risky else "Deploy it?"
    click.confirm(question, abort=True, err=True)


def _print_notes(draft: Draft) -> None:
    plan = draft.plan
    changed = tuple(each for each in plan.calls if each.kind != "unchanged")
    for line in (
        *(f"warning: {each}" for each in plan.unplaced),
        *(plan_text.outlook(plan) if plan.is_new_version else ()),
        *calls.sentences(changed, plan.name),
        *(f"note: {each}" for each in plan.call_notes),
        *(f"warning: {each}" for each in (*plan.warnings, *plan.new_weakenings)),
    ):
        terminal.tell(line)


def hand_in(opened: Fleet, draft: Draft) -> None:
    """Sign the draft's documents and submit them in one request."""
    documents: list[Document] = [*draft.handout.documents, *draft.voters]
    deployment = draft.deployment
    if draft.plan.is_new_version:
        documents.append(deployment)
    by_stream: dict[str, Document] = {}  # one document labels and approves a device
    for document in documents:
        by_stream.setdefault(document.stream, document)
    if documents:
        opened.submit(*by_stream.values())
    state = "accepted" if draft.plan.is_new_version else "unchanged"
    terminal.tell(f"{deployment.name}: revision {deployment.version} {state}")
    for name in draft.handout.missing:
        step = f"`edgectl secret set {name} --from-file FILE`"
        terminal.tell(f"  waiting for secret {name}: run {step}")
