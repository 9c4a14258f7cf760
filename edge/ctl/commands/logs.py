"""`edgectl logs`: prints container logs from any device."""

import os
import sys
from collections.abc import Mapping

import click

from edge.api.nodes import ReplicaRow
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.hub import paths
from edge.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    DURATION_PARAM,
    SELECTOR_PARAM,
    GlobalOptions,
    with_global_options,
)

DEFAULT_TAIL = 100
"""Lines for each container: a page or two, and few bytes on a metered link."""
TAIL_ALL_KEYWORD = "all"


class LineCountParam(click.ParamType[int]):
    """A number of lines; -1 is ``all``."""

    name = "lines"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> int:
        """Return the number, or fail with a usage error."""
        text = str(value)
        if text in {TAIL_ALL_KEYWORD, "-1"}:
            return -1
        if not (text.isascii() and text.isdecimal()):
            self.fail(f"{text!r} is not a line count; use 100 or {TAIL_ALL_KEYWORD}", param, ctx)
        return int(text[:9])


@click.command()
@click.argument("name", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until Ctrl-C.")
@click.option("--since", type=DURATION_PARAM, help="Only recent lines: 5m, 24h.")
@click.option(
    "--tail",
    type=LineCountParam(),
    help=(
        f"Lines for each container, or {TAIL_ALL_KEYWORD}"
        f" (default without --since: {DEFAULT_TAIL})."
    ),
)
@click.option("--timestamps", "-t", "has_times", is_flag=True, help="Show times in UTC.")
@click.option("--raw", "is_raw", is_flag=True, help="Keep control characters.")
@click.option(
    "-l",
    "--label",
    "labels",
    type=SELECTOR_PARAM,
    multiple=True,
    help="Select devices by label, site=… or name=…; repeatable.",
)
@with_global_options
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

    NAME is a deployment, a workload or a replica: web, web/nginx, web/nginx.2. It can
    also be a device, to show all of its containers and its own events.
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
