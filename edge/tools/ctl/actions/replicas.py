"""Restarts replicas and runs jobs."""

from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from edge import names
from edge.api.nodes import ReplicaRow
from edge.errors import EdgeError
from edge.model import Workload, conditions
from edge.remote.bodies import RestartRequest, RunJobRequest
from edge.runs import dependencies
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import call_client, targets
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.rollout import remaining_copies
from edge.tools.ctl.waiting import loop
from edge.tools.ctl.waiting.operation import BestEffort
from edge.util.text_utils import join_truncated, to_single_line, without_advice

WARNING_LENGTH_MAX = 500
SYNC_WAIT = 60.0  # seconds for a restarted copy to be in sync again
IDLE_JOB_STATES = frozenset({"ready", "done", "failed"})


class JobRun(Struct, frozen=True, kw_only=True):
    """A run to start; ``job`` is the name that the operator gave."""

    job: str
    replica: ReplicaRow
    payload: bytes | None = None
    again: str = ""
    """The failed run whose input is used again."""


def prepare_restart(
    fleet: Fleet, name: str, site: str = "", *, recreate: bool = False
) -> tuple[ReplicaRow, ...]:
    """Return the replicas that `edgectl restart` restarts, in order.

    ``name`` is a deployment, a workload or a replica; "" selects all services at ``site``. Jobs are
    skipped unless ``name`` selects a single workload. A job that runs as a daemon is included,
    unless the containers are to be recreated (``recreate``).
    """
    rows = _find_restarts(fleet, name, site, recreate=recreate)
    return tuple(sorted(rows, key=conditions.is_leader))  # so that the leader changes only once


def _find_restarts(fleet: Fleet, name: str, site: str, *, recreate: bool) -> Sequence[ReplicaRow]:
    rows = call_client.candidate_replicas(fleet, name)
    if site:
        sites.require_site(fleet.snapshot, site)
        rows = sites.replicas_at(rows, site)
    if not name:
        active = [e for e in targets.placed_replicas(rows) if not conditions.is_paused(e)]
        active.sort(key=lambda each: names.slot_order(each.slot))
        if services := _without_jobs(fleet, active, keep_daemons=not recreate):
            return services
        advice = f"see `edgectl ps --site {site}`"
        raise not_found(f"cannot find a running service at site {site}; {advice}")
    matches = targets.matching_replicas(rows, name)
    if len({each.full_workload_name for each in matches}) == 1:
        return _without_idle_jobs(fleet, matches)
    if services := _without_jobs(fleet, matches, keep_daemons=not recreate):
        return services
    raise EdgeError(f"cannot restart {name}: it has only jobs")


def _without_jobs(
    fleet: Fleet, rows: Sequence[ReplicaRow], *, keep_daemons: bool
) -> tuple[ReplicaRow, ...]:
    """Return the replicas that are not jobs, and print which jobs were skipped.

    A Compose service with `restart: on-failure` is deployed as a job, even if it never exits.
    ``keep_daemons`` keeps such a job while it is running.
    """
    kept = []
    jobs = set()
    for row in rows:
        if _is_job(fleet, row) and not (keep_daemons and _is_daemon(fleet, row)):
            jobs.add(row.full_workload_name)
        else:
            kept.append(row)
    if jobs:
        listed = join_truncated(sorted(jobs))
        fleet.ui.print_message(f"skipping jobs: {listed}; start a job with `edgectl run`")
    return tuple(kept)


def deployed_workloads(fleet: Fleet, row: ReplicaRow) -> Mapping[str, Workload]:
    """Return the workloads of the newest revision of a replica's deployment, by name."""
    revision = fleet.snapshot.newest_revision(row.deployment)
    return revision.workloads_by_name if revision else {}


def _is_job(fleet: Fleet, row: ReplicaRow) -> bool:
    """Return whether a replica is a job, even before its device has reported on it."""
    if row.job or row.state == "running":
        return row.job is not None
    workload = deployed_workloads(fleet, row).get(row.workload)
    return bool(workload and workload.run)


def _is_daemon(fleet: Fleet, row: ReplicaRow) -> bool:
    is_active = row.state in {"starting", "running", "backing-off"}
    return is_active and dependencies.may_run_until_stopped(
        row.workload, deployed_workloads(fleet, row)
    )


