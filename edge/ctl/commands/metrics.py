"""`edgectl metrics`: lists, exports and deletes application metrics."""

import math
import re
import time
from typing import NamedTuple

import click

from edge.api.series import SeriesRow
from edge.ctl import options
from edge.ctl.commands.metrics_dry_run import dry_run
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.hub.api import HubClient
from edge.ctl.options import TIME_PARAM, DefaultCommandGroup, GlobalOptions, global_options
from edge.ctl.output import series, tables, terminal
from edge.ctl.output.exits import ExitCode, not_found
from edge.telemetry.excursions import matches_sensor
from edge.text_utils import join_truncated
from edge.units import DAY


def _parse_filter(text: str) -> str:
    if not text:  # an unset shell variable must not select everything
        raise click.BadParameter("must not be empty")
    return text


FILTER_PARAM = options.ParsedParam("name", _parse_filter)
sensor_option = click.option(
    "--sensor", type=FILTER_PARAM, help="Only this sensor; * matches any text."
)
metric_option = click.option("--metric", type=FILTER_PARAM, help="Only this metric.")
target_argument = click.argument(
    "target", type=FILTER_PARAM, required=False, shell_complete=options.COMPLETE_DEPLOYMENTS
)


class SeriesSelection(NamedTuple):
    """The series that the command line selects."""

    target: str | None
    sensor: str | None
    metric: str | None
    site: str | None

    @property
    def filters(self) -> dict[str, str]:
        deployment = (self.target or "").partition("/")[0]
        filters = {"deployment": deployment, "metric": self.metric}
        return {key: value for key, value in filters.items() if value}

    def fetch(self, hub: HubClient) -> list[SeriesRow]:
        """Return the selected series in order; raise if a filter matches none."""
        rows = [
            row
            for row in hub.list_series(self.filters)
            if self.target in {None, row.deployment, row.source, re.split("[.~@]", row.source)[0]}
            and matches_sensor(self.sensor or "*", row.sensor)
            and row.site == (self.site or row.site)
        ]
        if any(self) and not rows:
            advice = "`edgectl metrics` lists those that have reached the hub"
            raise not_found(f"no series matches {', '.join(filter(None, self))}; {advice}")
        return sorted(rows, key=lambda row: (row.source, row.sensor, row.metric))


@click.group(cls=DefaultCommandGroup)
def metrics() -> None:
    """Show, export or delete sensor readings and other application metrics.

    `edgectl metrics [TARGET]` is short for `edgectl metrics list`. TARGET is a deployment, a
    workload such as cold/mqtt, or a source such as cold/mqtt~north.
    """


@metrics.command("list")
@target_argument
@sensor_option
@metric_option
@options.site_option
@click.option("--skipped", is_flag=True, help="List the MQTT topics that gave no reading instead.")
@global_options
def list_series(opts: GlobalOptions, /, skipped: bool, **selection: str | None) -> int:
    """List the current value and state of each series.

    AGE counts from the start of the newest aggregation window.
    """
    if skipped:
        return _list_skipped_topics(opts, SeriesSelection(**selection))
    with open_fleet(opts.context) as fleet:
        rows = SeriesSelection(**selection).fetch(fleet.hub)
    if rows or opts.is_json:
        opts.print_result(rows, series.format_series(rows, time.time(), is_wide=opts.is_wide))
    else:
        terminal.print_message(
            "No metrics yet. Workloads record them with `collect` or `telemetry`."
        )
    return ExitCode.OK


def _list_skipped_topics(opts: GlobalOptions, selection: SeriesSelection) -> int:
    from edge.ctl.remote import skipped_topics

    if not selection.target or selection.sensor or selection.metric:
        raise click.UsageError("--skipped needs a TARGET, and no --sensor or --metric")
    with open_fleet(opts.context) as fleet:
        topics, errors = skipped_topics.fetch_skipped_topics(
            fleet, selection.target, selection.site or ""
        )
    if topics or opts.is_json:
        lines = ((each.source, each.topic, each.reason) for each in topics)
        opts.print_result(topics, tables.format_table(("SOURCE", "TOPIC", "REASON"), lines))
    elif not errors:
        terminal.print_message("No skipped topics. Topics outside the filter are not received.")
    for node, error in sorted(errors.items()):
        terminal.print_message(f"cannot query {node}: {error}")
    return ExitCode.FAILURE if errors else ExitCode.OK


@metrics.command()
@target_argument
@sensor_option
@metric_option
@options.site_option
@click.option("--since", type=TIME_PARAM, help="Start at this age or UTC time: 7d, 2027-01-31.")
@click.option("--until", type=TIME_PARAM, help="End before this age or UTC time.")
@global_options
def export(
    opts: GlobalOptions, /, since: float | None, until: float | None, **selection: str | None
) -> None:
    """Print the stored history as CSV, one series after another.

    Each line is one aggregation window, with its start in UTC and its length in seconds. A name
    that a spreadsheet would run as a formula gets an apostrophe. With -o json, each window is a
    line of JSON.
    """
    start = max(0, math.ceil(since or 0))
    end = math.ceil(time.time() + DAY if until is None else until)  # this clock may be behind
    if start >= end:
        raise click.UsageError("--since must be in the past, and earlier than --until")
    with open_fleet(opts.context) as fleet:
        rows = SeriesSelection(**selection).fetch(fleet.hub)
        if not opts.is_json:
            terminal.write(series.format_csv([series.CSV_COLUMNS]))
        for row in rows:
            for points in fleet.hub.read_point_pages(row.id, start, end):
                records = [series.point_record(row, point) for point in points]
                if opts.is_json:
                    terminal.write("".join(f"{opts.format_stream_item(e)}\n" for e in records))
                else:
                    terminal.write(series.format_csv(record.values() for record in records))


@metrics.command()
@click.argument("target", type=FILTER_PARAM, shell_complete=options.COMPLETE_DEPLOYMENTS)
@sensor_option
@metric_option
@options.site_option
@options.yes_option
@global_options
def forget(opts: GlobalOptions, /, yes: bool, **selection: str | None) -> None:
    """Delete series with their history, such as those of a removed sensor.

    A series appears again with its next reading.
    """
    wanted = SeriesSelection(**selection)
    with open_fleet(opts.context) as fleet:
        rows = wanted.fetch(fleet.hub)
        sources = sorted({row.source for row in rows})
        subject = f"the history of {len(rows)} series of {join_truncated(sources)}"
        refusal = f"cannot delete {subject} without confirmation; add --yes"
        terminal.require_confirmation(f"Delete {subject}?", refusal, is_yes=yes)
        removed: list[SeriesRow] = []
        for source, sensor in dict.fromkeys((row.source, row.sensor) for row in rows):
            filters = wanted.filters | {"source": source, "sensor": sensor}
            removed += fleet.hub.delete_series(filters)
    opts.print_result(removed, f"deleted {len(removed)} series")


metrics.add_command(dry_run)
