"""Checks that a site has one layout of a deployment, and that old stops before new starts.

It reads only the signed revisions and the containers (guides/layout-edits.md).
"""

from collections.abc import Iterator
from itertools import combinations, product
from math import inf

from edge.documents import Deployment
from edge.names import workload_of
from edge.tools.sim.device.runtime import SLOW_STOP_SECONDS, ContainerRun
from tests.sim.combined import layouts
from tests.sim.combined.facts import Facts, signed_at
from tests.sim.combined.failures import Rule
from tests.sim.combined.layouts import Row, signed_layout
from tests.sim.combined.succession import describe, program


def find_violations(facts: Facts) -> Iterator[str]:
    for name in sorted({name for name, _ in facts.revisions}):
        runs = facts.runs(name)
        for running, started in combinations(runs, 2):
            if _starts_too_early(facts, running, started):
                event = f"{describe(started)} started at {started.began_at:.1f} s"
                yield f"{Rule.TWO_LAYOUTS}: {event}, while {describe(running)} ran"
        for device in facts.devices:
            yield from _find_returns(facts, [each for each in runs if each.node == device])


def is_switch(facts: Facts, one: Deployment, other: Deployment, device: str) -> bool:
    """Return whether a device's site must switch to get from one revision to the other."""
    since = max(signed_at(one), signed_at(other))
    members = [each for each in facts.site_of(device) if facts.revoked_at.get(each, inf) > since]
    return layouts.is_switch(signed_layout(one), signed_layout(other), len(members))


def is_outdated(facts: Facts, run: ContainerRun, revision: Deployment) -> bool:
    """Return whether a container must be gone before a site starts those of a revision."""
    is_other_layout = is_switch(facts, facts.revision(run), revision, run.node)
    return is_other_layout and not _fits_layout(facts, run, revision)


def may_outlast_switch(facts: Facts, run: ContainerRun, revision: Deployment, at: float) -> bool:
    """Return whether a site may switch to a revision without waiting for a container's end."""
    if facts.revoked_at.get(run.node, inf) <= at:
        return True
    workload = facts.workload(run)
    if workload.failover == "strict":
        sleeps = run.sleeps
        is_asleep = run.is_running and facts.simulation.nodes[run.node].is_asleep
        return any(start <= at <= end for start, end in sleeps) or (is_asleep and at == facts.now)
    is_silent = run.node in facts.disturbed_between(at - SLOW_STOP_SECONDS[1], at)
    successors = (each for each in revision.workloads if program(each) == program(workload))
    becomes_strict = any(each.failover == "strict" for each in successors)
    return workload.failover == "available" and is_silent and not becomes_strict


def _starts_too_early(facts: Facts, running: ContainerRun, started: ContainerRun) -> bool:
    at = started.began_at
    if (running.ended_at or inf) <= at or started.node not in facts.site_of(running.node):
        return False
    old = facts.revision(running)
    last = facts.revision(started).version
    between = (each for each in facts.history(old.name) if old.version < each.version < last)
    keeping = (each for each in between if _is_unchanged(facts, running, each))
    return all(_breaks_order(facts, running, each, started) for each in (old, *keeping))


def _breaks_order(
    facts: Facts, running: ContainerRun, old: Deployment, started: ContainerRun
) -> bool:
    """Return whether a start is too early for a site that comes from the revision ``old``."""
    at = started.began_at
    new = facts.revision(started)
    if not _have_other_layouts(old, new):
        return False
    if _fits_layout(facts, running, new, at) or _is_unchanged(facts, started, old):
        return False
    if not is_switch(facts, old, new, started.node):
        has_new_rows = _has_other_row(facts, running, new) and _has_other_row(facts, started, old)
        is_successor = program(facts.workload(running)) == program(facts.workload(started))
        is_replaced = is_successor and running.slot not in dict(facts.slots(new))
        has_state = _row(facts, running).has_state or _row(facts, started).has_state
        is_same = (is_replaced and has_state) or running.slot == started.slot
        return running.node == started.node and has_new_rows and is_same
    if running.node == started.node:
        return True
    # A device that has missed the switch goes on with the layout that its site has left.
    may_be_left = new.version < old.version or left_at(facts, new, started.node) <= at
    has_missed_switch = may_be_left and may_outlast_switch(facts, started, old, at)
    return not (has_missed_switch or may_outlast_switch(facts, running, new, at))


