"""`edgectl metrics`: lists, exports and deletes application metrics."""

import math
import re
import time
from collections.abc import Mapping, Sequence
from datetime import datetime, tzinfo
from typing import NamedTuple

import click

from edge.api.series import DEFAULT_ZONE, SeriesRow
from edge.telemetry.excursions import matches_pattern
from edge.telemetry.export import TOTAL_COLUMNS, require_zone, total_record
from edge.telemetry.metric_units import is_counter
from edge.tools.ctl import options
from edge.tools.ctl.commands import metrics_preview
from edge.tools.ctl.commands.metrics_dry_run import dry_run
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.options import (
    LOCAL_TIME_PARAM,
    DefaultCommandGroup,
    GlobalOptions,
    global_options,
)
from edge.tools.ctl.output import series, tables, terminal
from edge.tools.ctl.output.exits import ExitCode, not_found
from edge.util.text_utils import join_truncated
from edge.util.units import DAY
lazy from edge.tools.ctl.remote import skipped_topics

EMPTY_RANGE = "--since must be in the past, and earlier than --until"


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

    def fetch(self, hub: HubClient, *, with_expired: bool = False) -> list[SeriesRow]:
        """Return the metric series that match the filters, sorted; raise if none matches.

        Without any filter, an empty result is no error. ``with_expired`` includes the counters
        whose readings have expired, and of which only daily totals remain.
        """
        rows = [
            row
            for row in hub.list_series(self.filters | ({"expired": "1"} if with_expired else {}))
            if self.target in {None, row.deployment, row.source, re.split("[.~@]", row.source)[0]}
            and matches_pattern(self.sensor or "*", row.sensor)
            and row.site == (self.site or row.site)
        ]
        if any(self) and not rows:
            advice = "`edgectl metrics` lists those that have reached the hub"
            raise not_found(f"no series matches {', '.join(filter(None, self))}; {advice}")
        return sorted(rows, key=lambda row: (row.source, row.sensor, row.metric))


class TimeRange(NamedTuple):
    """The values of --since and --until."""

    since: float | datetime | None
    until: float | datetime | None

    def resolve(self, zone: tzinfo) -> tuple[int, int]:
        """Return the start and end in Unix time."""
        # This clock may be behind.
        until = time.time() + DAY if self.until is None else self.until
        start = math.ceil(options.to_timestamp(self.since or 0, zone))
        return max(0, start), max(0, math.ceil(options.to_timestamp(until, zone)))

    def resolve_by_site(
        self, rows: Sequence[SeriesRow], zones: Mapping[str, str]
    ) -> dict[str, tuple[int, int]]:
        """Return the range's start and end in Unix time, for each site that occurs in ``rows``.

        Times are interpreted in the site's time zone. ``zones`` maps sites to zone names. Raises a
        usage error if the range is empty at every site.
        """
        spans = {e.site: self.resolve(require_zone(zones.get(e.site, DEFAULT_ZONE))) for e in rows}
        if spans and all(start >= end for start, end in spans.values()):
            raise click.UsageError(EMPTY_RANGE)
        return spans


