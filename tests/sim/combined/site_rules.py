"""The rules for applications at every site, which must hold at every start of a container."""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.names import workload_of
from edge.placement.ports import any_conflict
from edge.runs.dependencies import all_dependencies
from edge.tools.sim.device.runtime import ContainerRun
from node.failover.loop import IDLE_POLL_INTERVAL
from node.failover.readiness import DEPENDENCY_WAIT
from tests.sim.combined import switches
from tests.sim.combined.counted_runs import counted_revisions
from tests.sim.combined.effects import REPORT_DELAY
from tests.sim.combined.facts import Facts, may_have_paused, signed_at
from tests.sim.combined.failures import Allowance, Rule


def find_violations(facts: Facts) -> Iterator[str]:
    for run in facts.simulation.container_runs:
        started = f"{run.slot} of revision {run.started_in} on {run.node} at {run.began_at:.1f} s"
        yield from (f"{Rule.WRONG_START}: {started} {e}" for e in _check_start(facts, run))


def _check_start(facts: Facts, run: ContainerRun) -> Iterator[str]:
    revision = facts.revision(run)
    workload = revision.workloads_by_name[workload_of(run.slot)]
    if facts.workload(run).env != facts.environment(workload, run.node):
        yield f"has the wrong values: {facts.workload(run).env}"
    later = [
        each
        for each in facts.revisions.values()
        if each.name == revision.name and each.version >= revision.version
    ]
    for name in workload.site_needs:
        if any(_was_ready(facts, each, name, run) for each in later):
            continue
        needed = revision.workloads_by_name[name]
        is_stopped = not (needed.every or needed.replicas)
        is_stopped |= may_have_paused(facts, needed, signed_at(revision), run.began_at)
        is_stopped |= any(_is_paused_by(facts, each, name, run) for each in later)
        excuses = {
            Allowance.JOB_NOT_REPEATED: any(_has_counted_run(facts, e, name, run) for e in later),
            Allowance.NEED_PAUSED: is_stopped,
            Allowance.KEPT_BY_SWITCH: bool(needed.run) and _is_kept_by_switch(facts, run),
            Allowance.PORT_MOVED: _gives_port_to_dependency(facts, run),
            Allowance.NEED_TIMED_OUT: _has_waited_after_stop(facts, run),
        }
        if not facts.is_excused(excuses):
            yield f"started before {name} was ready at its site"


def _has_counted_run(
    facts: Facts, revision: Deployment, name: str, dependant: ContainerRun
) -> bool:
    """Return whether a job had succeeded in an earlier revision, whose run counts for this one."""
    needed = revision.workloads_by_name.get(name)
    if needed is None or needed.run is None or signed_at(revision) > dependant.began_at:
        return False
    counted = counted_revisions(facts, revision)
    return any(
        _was_ready(facts, facts.revisions[revision.name, e], name, dependant) for e in counted
    )


def _is_paused_by(facts: Facts, revision: Deployment, name: str, dependant: ContainerRun) -> bool:
    """Return whether the hours of a revision that is being rolled back still stop a dependency.

    Its dependants roll back first, and start without it (guides/deploy.md#operating-hours).
    """
    needed = revision.workloads_by_name.get(name)
    at = dependant.began_at
    if needed is None or signed_at(revision) > at or not may_have_paused(facts, needed, at, at):
        return False
    site = facts.site_of(dependant.node)
    runs = (e for e in facts.runs(revision.name) if workload_of(e.slot) == name and e.node in site)
    has_resumed = any(signed_at(revision) < each.began_at < at for each in runs)
    return facts.has_failed(revision) and not has_resumed


def _is_kept_by_switch(facts: Facts, run: ContainerRun) -> bool:
    """Return whether this only restarts a container that a layout switch has left unchanged."""
    revision = facts.revision(run)
    own = (e for e in facts.runs(revision.name) if (e.slot, e.node) == (run.slot, run.node))
    return any(
        facts.has_content(each, facts.workload(run))
        and switches.is_switch(facts, facts.revision(each), revision, run.node)
        for each in own
        if each.began_at < run.began_at
    )


def _gives_port_to_dependency(facts: Facts, run: ContainerRun) -> bool:
    """Return whether a container replaces one whose host port a dependency on its device gets."""
    revision = facts.revision(run)
    workloads = revision.workloads_by_name
    name = workload_of(run.slot)
    local = [each for each in facts.runs(revision.name) if each.node == run.node]
    needed = all_dependencies(workloads, name) & {workload_of(each.slot) for each in local}
    wanted = [port for each in needed for port in workloads[each].ports]
    older = (e for e in local if e.slot == run.slot and e.started_in < run.started_in)
    replaced = (each for each in older if (each.ended_at or facts.now) > signed_at(revision))
    held = [port for each in replaced for port in facts.workload(each).ports]
    return any_conflict([each for each in held if each not in workloads[name].ports], wanted)


def _has_waited_after_stop(facts: Facts, run: ContainerRun) -> bool:
    """Return whether an unchanged container restarts after its limited wait, as after a boot."""
    site = facts.devices[run.node].site
    ends = [each.ended_at for each in facts.stops.periods if each.covers(run.slot, site)]
    if not ends or run.began_at < max(ends) + DEPENDENCY_WAIT - IDLE_POLL_INTERVAL:
        return False
    own = (e for e in facts.runs(facts.revision(run).name) if e.slot == run.slot)
    earlier = (each for each in own if each.node == run.node and each.began_at < max(ends))
    return any(facts.has_content(each, facts.workload(run)) for each in earlier)


def _was_ready(facts: Facts, revision: Deployment, name: str, dependant: ContainerRun) -> bool:
    """Return whether a workload was ready in a revision, before a container at its site started."""
    needed = revision.workloads_by_name.get(name)
    if needed is None or signed_at(revision) > dependant.began_at:
        return False
    site = facts.devices[dependant.node].site
    runs = [
        each
        for each in facts.runs(revision.name)
        if workload_of(each.slot) == name and facts.devices[each.node].site == site
        if facts.has_content(each, needed)
    ]
    if needed.run:
        done = (e for e in runs if e.exit_code == 0 and (e.ended_at or 0) <= dependant.began_at)
        return any(needed.run.at or each.version == revision.version for each in done)
    # An unchanged container carries on in the new revision.
    recent = (e for e in runs if (e.ended_at or facts.now) > signed_at(revision) - REPORT_DELAY)
    return any(facts.was_ready(each) and each.ready_at <= dependant.began_at for each in recent)