def _find_returns(facts: Facts, runs: list[ContainerRun]) -> Iterator[str]:
    """Yield the starts with which one device goes back to a layout that it has left."""
    if not runs:
        return
    current = facts.revision(runs[0])
    rolled_back: set[int] = set()
    for run in runs:
        revision = facts.revision(run)
        if not _have_other_layouts(current, revision):
            current = max(current, revision, key=lambda each: each.version)
            continue
        if revision.version > current.version and revision.version not in rolled_back:
            current = revision
            continue
        if _fits_layout(facts, run, current, run.began_at):
            continue
        if _follows_hold(facts, current, run):
            current = revision
            continue
        is_rollback = revision.version < current.version and _has_rollback(facts, current, run)
        if is_rollback:
            rolled_back.add(current.version)
        elif is_switch(facts, current, revision, run.node):
            event = f"{describe(run)} started at {run.began_at:.1f} s"
            yield f"{Rule.TWO_LAYOUTS}: {event}, after the layout of revision {current.version}"
        current = revision


def _follows_hold(facts: Facts, left: Deployment, run: ContainerRun) -> bool:
    """Return whether an operator has held the site on a container's revision since ``left``."""
    held = (facts.devices[run.node].site, run.started_in)
    holds = facts.holds.since(left.name, signed_at(left))
    return any((e.site, e.revision) == held and e.began_at <= run.began_at for e in holds)


def _has_rollback(facts: Facts, left: Deployment, run: ContainerRun) -> bool:
    """Return whether the hub has rolled back this revision, or a later one past it."""
    later = (each for each in facts.history(left.name) if each.version >= left.version)
    return any(
        each.fallback < left.version and left_at(facts, each, run.node) <= run.began_at
        for each in later
    )


def left_at(facts: Facts, revision: Deployment, device: str) -> float:
    """Return from when a device's site may go back from a revision, or infinity.

    If the rollout pauses, or went on without the site, that needs a failure in the site's switch.
    """
    rolled_back_at = facts.rolled_back_at(revision)
    fallback = facts.fallback(revision)
    if fallback is None:
        return rolled_back_at
    pauses = revision.rollout and revision.rollout.on_failure == "pause"
    holds = facts.holds.since(revision.name, signed_at(revision))
    released = (each.ended_at for each in holds if each.site == facts.devices[device].site)
    since = 0.0 if pauses else min((facts.announced_at(revision, "is done"), *released))
    is_joint = pauses and switches_all_sites(fallback, revision)
    devices = facts.devices if is_joint else facts.site_of(device)
    failures = (e.at for e in facts.failures(revision) if e.node in devices and e.at >= since)
    return min(rolled_back_at, next(failures, inf))


def _have_other_layouts(one: Deployment, other: Deployment) -> bool:
    return one is not other and layouts.is_layout_edit(signed_layout(one), signed_layout(other))


def _fits_layout(facts: Facts, run: ContainerRun, revision: Deployment, at: float = inf) -> bool:
    """Return whether a revision with this layout keeps a container, so that updates are gradual."""
    signed = (each for each in facts.history(revision.name) if signed_at(each) <= at)
    alike = (each for each in signed if not _have_other_layouts(each, revision))
    return any(_is_unchanged(facts, run, each) for each in alike)


def _is_unchanged(facts: Facts, run: ContainerRun, revision: Deployment) -> bool:
    if _has_other_row(facts, run, revision):
        return False
    return facts.has_content(run, revision.workloads_by_name[workload_of(run.slot)])


def _has_other_row(facts: Facts, run: ContainerRun, revision: Deployment) -> bool:
    workload = revision.workloads_by_name.get(workload_of(run.slot))
    if workload is None:
        return True
    return _row(facts, run).needs_new_container(layouts.signed_row(revision, workload))


def _row(facts: Facts, run: ContainerRun) -> Row:
    revision = facts.revision(run)
    return layouts.signed_row(revision, revision.workloads_by_name[workload_of(run.slot)])


def needs_gate(before: Deployment, after: Deployment) -> bool:
    """Return False for an edit that only adds or only removes workloads."""
    old = signed_layout(before)
    new = signed_layout(after)
    return bool(old - new and new - old)


def switches_all_sites(before: Deployment, after: Deployment) -> bool:
    """A numbered replica belongs to no site."""
    rows = signed_layout(before) ^ signed_layout(after)
    return any(each.separator == "." for each in rows)


def is_blocked_by(facts: Facts, before: Deployment, after: Deployment, silent: set[str]) -> bool:
    """Return whether the barrier of a switch must wait for one of these devices."""
    removed = signed_layout(before) - signed_layout(after)
    added = signed_layout(after) - signed_layout(before)
    modes = {(old.failover, new.failover) for old, new in product(removed, added)}
    if silent and ("available", "strict") in modes:
        return True
    last_runs = {each.slot: each for each in facts.runs(before.name)}.values()
    for run in (each for each in last_runs if is_outdated(facts, each, after)):
        site = facts.site_of(run.node)
        if facts.workload(run).failover == "none" and run.node in silent:
            return True
        if run.is_strict and 2 * len(site - silent) <= len(site):
            return True
    return False
