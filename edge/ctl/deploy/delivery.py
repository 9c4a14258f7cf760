"""A draft, delivered: asked about, signed and handed in."""

import sys
import time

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
    """Refuse, before a number is used up, what would run nowhere at all."""
    if draft.plan.hopeless and not allow_unplaced:
        reasons = few(draft.plan.unplaced, joint="; ") or "no device is free for it"
        names = ", ".join(draft.plan.hopeless)
        problem = f"cannot deploy {draft.plan.name}: {names} would run nowhere"
        said = f"{problem}: {reasons}; nothing was signed"
        if draft.handout.awaits_yes:
            said += f"; nobody approved these devices: {newcomers.ADVICE}"
        raise Ended(Exit.ROLLOUT_FAILED, said)


def refuse_unchosen(draft: Draft, *, is_yes: bool, advice: str) -> None:
    """Name the devices that get a Compose file's data; somebody has to agree to them.

    A person at a terminal is asked next. ``advice`` says how else to choose one.
    """
    found = _unchosen(draft)
    if not found:
        return
    name, nodes = draft.plan.name, few(sorted({each.node for each in found}))
    left = few(sorted({each.before for each in found if each.before}))
    behind = f", and leave what it has on {left} behind" if left else ""
    if is_yes or sys.stdin.isatty():
        terminal.tell(f"  {name} will keep its data on {nodes}{behind}")
        return
    problem = f"cannot deploy {name} without asking: it would keep its data on {nodes}"
    raise Ended(Exit.FAILURE, f"{problem}{behind}; {advice}, or agree with --yes")


def _unchosen(draft: Draft) -> list[Change]:
    """Return the replicas whose data comes to a device that only the hub picked."""
    if not draft.is_compose or not draft.plan.is_new_version:
        return []
    if len(draft.ground.nodes) == 1:
        return []
    loose = {
        each.name
        for each in draft.deployment.workloads
        if not (each.require or each.every)
        and any(not volume.read_only for volume in each.volumes)
    }
    known = {each.before for each in draft.plan.changes}
    return [
        each
        for each in draft.plan.changes
        if each.workload in loose
        and (each.kind == "moved" or (each.kind == "new" and each.node not in known))
    ]


def confirm(draft: Draft, *, is_yes: bool, is_shown: bool = False) -> None:
    """Show a person who is there the plan, and ask; say to others what is weak.

    With ``is_shown`` everyone sees the whole plan: nobody has a manifest to look at.
    """
    is_asked = draft.plan.is_new_version and not is_yes and sys.stdin.isatty()
    if is_asked or is_shown:
        for line in plan_text.plan(draft.plan).splitlines():
            terminal.tell(line)
    else:
        _remark(draft)
    if replaced := data_warnings.replaced_project(draft.before, draft.deployment):
        terminal.tell(replaced)
    if not is_asked:
        return
    is_risky = bool(draft.plan.new_weakenings or draft.plan.warnings or replaced)
    question = "Deploy it all the same?" if is_risky else "Deploy it?"
    click.confirm(question, abort=True, err=True)


def _remark(draft: Draft) -> None:
    for each in draft.plan.unplaced:
        terminal.tell(f"  {each}")
    for each in plan_text.outlook(draft.plan) if draft.plan.is_new_version else ():
        terminal.tell(each)
    changed = tuple(each for each in draft.plan.calls if each.kind != "unchanged")
    for each in calls.sentences(changed, draft.plan.name):
        terminal.tell(f"  {each}")
    for each in draft.plan.call_notes:
        terminal.tell(f"  note: {each}")
    for each in draft.plan.warnings:
        terminal.tell(f"  warning: {each}")
    for each in draft.plan.new_weakenings:
        terminal.tell(f"  weaker than usual: {each}")


def hand_in(opened: Fleet, draft: Draft) -> None:
    """Sign what has to be signed and hand it in, all of it at once."""
    documents: list[Document] = [*draft.handout.documents, *draft.voters]
    deployment = draft.deployment
    if draft.plan.is_new_version:
        documents.append(deployment)
    began = time.monotonic()
    if documents:
        said: dict[str, Document] = {}  # a device is labelled and approved by one word
        for each in documents:
            said.setdefault(each.stream, each)
        opened.submit(*said.values())
    took = time.monotonic() - began
    what = f"{deployment.name} {deployment.version}"
    if draft.plan.is_new_version:
        terminal.tell(f"{what}: the hub took it in {took * 1000:.0f} ms")
    else:
        terminal.tell(f"{what}: nothing to change")
    for name in draft.handout.missing:
        step = f"`edgectl secret set {name} --from-file F`"
        terminal.tell(f"  it waits for secret {name}: {step}")
