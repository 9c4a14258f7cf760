"""`edgectl run` and `runs`: start a job now, and see what came of all of them."""

import re
import time
from collections.abc import Iterable
from typing import BinaryIO

import click
from msgspec import structs

from edge.api.hub import Event
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.hub import paths
from edge.ctl.options import DEPLOYMENTS, NODES, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit, not_found
from edge.ctl.remote import calling, console, targets
from edge.errors import ConfigError
from edge.model import MESSAGE_MAX
from edge.remote.bodies import RunJob
from edge.runs import history
from edge.runs.history import RunRow


@click.command()
@click.argument("job", shell_complete=DEPLOYMENTS)
@click.option(
    "--on", "node", default="", metavar="NODE", shell_complete=NODES,
    help="On this device; without it one of those that have the job.",
)  # fmt: skip
@click.option(
    "--in", "message", type=click.File("rb"), metavar="FILE",
    help="With this as the message of a function; - reads stdin.",
)  # fmt: skip
@click.option(
    "--again", is_flag=True,
    help="JOB is a run of a function that failed: try it with its message once more.",
)  # fmt: skip
@shared
def run(
    chosen: Chosen, job: str, node: str, message: BinaryIO | None, *, again: bool
) -> None:
    """Run JOB now, show what it writes, and end with 0 or 6 as it ended.

    JOB is a deployment, a workload or a replica with `run` in its manifest: night,
    night/backup. Ctrl-C leaves it running.
    """
    if again and message is not None:
        raise click.UsageError("--again brings its own message: leave --in out")
    payload = _read(message) if message is not None else None
    former, job = (job, re.split("[@]", job)[0]) if again else ("", job)
    with open_fleet(chosen.context) as opened:
        opened.ask_ahead(*paths.reaching(job), calls=1)
        if former:
            node = _where(opened, former, node)
        found = calling.replicas(opened, job)
        here = [each for each in found if node in {"", each.node}]
        if found and not here:
            raise not_found(f"cannot find {job} on {node}; see `edgectl ps`")
        row = targets.one(here, job)
        body = RunJob(slot=row.slot, has_message=payload is not None, again=former)
        with calling.call(opened, row.node, "run", body) as stream:
            if payload is not None:
                stream.send(payload)
                stream.finish()
            code = console.show(stream, is_raw=False)
    if code:
        problem = f"{row.slot} on {row.node} ended with {code}"
        raise Ended(Exit.ROLLOUT_FAILED, f"{problem}; see `edgectl runs {job}`")


@click.command()
@click.argument("name", default="", shell_complete=DEPLOYMENTS)
@click.option("--failed", "is_failed", is_flag=True, help="Only those that failed.")
@shared
def runs(chosen: Chosen, name: str, *, is_failed: bool) -> None:
    """Show the runs of jobs, the newest last.

    NAME is a deployment or one of its jobs: night, night/backup.
    """
    with open_fleet(chosen.context) as opened:
        found = [
            row
            for row in history.rows(_events(opened, name))
            if (row.has_failed or not is_failed) and _is_of(row, name)
        ]
    if chosen.is_json:
        terminal.show(chosen.data([structs.asdict(row) for row in found]))
        return
    if not found:
        terminal.tell("no run is known; `edgectl ps` says when jobs are due")
    terminal.show(table(found, time.time()))


def table(rows: Iterable[RunRow], now: float) -> str:
    """Return runs for people."""
    lines = (
        (
            row.run,
            row.node,
            row.outcome,
            str(row.attempts or ""),
            str(row.code) if row.outcome == "done" or row.code else "",
            f"{row.took:.0f}s" if row.took else "",
            tables.age(row.at, now),
            "" if row.outcome == "done" else row.text.removeprefix(f"{row.run} "),
        )
        for row in rows
    )
    titles = ("RUN", "NODE", "OUTCOME", "ATTEMPTS", "CODE", "TOOK", "ENDED", "")
    return tables.table(titles, lines)


def _read(message: BinaryIO) -> bytes:
    content = message.read(MESSAGE_MAX + 1)
    if len(content) > MESSAGE_MAX:
        problem = f"cannot send {message.name}: a message has at most {MESSAGE_MAX}"
        raise ConfigError(f"{problem} bytes")
    return content


def _where(opened: Fleet, run: str, node: str) -> str:
    """Return the device on which a run failed: its message is kept there."""
    rows = history.rows(_events(opened, run.partition("@")[0]))
    found = [each.node for each in rows if each.run == run and node in {"", each.node}]
    if not found:
        raise not_found(f"cannot find the run {run}; see `edgectl runs --failed`")
    return found[-1]


def _events(opened: Fleet, name: str) -> Iterable[Event]:
    about = {"kind": history.KIND, "deployment": name.partition("/")[0]}
    about = {key: value for key, value in about.items() if value}
    after = "0"
    while found := opened.hub.events(after, about=about).events:
        yield from found
        after = str(found[-1].id)


def _is_of(row: RunRow, name: str) -> bool:
    job = re.split("[@.~]", row.run)[0]
    return name in {"", job, job.partition("/")[0]}
