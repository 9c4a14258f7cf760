"""The oracle's rules for held and stopped sites.

A stopped site starts nothing, a stop touches no other site, and a held site keeps its revision.
`Facts.slots` leaves out stopped replicas and resolves holds, so the other rules apply as well.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from edge.documents import Deployment, SiteStop
from edge.names import deployment_of, parts_of, workload_of
from edge.tools.sim.device.runtime import ContainerRun
from tests.sim.combined import effects
from tests.sim.combined.continuity import QUIET_SECONDS
from tests.sim.combined.edgectl import Process
from tests.sim.combined.effects import REPORT_DELAY
from tests.sim.combined.facts import Facts, is_bad, signed_at
from tests.sim.combined.failures import Allowance, Rule
from tests.sim.combined.script import Step, Wait
from tests.sim.combined.site_holds import HoldPeriod
from tests.sim.combined.stop_log import StopPeriod

REFUSALS = ("held or stopped site", "` first")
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
        return lambda process: _check_hold(facts, process, target, site)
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


def prepare_fleet_check(facts: Facts, line: str) -> Callable[[Process], Iterable[str]]:
    """Return the check of `stop`, `start` or `scale` for all sites."""
    verb, target, *arguments = line.split()
    name, _, workload = target.partition("/")
    count = int(arguments[0]) if verb == "scale" else None

    def check(process: Process) -> Iterator[str]:
        if not facts.signs_stops and any(isinstance(e, Deployment) for e in process.documents):
            yield "it has signed a revision"
        if verb == "stop" or count == 0:
            problems = list(effects.check_removed(facts, target, set(), process.began_at))
        else:
            problems = list(_check_started(facts, process, target, ""))
        if count and (newest := facts.newest.get(name)):
            revisions = (newest, facts.fallback(newest) or newest)
            scaled = [(e, w) for e in revisions for w in e.workloads if workload in {"", w.name}]
            if all(facts.stops.count(*each) != count for each in scaled):
                problems.append("the signed order is not the requested one")
            kept = {slot for each in revisions for slot, _ in facts.signed_slots(each)}
            problems += effects.check_removed(facts, target, kept, process.began_at)
        if problems and not _is_overtaken(facts, process):
            yield from problems

    return check


def _is_overtaken(facts: Facts, process: Process) -> bool:
    others = (each for each in facts.stops.periods if each.stop not in process.documents)
    times = (at for each in others for at in (each.began_at, each.ended_at))
    is_overtaken = any(process.began_at + REPORT_DELAY < at <= facts.now for at in times)
    return facts.is_excused({Allowance.SITE_COMMAND_OVERTAKEN: is_overtaken})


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
        if not is_due or site not in {"", slot.partition("~")[2]} or slot in ready:
            continue
        is_offline = not site and facts.allowed_devices(slot, workload) & disturbed
        excuses = {
            Allowance.OFFLINE_DEVICE: is_offline and "offline devices" in process.output,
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


def _check_hold(facts: Facts, process: Process, name: str, site: str) -> Iterator[str]:
    """The site's reachable devices have the order, and run the containers of its revision."""
    if any(isinstance(each, Deployment) for each in process.documents):
        yield "it has signed a revision"
    words = process.line.split()
    number = facts.holds.current(name).get(site, 0)
    wanted = int(words[words.index("--to") + 1]) if "--to" in words else number
    if number != wanted or bool(number) == ("--off" in words):
        yield "the signed order is not the requested one"
    disturbed = facts.disturbed_since(process.began_at)
    runs = (e for e in facts.runs(name) if e.is_running and facts.devices[e.node].site == site)
    for run in (each for each in runs if each.node not in disturbed):
        if facts.simulation.nodes[run.node].daemon.agent.ledger.local_holds.get(name, 0) != number:
            yield f"{run.node} does not know of the order"
        if number and not run.was_stopped and not _fits_revision(facts, run, number):
            yield f"{run.slot} does not run revision {number} on {run.node}"


def _fits_revision(facts: Facts, run: ContainerRun, number: int) -> bool:
    revision = facts.revisions[deployment_of(run.slot), number]
    workload = revision.workloads_by_name.get(workload_of(run.slot))
    return workload is not None and facts.has_content(run, workload)


def find_violations(
    facts: Facts, processes: Sequence[Process], steps: Sequence[Step]
) -> Iterator[str]:
    for period in facts.stops.periods:
        yield from _starts_despite_stop(facts, period)
        if period.stop.site:
            yield from _disruptions_elsewhere(facts, period, steps)
    yield from _lost_holds(facts, processes)
    for hold in facts.holds.periods:
        yield from _starts_despite_hold(facts, hold)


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
            yield f"{Rule.SAFETY}: {started}, although it was stopped"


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
    """Only `rollout hold` and a deletion end a hold."""
    for process in (each for each in processes if not each.line.startswith("rollout hold")):
        for order in (each for each in process.documents if isinstance(each, SiteStop)):
            for hold in facts.holds.since(order.name, process.began_at):
                is_ended = hold.site == order.site and hold.began_at < process.began_at
                is_ended = is_ended and hold.ended_at < process.began_at + REPORT_DELAY
                if is_ended and order.held_at != hold.revision:
                    yield f"{Rule.SAFETY}: `{process.line}` changed the hold of {hold.site}"


def _starts_despite_hold(facts: Facts, hold: HoldPeriod) -> Iterator[str]:
    """A device that knows of a hold starts only containers of that revision."""
    known_at = hold.began_at + REPORT_DELAY
    for run in facts.runs(hold.name):
        if facts.devices[run.node].site != hold.site or not known_at < run.began_at < hold.ended_at:
            continue
        if _fits_revision(facts, run, hold.revision) or _has_run_before(facts, run, hold):
            continue
        missed = facts.disturbed_between(hold.began_at, known_at)
        missed &= facts.disturbed_between(run.began_at - REPORT_DELAY, run.began_at)
        if not facts.is_excused({Allowance.STOP_MISSED: run.node in missed}):
            started = f"{run.slot} started on {run.node} at {run.began_at:.1f} s"
            yield f"{Rule.SAFETY}: {started}, although its site is held on revision {hold.revision}"


def _has_run_before(facts: Facts, run: ContainerRun, hold: HoldPeriod) -> bool:
    """Return whether a site restarts what it ran, as it has yet to reach the revision of --to."""
    local = [e for e in facts.runs(hold.name) if facts.devices[e.node].site == hold.site]
    earlier = [each for each in local if each.slot == run.slot and each.began_at < run.began_at]
    return bool(earlier) and facts.has_content(earlier[-1], facts.workload(run))
