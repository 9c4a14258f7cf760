"""Checks that a service is left alone while nothing gives a reason to stop or move it."""

from collections.abc import Iterator, Sequence

from edge.names import deployment_of
from tests.sim.combined.facts import SAMPLE_INTERVAL, Facts, is_bad, signed_at
from tests.sim.combined.failures import Rule
from tests.sim.combined.script import Fault, Step, Wait

QUIET_SECONDS = 10.0


def find_disruptions(facts: Facts, steps: Sequence[Step]) -> Iterator[str]:
    yield from _needless_takeovers(facts)
    for step in steps:
        if isinstance(step, Fault) and step.kind == "slow-restart":
            others = (each for each in steps if each is not step and not isinstance(each, Wait))
            if all(abs(each.at - step.at) > QUIET_SECONDS for each in others):
                yield from _stopped_by_restart(facts, step)


def _needless_takeovers(facts: Facts) -> Iterator[str]:
    """Yield the replicas that changed device before the first fault, edit or change of a device."""
    devices: dict[str, str] = {}
    for run in facts.simulation.container_runs:
        if devices.setdefault(run.slot, run.node) == run.node:
            continue
        edits = map(signed_at, facts.history(deployment_of(run.slot))[1:])
        is_changed = any(at < run.began_at for at in (*facts.changed_at, *edits))
        is_disturbed = facts.site_of(devices[run.slot]) & facts.disturbed_between(0.0, run.began_at)
        if not (is_changed or is_disturbed or is_bad(facts.workload(run))):
            yield f"{Rule.DISRUPTION}: {run.node} took {run.slot} from a healthy device"


def _stopped_by_restart(facts: Facts, restart: Fault) -> Iterator[str]:
    """Yield the up-to-date services that did not survive an announced restart of their daemon."""
    runs = facts.simulation.container_runs
    since = restart.at - QUIET_SECONDS
    is_busy = any(since < at < restart.at for e in runs for at in (e.began_at, e.ended_at or 0.0))
    if is_busy or facts.disturbed_between(since, restart.at - SAMPLE_INTERVAL):
        return
    for run in runs:
        if run.node != restart.node or run.attempt or facts.workload(run).hours:
            continue
        later = (e for e in facts.history(deployment_of(run.slot)) if e.version > run.started_in)
        is_current = all(signed_at(each) > restart.at for each in later)
        has_ended = restart.at < (run.ended_at or 0.0) < restart.at + QUIET_SECONDS
        is_wanted = facts.was_ready(run) and run.node not in facts.move_asked_at
        if is_current and is_wanted and has_ended:
            yield f"{Rule.DISRUPTION}: {run.slot} ended when the daemon of {run.node} restarted"
