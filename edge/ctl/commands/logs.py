"""`edgectl logs`: prints container logs from any device."""

import os
import sys
from collections.abc import Mapping

import click

from edge.api.nodes import ReplicaRow
from edge.ctl import options
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.hub import paths
from edge.ctl.options import COMPLETE_DEPLOYMENTS, GlobalOptions, global_options

DEFAULT_TAIL = 100
"""The number of past lines shown for each container; small, to spare metered connections."""


def _parse_line_count(text: str) -> int:
    """Parse ``--tail``; return -1 for ``all``."""
    if text in {"all", "-1"}:
        return -1
    if not (text.isascii() and text.isdecimal()):
        raise click.BadParameter(f"{text!r} is not a line count; use 100 or all")
    return int(text[:9])


@click.command()
@click.argument("name", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until Ctrl-C.")
@click.option(
    "--since", type=options.DURATION_PARAM, help="Only lines newer than this, such as 5m."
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
@global_options
def logs(
    opts: GlobalOptions,
    /,
    name: str,
    labels: tuple[Mapping[str, str], ...],
    since: float | None,
    tail: int | None,
    **flags: bool,
) -> int:
    """Print the container logs of NAME, merged in time order.

    NAME is a deployment (web), a workload (web/nginx) or a replica (web/nginx.2). If NAME is a
    device, the logs of all its containers and the device's events are shown.
    """
    if not name and not labels:
        raise click.UsageError("name a workload or a device, or select devices with -l")
    if tail is None and since is None:
        tail = DEFAULT_TAIL
    lines = None if tail is None or tail < 0 else tail
    pairs = [pair for each in labels for pair in each.items()]
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(*paths.remote_command_prefetch_paths(name), calls=1)
        from edge.ctl.logs import formatting, selection
        from edge.ctl.logs.formatting import LogFormatter
        from edge.ctl.logs.lines import LogLine, LogTarget
        from edge.ctl.logs.log_printer import LogPrinter
        from edge.ctl.remote import call_client
        from edge.remote.bodies import DeviceLogsRequest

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

        printer = LogPrinter(fleet=fleet, request=request, format_line=text, find_targets=find)
        return printer.run(targets)