@click.group(cls=DefaultCommandGroup)
def metrics() -> None:
    """Show, export or delete sensor readings and other application metrics.

    `edgectl metrics [TARGET]` is short for `edgectl metrics list`. TARGET is a deployment, a
    workload such as cold/mqtt, or a source such as cold/mqtt~north.

    A time without an offset is in each site's time zone (`edgectl site timezone`).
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
@click.option("--since", type=LOCAL_TIME_PARAM, help="Start at this age or time: 7d, 2027-01-31.")
@click.option("--until", type=LOCAL_TIME_PARAM, help="End before this age or time.")
@click.option(
    "--per", type=click.Choice(["hour", "day"]), help="Print the totals of counters instead."
)
@global_options
def export(
    opts: GlobalOptions,
    /,
    since: float | datetime | None,
    until: float | datetime | None,
    per: str | None,
    **selection: str | None,
) -> None:
    """Print the stored history as CSV, one series after another.

    Each line is one aggregation window, with its start in UTC and its length in seconds. A name
    that a spreadsheet would run as a formula gets an apostrophe. With -o json, each window is a
    line of JSON.

    --since and --until are in each site's time zone (`edgectl site timezone`), unless they have an
    offset. With --per, each line is the increase of a counter, whose name ends in _total, in an
    hour or day of that zone.
    """
    span = TimeRange(since, until)
    with open_fleet(opts.context) as fleet:
        if per:
            _export_totals(opts, fleet.hub, SeriesSelection(**selection), per, span)
            return
        rows = SeriesSelection(**selection).fetch(fleet.hub)
        spans = span.resolve_by_site(rows, fleet.hub.list_time_zones())
        if not opts.is_json:
            terminal.write(series.format_csv([series.CSV_COLUMNS]))
        for row in rows:
            for points in fleet.hub.read_point_pages(row.id, *spans[row.site]):
                _write_records(opts, [series.point_record(row, point) for point in points])


def _export_totals(
    opts: GlobalOptions, hub: HubClient, selection: SeriesSelection, per: str, span: TimeRange
) -> None:
    zones = hub.list_time_zones()
    rows = [row for row in selection.fetch(hub, with_expired=True) if is_counter(row.metric)]
    if not rows:
        raise not_found("no counter matches; --per needs a metric whose name ends in _total")
    spans = span.resolve_by_site(rows, zones)
    if not opts.is_json:
        terminal.write(series.format_csv([TOTAL_COLUMNS]))
    for row in rows:
        for totals in hub.read_total_pages(row.id, per, *spans[row.site]):
            _write_records(opts, [total_record(row, total) for total in totals])


def _write_records(
    opts: GlobalOptions, records: Sequence[Mapping[str, str | float | None]]
) -> None:
    if opts.is_json:
        terminal.write("".join(f"{opts.format_stream_item(each)}\n" for each in records))
    else:
        terminal.write(series.format_csv(record.values() for record in records))


@metrics.command()
@click.argument("target", type=FILTER_PARAM, shell_complete=options.COMPLETE_DEPLOYMENTS)
@sensor_option
@metric_option
@options.site_option
@click.option("--since", type=LOCAL_TIME_PARAM, help="Only the readings from this age or time on.")
@click.option("--until", type=LOCAL_TIME_PARAM, help="Only the readings before this age or time.")
@click.option("--new-meter", is_flag=True, help="Count no increase across the deleted readings.")
@options.yes_option
@global_options
def forget(
    opts: GlobalOptions,
    /,
    since: float | datetime | None,
    until: float | datetime | None,
    new_meter: bool,
    yes: bool,
    **selection: str | None,
) -> None:
    """Delete series with their history and totals, or only the readings in a time range.

    It lists what it will delete, and then asks. A series appears again with its next reading.

    With --since or --until, times are in each site's time zone (`edgectl site timezone`). A
    counter's increase across the range is spread over it, and marked as estimated. A day whose
    readings have expired can only be deleted as a whole, and then has no total.
    """
    wanted = SeriesSelection(**selection)
    span = TimeRange(since, until)
    has_range = since is not None or until is not None
    if new_meter and (since is None or until is None):
        raise click.UsageError("--new-meter needs --since and --until, around the replacement")
    with open_fleet(opts.context) as fleet:
        rows = wanted.fetch(fleet.hub, with_expired=True)
        spans = span.resolve_by_site(rows, fleet.hub.list_time_zones()) if has_range else {}
        if any(start >= min(end, time.time()) for start, end in spans.values()):
            raise click.UsageError(EMPTY_RANGE)
        for line in metrics_preview.describe_deletion(fleet.hub, rows, spans):
            terminal.print_message(line)
        part = f"the readings {_describe_spans(spans)}" if has_range else "the history"
        sources = sorted({row.source for row in rows})
        subject = f"{part} of {len(rows)} series of {join_truncated(sources)}"
        refusal = f"cannot delete {subject} without confirmation; add --yes"
        terminal.require_confirmation(f"Delete {subject}?", refusal, is_yes=yes)
        removed: list[SeriesRow] = []
        for (source, sensor), site in {(e.source, e.sensor): e.site for e in rows}.items():
            filters = wanted.filters | {"source": source, "sensor": sensor}
            if has_range:
                removed += _delete_range(fleet.hub, filters, spans[site], is_new_meter=new_meter)
            else:
                removed += fleet.hub.delete_series(filters)
    summary = f"{part} of {len(removed)} series" if has_range else f"{len(removed)} series"
    opts.print_result(removed, f"deleted {summary}")


def _describe_spans(spans: Mapping[str, tuple[int, int]]) -> str:
    texts = []
    for start, end in sorted(set(spans.values())):
        first = f"from {tables.format_time(start)} " if start else ""
        texts.append(f"{first}until {tables.format_time(min(end, time.time()))} UTC")
    return join_truncated(texts)


def _delete_range(
    hub: HubClient, filters: Mapping[str, str], span: tuple[int, int], *, is_new_meter: bool
) -> Sequence[SeriesRow]:
    query = {"since": str(span[0]), "until": str(span[1]), "new_meter": str(int(is_new_meter))}
    return hub.delete_series({**filters, **query})


metrics.add_command(dry_run)
