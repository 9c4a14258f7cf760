"""The oracle's rules for held and stopped sites.

A stopped site starts nothing, a stop touches no other site, and a held site keeps its program.
`Facts.slots` leaves out stopped replicas and resolves holds, so the other rules apply as well.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from edge.documents import Deployment, SiteStop
from edge.names import deployment_of, parts_of, workload_of
from tests.sim.combined import effects
from tests.sim.combined.continuity import QUIET_SECONDS
from tests.sim.combined.edgectl import Process
from tests.sim.combined.effects import REPORT_DELAY
from tests.sim.combined.facts import Facts, is_bad, signed_at
from tests.sim.combined.failures import Allowance, Rule
from tests.sim.combined.script import Step, Wait
from tests.sim.combined.stop_log import StopPeriod

REFUSALS = ("--off`", "held or stopped site", "` first")
"""Parts of the errors with which a deploy is refused because of a hold or a stop."""


def is_refused_for_a_site(process: Process) -> bool:
    return "site" in process.error and any(each in process.error for each in REFUSALS)


def is_site_command(line: str) -> bool:
    return line.startswith(("stop", "start", "rollout hold")) and " --site " in line


def prepare_check(facts: Facts, line: str) -> Callable[[Process], Iterable[str]]:
    """Return the check of a command for which `is_site_command` is true."""
    words = line.removeprefix("rollout ").split()
    verb, target = words[:2]
    site = words[words.index("--site") + 1]
    if verb == "hold":
        return lambda process: _check_hold(facts, process, site)
    check = _check_stopped if verb == "stop" else _check_started

    def check_site(process: Process) -> Iterator[str]:
        if any(not isinstance(e, SiteStop) or e.site != site for e in process.documents):
            yield "it has signed a document for other sites"
        is_overtaken = any(
            process.began_at < at <= facts.now
            for each in facts.stops.periods
            for at in (each.began_at, each.ended_at)
        )
        problems = list(check(facts, process, target, site))
        if problems and not facts.is_excused({Allowance.SITE_COMMAND_OVERTAKEN: is_overtaken}):
            yield from problems

    return check_site


def _check_stopped(facts: Facts, process: Process, target: str, site: str) -> Iterator[str]:
    local = (each for each in facts.running() if facts.devices[each.node].site == site)
    runs = (e for e in local if e.slot.startswith(target) and parts_of(e.slot)[1] != ".")
    for run in effects.known_runs(facts, runs, process.began_at):
        yield f"{run.slot} still runs on {run.node}"


def _check_started(facts: Facts, process: Process, target: str, site: str) -> Iterator[str]:
    newest = facts.newest.get(deployment_of(target))
    if newest is None:
        return
    has_run = {e.slot for e in facts.runs(newest.name) if e.began_at < process.began_at}
    has_run &= _slots_at(facts, newest.name, process.began_at)
    since = process.began_at - REPORT_DELAY  # the device of a running replica may just have failed
    last_runs = {each.slot: each for each in facts.runs(newest.name)}
    recent = [
        each
        for each in facts.runs(newest.name)
        if (each.ended_at or facts.now) > (process.began_at if each.was_stopped else since)
    ]
    ready = {each.slot for each in recent if each.ready_at <= facts.now}
    disturbed = facts.disturbed_since(process.began_at)
    unheard = (e for e in last_runs.values() if e.node in disturbed and not e.was_stopped)
    last_ready = {each.slot for each in unheard if each.ready_at <= facts.now}
    for slot, workload in facts.slots(newest):
        is_due = (
            slot.startswith(target) and slot in has_run and not (workload.run or workload.hours)
        )
        if not is_due or slot.partition("~")[2] != site or slot in ready:
            continue
        excuses = {
            # If nothing was stopped, the command repeats the last reports.
            Allowance.STALE_REPORT: not process.documents and slot in last_ready,
            Allowance.START_AFTER_FAILURE: facts.has_failed(newest),
        }
        if not facts.is_excused(excuses):
            yield f"{slot} has not started"


def _slots_at(facts: Facts, name: str, at: float) -> set[str]:
    """Return the replicas at a time. A later command that adds one waits for it itself."""
    earlier = (e for e in facts.revisions.values() if e.name == name and signed_at(e) <= at)
    revision = max(earlier, key=lambda each: each.version, default=None)
    return {slot for slot, _ in facts.slots(revision)} if revision else set()


def _check_hold(facts: Facts, process: Process, site: str) -> Iterator[str]:
    for revision in (each for each in process.documents if isinstance(each, Deployment)):
        if (site in revision.held_sites) == ("--off" in process.line):
            yield "the signed revision is not the requested one"
        if revision.fallback and {"--to", "--off"}.isdisjoint(process.line.split()):
            yield from _check_received(facts, revision, process, site)  # it waits for no rollout
        else:
            yield from effects.check_deployed(facts, revision, process, site)


def _check_received(
    facts: Facts, revision: Deployment, process: Process, site: str
) -> Iterator[str]:
    hosts = {each.node for each in facts.running() if deployment_of(each.slot) == revision.name}
    for node in sorted(hosts - facts.disturbed_since(process.began_at)):
        if facts.devices[node].site == site:
            known = facts.simulation.nodes[node].daemon.agent.ledger.deployments.get(revision.name)
            if known and known.version < revision.version:
                yield f"{node} does not know of the hold"


def find_violations(
    facts: Facts, processes: Sequence[Process], steps: Sequence[Step]
) -> Iterator[str]:
    for period in facts.stops.periods:
        yield from _starts_despite_stop(facts, period)
        yield from _disruptions_elsewhere(facts, period, steps)
    yield from _lost_holds(facts, processes)
    yield from _wrong_programs(facts)


def _starts_despite_stop(facts: Facts, period: StopPeriod) -> Iterator[str]:
    """A device knows of a stop if it was undisturbed just after it, or just before the start."""
    known_at = period.began_at + REPORT_DELAY
    for run in facts.runs(period.stop.name):
        if not (
            known_at < run.began_at < period.ended_at
            and period.covers(run.slot, facts.devices[run.node].site)
        ):
            continue
        missed = facts.disturbed_between(period.began_at, known_at)
        missed &= facts.disturbed_between(run.began_at - REPORT_DELAY, run.began_at)
        if not facts.is_excused({Allowance.STOP_MISSED: run.node in missed}):
            started = f"{run.slot} started on {run.node} at {run.began_at:.1f} s"
            yield f"{Rule.SAFETY}: {started}, although its site was stopped"


def _disruptions_elsewhere(
    facts: Facts, period: StopPeriod, steps: Sequence[Step]
) -> Iterator[str]:
    """Yield the containers of other sites that started or ended upon a stop in a quiet fleet."""
    at = period.began_at
    nearby = [e for e in steps if not isinstance(e, Wait) and abs(e.at - at) < QUIET_SECONDS]
    runs = facts.simulation.container_runs
    is_busy = any(
        at - QUIET_SECONDS < t < at for e in runs for t in (e.began_at, e.ended_at or 0.0)
    )
    if nearby[1:] or is_busy or facts.disturbed_between(at - QUIET_SECONDS, at + REPORT_DELAY):
        return
    for run in runs:
        workload = facts.workload(run)
        history = [e for e in facts.history(deployment_of(run.slot)) if signed_at(e) <= at]
        is_staged = any(each.fallback for each in history[-1:])
        is_timed = workload.hours or (workload.run and workload.run.at) or is_bad(workload)
        if is_timed or is_staged or facts.devices[run.node].site == period.stop.site:
            continue  # a rollout may go on because it no longer waits for the stopped site
        if any(at < each < at + REPORT_DELAY for each in (run.began_at, run.ended_at or 0.0)):
            yield f"{Rule.DISRUPTION}: the stop of {period.stop.site} touched {run.slot}"


def _lost_holds(facts: Facts, processes: Iterable[Process]) -> Iterator[str]:
    """Only `rollout hold` changes a hold, and only that of its own site."""
    for process in processes:
        for revision in (each for each in process.documents if isinstance(each, Deployment)):
            before = facts.revisions.get((revision.name, revision.version - 1))
            if before is None:  # the first revision, or one after a deletion
                continue
            named = {*process.line.split()} if is_site_command(process.line) else set()
            fallback = facts.fallback(before) if facts.has_failed(before) else None
            changes = [
                {site for site, _ in each.held_sites.items() ^ revision.held_sites.items()} - named
                for each in (before, fallback or before)
            ]
            if all(changes):
                yield f"{Rule.SAFETY}: `{process.line}` changed the hold of {min(changes[0])}"


def _wrong_programs(facts: Facts) -> Iterator[str]:
    """Compare each container of a held site with the revision that the hold names."""
    for run in facts.simulation.container_runs:
        site = facts.devices[run.node].site
        number = facts.revision(run).held_sites.get(site)
        if number is None or parts_of(run.slot)[1] == ".":
            continue
        source = facts.revisions[deployment_of(run.slot), number]
        wanted = source.workloads_by_name[workload_of(run.slot)]
        actual = facts.workload(run)
        if (actual.image.digest, actual.env) != (
            wanted.image.digest,
            facts.environment(wanted, run.node),
        ):
            started = f"{run.slot} started on {run.node} at {run.began_at:.1f} s"
            yield f"{Rule.SAFETY}: {started} without the program of revision {number}"
