"""Checks that the fleet's own list of problems names the cause of each infeasible request."""

from collections.abc import Iterable, Iterator, Sequence

from edge import health
from edge.documents import Deployment
from edge.health.problems import Kind, Problem
from edge.model import conditions, switches
from edge.names import deployment_of, workload_of
from edge.status.rollout_status import SWITCH_REMEDIES
from edge.tools.ctl import health_rows
from edge.tools.ctl.fleet.fleet import open_fleet
from tests.sim.combined.convergence import PLACEMENT_CAUSES, Cause, Gap
from tests.sim.combined.failures import Rule

KINDS_BY_CAUSE = {
    Cause.BAD_REVISION: {
        Kind.REPLICA_FAILING,
        Kind.REPLICA_UNHEALTHY,
        Kind.CRASH_LOOP,
        Kind.VERIFICATION_FAILED,
        Kind.JOB_FAILED,
    },
    Cause.NO_DEVICE: {Kind.REPLICA_UNSCHEDULABLE, Kind.NO_MATCHING_DEVICE},
    Cause.NO_SECRET: {Kind.SECRET_MISSING, Kind.SECRET_UNDELIVERED},
    Cause.NO_VALUE: {Kind.REPLICA_UNSCHEDULABLE},
    Cause.DATA_ELSEWHERE: {Kind.REPLICA_UNSCHEDULABLE, Kind.MOVE_FAILED, Kind.VOLUME_LEFT_BEHIND},
    Cause.NO_QUORUM: {Kind.QUORUM_LOST, Kind.VOTER_GONE},
    Cause.NEED_STOPPED: {Kind.REPLICA_PENDING, Kind.ROLLOUT_STALLED},
    Cause.UNKNOWN_TAKEOVER: {Kind.REPLICA_DUPLICATED},
    Cause.JOB_INTERRUPTED: {Kind.JOB_FAILED},
    Cause.MOVE_INTERRUPTED: {Kind.MOVE_FAILED},
    Cause.ROLLOUT_HALTED: {
        Kind.ROLLOUT_BLOCKED,
        Kind.ROLLOUT_STALLED,
        Kind.ROLLOUT_FAILED,
        Kind.ROLLOUT_INCOMPLETE,
        Kind.ROLLBACK_INCOMPLETE,
        Kind.SWITCH_WAITING,
    },
}


def current_problems() -> tuple[Problem, ...]:
    """Return the problems as `edgectl status` and `doctor` find them."""
    with open_fleet() as fleet:
        return health.find_problems(health_rows.collect_rows(fleet))


def stalled_rollouts(gaps: Iterable[Gap]) -> dict[str, str]:
    """Return the feasible rollouts that have paused although nothing failed, with the reason."""
    interrupted = {Cause.ROLLOUT_HALTED, Cause.JOB_INTERRUPTED}
    feasible = {each.subject for each in gaps if each.causes <= interrupted}
    if not feasible:
        return {}
    with open_fleet() as fleet:
        rows = health_rows.collect_rows(fleet)
    feasible -= {row.name for row in rows.rollouts if any(each.bad for each in row.units)}
    stalled = (each for each in health.find_problems(rows) if each.kind is Kind.ROLLOUT_STALLED)
    return {e.subject.deployment: e.summary for e in stalled if e.subject.deployment in feasible}


def is_blocked_after_passing(revision: Deployment) -> bool:
    """Return whether a rollout is blocked at a wave that has passed, and needs only one report."""
    with open_fleet() as fleet:
        rows = health_rows.collect_rows(fleet)
    blocked = (each for each in health.find_problems(rows) if each.kind is Kind.ROLLOUT_BLOCKED)
    if revision.rollout is None or all(e.subject.deployment != revision.name for e in blocked):
        return False
    row = next(each for each in rows.rollouts if each.name == revision.name)
    units = [each for each in row.units if each.wave == row.wave]
    tested = {workload_of(each.slot) for each in units}
    has_passed = all(each.proved for each in units) and tested == revision.workloads_by_name.keys()
    return has_passed and len(revision.rollout.waves[row.wave - 1].nodes) in {1, 2}


def find_unexplained(gaps: Iterable[Gap], problems: Sequence[Problem]) -> Iterator[str]:
    """Yield the gaps that are feasible, or that no problem explains."""
    for gap in gaps:
        if Cause.OUTSIDE_HOURS in gap.causes:
            continue  # it ends by itself
        own = [each for each in problems if _concerns(each, gap)]
        if not gap.causes:
            yield f"{Rule.LASTING_OUTAGE if gap.is_outage else Rule.NOT_CONVERGED}: {gap}"
        elif not any(_names_cause(problem, cause) for problem in own for cause in gap.causes):
            yield f"{Rule.NOT_REPORTED}: {gap}: {', '.join(sorted(gap.causes))}"


def _concerns(problem: Problem, gap: Gap) -> bool:
    subject = problem.subject
    if subject.deployment not in {"", deployment_of(gap.subject)}:
        return False
    slots = filter(None, (subject.slot, *(row.slot for row in problem.replicas)))
    named = {subject.workload, *map(workload_of, slots)} - {""}
    return not (named and gap.related) or not named.isdisjoint(gap.related)


def _names_cause(problem: Problem, cause: Cause) -> bool:
    if problem.kind is Kind.DRAIN_UNFINISHED:
        is_placement = cause in PLACEMENT_CAUSES
        return is_placement and all(row.reason for row in problem.replicas)
    if problem.advice == SWITCH_REMEDIES[switches.UNSCHEDULABLE]:
        return cause in PLACEMENT_CAUSES
    if any(each.kind == conditions.RECOVERY for each in problem.causes):
        return cause in {Cause.NO_DATA, Cause.DATA_ELSEWHERE}
    return problem.kind in KINDS_BY_CAUSE.get(cause, ())
