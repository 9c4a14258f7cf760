"""`edgectl logs`: prints container logs from any device."""

import os
import sys
from collections.abc import Mapping
from typing import Any

import click

from edge.api.nodes import ReplicaRow
from edge.tools.ctl import options
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options
from edge.tools.ctl.output import terminal
lazy from edge.remote.bodies import DeviceLogsRequest, JournalRequest
lazy from edge.tools.ctl.commands.shared.journal import print_journal
lazy from edge.tools.ctl.logs import formatting, selection
lazy from edge.tools.ctl.logs.formatting import LogFormatter
lazy from edge.tools.ctl.logs.lines import LogLine, LogTarget
lazy from edge.tools.ctl.logs.log_printer import LogPrinter
lazy from edge.tools.ctl.remote import call_client

DEFAULT_TAIL = 100
"""The number of past lines shown for each container; small, to spare metered connections."""
SYSTEM_OPTIONS = ("unit", "kernel", "failed_upgrade")


def _parse_line_count(text: str) -> int:
    """Parse ``--tail``; return -1 for ``all``."""
    if text in {"all", "-1"}:
        return -1
    if not (text.isascii() and text.isdecimal()):
        raise click.BadParameter(f"{text!r} is not a line count; use 100 or all")
    return int(text[:9])


def _check_system_options(
    name: str, labels: tuple[object, ...], flags: Mapping[str, Any], *, has_range: bool
) -> None:
    given = [
        f"--{key.replace('_', '-')}" for key in SYSTEM_OPTIONS if flags[key] not in {None, False}
    ]
    if given and not flags["system"]:
        raise click.UsageError(f"{given[0]} needs --system")
    if flags["system"] and (labels or not name):
        raise click.UsageError("--system needs the name of one device")
    if len(given) > 1:
        raise click.UsageError(f"use either {given[0]} or {given[1]}")
    if flags["failed_upgrade"] and (has_range or flags["follow"]):
        raise click.UsageError("--failed-upgrade prints a whole saved log; drop the other options")


@click.command()
@click.argument("name", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until Ctrl-C.")
@click.option(
    "--since", type=options.AGE_PARAM, help="Start at this age or time: 5m, 2027-01-31T14:00Z."
)
@click.option(
    "--tail",
    type=options.ParsedParam("lines", _parse_line_count),
    help=f"Past lines to show per container, or all (default without --since: {DEFAULT_TAIL}).",
)
@click.option("--timestamps", "-t", "has_times", is_flag=True, help="Show times in UTC.")
@click.option("--raw", "is_raw", is_flag=True, help="Keep control characters.")
@click.option(
    "-l",
    "--label",
    "labels",
    type=options.SELECTOR_PARAM,
    multiple=True,
    help="Select devices by label, such as role=sensor, site=lab or name=n1; repeatable.",
)
@options.site_option
@click.option("--system", is_flag=True, help="Show the journal of device NAME; needs host access.")
@click.option("--unit", "-u", help="With --system: only this systemd unit, such as edge-node.")
@click.option("--kernel", "-k", is_flag=True, help="With --system: only kernel messages.")
@click.option(
    "--failed-upgrade", is_flag=True, help="With --system: the log of the last failed upgrade."
)
@global_options
def logs(
    opts: GlobalOptions,
    /,
    name: str,
    labels: tuple[Mapping[str, str], ...],
    since: float | None,
    tail: int | None,
    **flags: Any,  # noqa: ANN401 - flags, the site and the unit
) -> int:
    """Print the container logs of NAME, merged in time order.

    NAME is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2). If NAME is a
    device, the logs of all its containers and the device's events are shown.
    """
    if site := flags["site"]:
        labels = (*labels, {"site": site})
    _check_system_options(name, labels, flags, has_range=(since, tail) != (None, None))
    if not name and not labels:
        raise click.UsageError("name a workload or a device, or select devices with --site or -l")
    if tail is None and since is None:
        tail = DEFAULT_TAIL
    lines = None if tail is None or tail < 0 else tail
    if flags["system"]:
        choices = {key: flags[key] for key in ("follow", *SYSTEM_OPTIONS)}
        journal = JournalRequest(lines=lines, since=since, **choices)
        to_json = opts.format_stream_item if opts.is_json else None
        with open_fleet(opts.context) as fleet:
            return print_journal(fleet, name, journal, to_json, is_raw=flags["is_raw"])
    pairs = [pair for each in labels for pair in each.items()]
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(*paths.remote_command_prefetch_paths(name), calls=1)
        if site:
            sites.require_site(fleet.snapshot, site)
        request = DeviceLogsRequest(lines=lines, since=since, follow=flags["follow"])

        def find(rows: tuple[ReplicaRow, ...]) -> tuple[LogTarget, ...]:
            return selection.find_log_sources(name, pairs, rows, fleet.hub.nodes)

        targets = find(call_client.candidate_replicas(fleet, name) if name else ())
        formatter = LogFormatter(
            has_names=len(targets) > 1 or not targets[0].slot,
            has_times=flags["has_times"],
            has_colours=sys.stdout.isatty() and not os.environ.get("NO_COLOR"),
        )

        def text(line: LogLine) -> bytes:
            if opts.is_json:
                return f"{opts.format_stream_item(formatting.log_line_to_json(line))}\n".encode()
            return line.text + b"\n" if flags["is_raw"] else formatter.format_line(line).encode()

        printer = LogPrinter(
            fleet=fleet, request=request, format_line=text, find_targets=find, write=terminal.write
        )
        return printer.run(targets)