def _without_idle_jobs(fleet: Fleet, rows: Sequence[ReplicaRow]) -> tuple[ReplicaRow, ...]:
    """Return one workload's replicas, except for jobs that are not running now.

    Such a job has no container to restart. Raises if no replica is left.
    """
    idle = [each.slot for each in rows if each.job and each.state in IDLE_JOB_STATES]
    if len(idle) == len(rows):
        job = idle[0] if len(idle) == 1 else f"{rows[0].full_workload_name} --all"
        problem = f"cannot restart {join_truncated(idle)}: the job is not running"
        raise EdgeError(f"{problem}; start it with `edgectl run {job}`")
    if idle:
        fleet.ui.print_message(f"skipping jobs that are not running: {join_truncated(idle)}")
    return tuple(each for each in rows if each.slot not in idle)


def submit_restart(fleet: Fleet, row: ReplicaRow, *, recreate: bool) -> None:
    """Restart a replica; raise unless it becomes healthy."""
    is_copy = conditions.find(row, conditions.ROLE) is not None
    if is_copy:
        _await_spare_copy(fleet, row)
    body = RestartRequest(slot=row.slot, recreate=recreate)
    with call_client.open_call(fleet, row.node, "restart", body) as stream:
        while (chunk := stream.take()) is not None:
            warning = to_single_line(chunk.decode(errors="replace"), WARNING_LENGTH_MAX)
            fleet.ui.print_message(f"warning: {row.slot}: {warning}")
    verb = "recreated" if recreate else "restarted"
    fleet.ui.print_message(f"{verb} {row.slot} on {row.node}")
    if is_copy:  # or the next command would count on the copy as it was before
        _await_rows(fleet, row, lambda rows: (row.slot, row.since) not in map(_process_key, rows))


def _await_spare_copy(fleet: Fleet, row: ReplicaRow) -> None:
    """Wait until a workload with ``leader`` can do without a replica; raise if it cannot."""
    fleet.snapshot.devices()
    ledger = fleet.snapshot.documents(f"deployment/{row.deployment}")
    nodes = fleet.snapshot.nodes()

    def find_problem(rows: Sequence[ReplicaRow]) -> str:
        return remaining_copies.find_restart_problem(rows, nodes, ledger, row)

    if not (problem := find_problem(fleet.hub.replicas(row.deployment))):
        return
    fleet.ui.print_message(f"{row.slot}: waiting, because {without_advice(problem)}")
    if problem := find_problem(_await_rows(fleet, row, lambda rows: not find_problem(rows))):
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"cannot restart {row.slot}: {problem}")


def _await_rows(
    fleet: Fleet, row: ReplicaRow, is_reached: Callable[[Sequence[ReplicaRow]], bool]
) -> Sequence[ReplicaRow]:
    """Return the replicas of ``row``'s deployment once they meet a condition, or time is up."""
    operation = BestEffort(name=f"the copies of {row.slot}", is_reached=is_reached, limit=SYNC_WAIT)
    return loop.wait(operation, loop.periodic(lambda: fleet.hub.replicas(row.deployment)))


def _process_key(row: ReplicaRow) -> tuple[str, float]:
    return row.slot, row.since


def prepare_run(fleet: Fleet, job: str, node: str) -> ReplicaRow:
    """Return the replica to run, on ``node`` if that is given."""
    candidates = call_client.candidate_replicas(fleet, job)
    on_node = [each for each in candidates if node in {"", each.node}]
    if candidates and not on_node:
        raise not_found(f"cannot find {job} on {node}; see `edgectl ps`")
    return targets.pick_replica(on_node, job)


def submit_run(fleet: Fleet, run: JobRun, read_output: Callable[[DeviceStream], int]) -> None:
    """Run a job; raise if it fails. ``read_output`` shows its output and returns its exit code."""
    row = run.replica
    body = RunJobRequest(slot=row.slot, has_message=run.payload is not None, again=run.again)
    with call_client.open_call(fleet, row.node, "run", body) as stream:
        if run.payload is not None:
            stream.send(run.payload)
            stream.send_eof()
        code = read_output(stream)
    if code:
        problem = f"{row.slot} on {row.node} failed with code {code}"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; see `edgectl runs {run.job}`")
