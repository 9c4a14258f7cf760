"""Restarts replicas and runs jobs."""

from collections.abc import Callable

from msgspec import Struct

from edge import conditions, names
from edge.api.nodes import ReplicaRow
from edge.ctl.fleet import sites
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.remote import call_client, targets
from edge.ctl.remote.stream import DeviceStream
from edge.remote.bodies import RestartRequest, RunJobRequest
from edge.text_utils import to_single_line

WARNING_LENGTH_MAX = 500


class JobRun(Struct, frozen=True, kw_only=True):
    """A run to start; ``job`` is the name that the operator gave."""

    job: str
    replica: ReplicaRow
    payload: bytes | None = None
    again: str = ""
    """The failed run whose input is used again."""


def prepare_restart(fleet: Fleet, name: str, site: str = "") -> tuple[ReplicaRow, ...]:
    """Return the replicas to restart, in order. Without a name, these are a site's services."""
    rows = call_client.candidate_replicas(fleet, name)
    if site:
        sites.require_site(fleet.snapshot.nodes(), site)
        rows = sites.replicas_at(rows, site)
    if name:
        return targets.matching_replicas(rows, name)
    if services := [e for e in rows if e.node and e.job is None and not conditions.is_paused(e)]:
        return tuple(sorted(services, key=lambda each: names.slot_order(each.slot)))
    raise not_found(f"cannot find a running service at site {site}; see `edgectl ps --site {site}`")


def submit_restart(fleet: Fleet, row: ReplicaRow, *, recreate: bool) -> None:
    """Restart a replica; raise unless it becomes healthy."""
    body = RestartRequest(slot=row.slot, recreate=recreate)
    with call_client.open_call(fleet, row.node, "restart", body) as stream:
        while (chunk := stream.take()) is not None:
            warning = to_single_line(chunk.decode(errors="replace"), WARNING_LENGTH_MAX)
            fleet.ui.print_message(f"warning: {row.slot}: {warning}")
    verb = "recreated" if recreate else "restarted"
    fleet.ui.print_message(f"{verb} {row.slot} on {row.node}")


def prepare_run(fleet: Fleet, job: str, node: str) -> ReplicaRow:
    """Return the replica to run, on ``node`` if that is given."""
    candidates = call_client.candidate_replicas(fleet, job)
    on_node = [each for each in candidates if node in {"", each.node}]
    if candidates and not on_node:
        raise not_found(f"cannot find {job} on {node}; see `edgectl ps`")
    row = targets.pick_replica(on_node, job)
    for notice in targets.site_choice_notices(on_node, job):
        fleet.ui.print_message(f"{notice}, as --all is not given")
    return row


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
