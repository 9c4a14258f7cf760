from urllib.parse import urlsplit

import pytest

from hub.dashboard.pages import metrics, series_table
from hub.dashboard.pages.filters import parse_page_filters
from hub.dashboard.parts.times import TimeFormatter
from tests.support.series_rows import NOW, series_row

LAST_KNOWN = 77.0
ROWS = (
    series_row("s10", "b", value=-3),
    series_row("s2", "a", value=20, at=NOW - 120),
    series_row("s3", "c", value=None, at=NOW - 7200),
    series_row("s11", "d", value=9, state="above", limit=8, since=NOW - 600),
    series_row("s4", "e", value=100, state="missing", at=NOW - 300),
)


def build(query="", rows=ROWS):
    def newest_value(row):
        return LAST_KNOWN if row.value is None else row.value

    filters = parse_page_filters(query)
    return series_table.build_table(rows, filters, TimeFormatter(now=NOW), newest_value)


@pytest.mark.parametrize(
    ("query", "sites"),
    [
        ("", "s11 s4 s3 s2 s10"),
        ("sort=nonsense", "s11 s4 s3 s2 s10"),
        ("sort=-state", "s2 s10 s3 s4 s11"),
        ("sort=site", "s2 s3 s4 s10 s11"),
        ("sort=-sensor", "s4 s11 s3 s10 s2"),
        ("sort=value", "s10 s11 s2 s3 s4"),
        ("sort=-value", "s2 s11 s10 s3 s4"),
        ("sort=-updated", "s3 s4 s2 s10 s11"),
        ("series=S1+temp", "s11 s10"),
        ("site=s1", ""),
        ("state=warning", "s11 s4"),
        ("state=offline", "s4 s3"),
    ],
)
def test_order_and_filters(query, sites):
    assert [each.site for each in build(query).rows] == sites.split()


def test_values_have_units_and_stale_ones_are_marked():
    values = {each.site: (each.value, each.is_stale) for each in build().rows}
    assert values["s10"] == ("-3 °C", False)
    assert values["s3"] == ("77 °C", True)
    assert values["s4"] == ("100 °C", True)


def test_a_heading_reverses_the_order_and_keeps_the_search():
    links = {e.name: e.link for e in build("series=s&sort=value&page=2").columns}
    assert links["value"] == "/series?series=s&sort=-value"
    assert links["state"] == "/series?series=s"


def test_pages_hold_each_series_once_and_the_counts_cover_all():
    rows = [*ROWS, *(series_row(f"t{number}") for number in range(245))]
    tables = [build(f"page={page}", rows) for page in (1, 2, 99)]
    assert sorted(e.site for table in tables for e in table.rows) == sorted(e.site for e in rows)
    assert tables[2].counts == series_table.SeriesCounts(series=250, sites=250, alerting=2, stale=2)


def test_each_row_leads_to_the_chart_of_its_own_series():
    rows = [
        series_row("a", "x&site=b #1"),
        series_row("a", "twin"),
        series_row("a", "twin", deployment="other", source="other/mqtt~a"),
        series_row("a", "", "load", source="cold/probe@n1", node="n1"),
        series_row("a", "", "load", source="cold/probe@n2", node="n2"),
        series_row("ab", "twin"),
    ]
    reached = []
    for row in build("", rows).rows:
        url = urlsplit(row.chart_link)
        page = metrics.select_metrics(url.path, parse_page_filters(url.query), rows, str, NOW)
        reached += [each.id for chart in page.charts for each in chart.rows]
    assert sorted(reached) == [each.id for each in rows]


def test_markup_in_names_and_filters_is_text():
    table = build("sensor=<img>", [series_row("a", "<img>")])
    assert table.rows
    assert "<img>" not in series_table.render_table(table)
