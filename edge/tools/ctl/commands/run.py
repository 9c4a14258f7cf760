"""`edgectl run` and `runs`: start a job now, and list past runs."""

import re
import time
from collections.abc import Iterable
from functools import partial
from typing import BinaryIO

import click
from msgspec import structs

from edge.api.hub import Event
from edge.errors import ConfigError
from edge.model import MESSAGE_MAX
from edge.names import deployment_of
from edge.runs import history
from edge.runs.history import JobRunRow
from edge.tools.ctl.actions import replicas
from edge.tools.ctl.actions.replicas import JobRun
from edge.tools.ctl.commands.shared import console
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    COMPLETE_NODES,
    GlobalOptions,
    global_options,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.remote import job_fanout, job_results
from edge.util.text_utils import join_truncated, pluralise

DEFAULT_PARALLEL = 10
PARALLEL_MAX = 32


@click.command()
@click.argument("job", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option(
    "--on",
    "node",
    default="",
    metavar="NODE",
    shell_complete=COMPLETE_NODES,
    help="Device to run on (default: any that has the job).",
)
@click.option(
    "--in",
    "message",
    type=click.File("rb"),
    metavar="FILE",
    help="Send this file as the job's input message; - reads stdin.",
)
@click.option(
    "--again",
    is_flag=True,
    help="Treat JOB as the name of a failed run, and retry it with the same input.",
)
@click.option(
    "--all",
    "is_all",
    is_flag=True,
    help="Run every replica, such as one at each site, and list the results.",
)
@click.option(
    "--parallel",
    type=click.IntRange(1, PARALLEL_MAX),
    metavar="N",
    help=f"With --all: how many run at once (default: {DEFAULT_PARALLEL}).",
)
@global_options
def run(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    job: str,
    node: str,
    message: BinaryIO | None,
    *,
    again: bool,
    is_all: bool,
    parallel: int | None,
) -> None:
    """Run JOB now and print its output; exit with 6 if it fails.

    JOB is a deployment, workload or replica that has `run` in its manifest, such as nightly/backup.
    If it runs at several sites, name a replica or use --all. Ctrl-C stops the output, but not the
    job.
    """
    if is_all and (node or again):
        raise click.UsageError("--all runs the job everywhere: omit --on and --again")
    if parallel and not is_all:
        raise click.UsageError("--parallel needs --all")
    if again and message is not None:
        raise click.UsageError("--again reuses the input of the failed run: omit --in")
    payload = _read(message) if message is not None else None
    if is_all:
        _run_all(opts, job, payload, parallel or DEFAULT_PARALLEL)
        return
    failed_run = ""
    if again:
        failed_run = job
        job = failed_run.partition("@")[0]
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(*paths.remote_command_prefetch_paths(job), calls=1)
        if failed_run:
            node = _node_of_run(fleet, failed_run, node)
        row = replicas.prepare_run(fleet, job, node)
        request = JobRun(job=job, replica=row, payload=payload, again=failed_run)
        replicas.submit_run(fleet, request, partial(console.print_output, is_raw=False))


def _run_all(opts: GlobalOptions, job: str, payload: bytes | None, parallel: int) -> None:
    with open_fleet(opts.context) as fleet:
        fanout = job_fanout.JobFanout(fleet, job_fanout.find_runs(fleet, job), payload)
        total = pluralise(len(fanout.results), "replica")
        terminal.print_message(f"running {total} of {job}, up to {parallel} at a time")
        try:
            fanout.run_all(parallel)
        finally:
            results = list(fanout.results.values())
            rows = list(map(structs.asdict, results))
            opts.print_result(rows, job_results.format_results(results))
    if failed := [each.slot for each in results if each.outcome != "done"]:
        problem = f"{len(failed)} of {total} did not succeed"
        advice = f"to retry one: `edgectl run {failed[0]}`"
        raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; {advice}")


@click.command()
@click.argument("name", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option("--failed", "is_failed", is_flag=True, help="Show only failed runs.")
@global_options
def runs(opts: GlobalOptions, name: str, *, is_failed: bool) -> None:
    """List job runs and their results, newest last.

    NAME limits the list to a deployment (nightly) or to one of its jobs (nightly/backup).
    """
    with open_fleet(opts.context) as fleet:
        rows = list(history.job_runs_from_events(_events(fleet, name)))
        gaps = fleet.hub.events("0", about={"kind": "cut"}).events
    if nodes := sorted({each.subject for each in gaps if each.cause == history.RUN_EVENT_KIND}):
        problem = f"some runs of {join_truncated(nodes)} were dropped from the event log"
        advice = "`edge-node events` on the device lists the newest"
        terminal.print_message(f"warning: {problem}; {advice}")
    rows = [row for row in rows if (row.has_failed or not is_failed) and _matches(row, name)]
    if not rows and not opts.is_json:
        terminal.print_message("no runs found; `edgectl ps` shows when jobs are due")
    opts.print_result(list(map(structs.asdict, rows)), format_job_runs_table(rows, time.time()))


def format_job_runs_table(rows: Iterable[JobRunRow], now: float) -> str:
    """Format the table of `edgectl runs`."""
    lines = (
        (
            row.run,
            row.node,
            row.outcome,
            str(row.attempts or ""),
            str(row.code) if row.outcome == "done" or row.code else "",
            f"{row.took:.0f}s" if row.took else "",
            f"{tables.format_age(row.at, now)} ago" if row.at else "",
            ""
            if row.outcome == "done" and row.count == 1
            else row.text.removeprefix(f"{row.run} "),
        )
        for row in rows
    )
    titles = ("RUN", "NODE", "OUTCOME", "ATTEMPTS", "CODE", "DURATION", "ENDED", "")
    return tables.format_table(titles, lines)


def _read(message: BinaryIO) -> bytes:
    content = message.read(MESSAGE_MAX + 1)
    if len(content) > MESSAGE_MAX:
        raise ConfigError(f"cannot send {message.name}: job input has at most {MESSAGE_MAX} bytes")
    return content


def _node_of_run(fleet: Fleet, run: str, node: str) -> str:
    """Return the device of a failed job run. Only that device has the input for a retry."""
    rows = history.job_runs_from_events(_events(fleet, run.partition("@")[0]))
    nodes = [each.node for each in rows if each.run == run and node in {"", each.node}]
    if not nodes:
        raise not_found(f"cannot find the run {run}; see `edgectl runs --failed`")
    return nodes[-1]


def _events(fleet: Fleet, name: str) -> Iterable[Event]:
    filters = {"kind": history.RUN_EVENT_KIND, "deployment": deployment_of(name)}
    filters = {key: value for key, value in filters.items() if value}
    after = "0"
    while batch := fleet.hub.events(after, about=filters).events:
        yield from batch
        after = str(batch[-1].id)


def _matches(row: JobRunRow, name: str) -> bool:
    job = re.split("[@.~]", row.run)[0]
    return name in {"", job, deployment_of(job)}
