from datetime import UTC, datetime
from urllib.parse import urlsplit
from zoneinfo import ZoneInfo

from hub.dashboard.pages import metrics
from hub.dashboard.pages.filters import parse_page_filters
from hub.dashboard.parts.chart_axes import RANGES, TimeAxis
from hub.dashboard.parts.times import TimeFormatter
from tests.support.series_rows import NOW, series_row

METRICS = ("energy_kwh_total", "power_w", "voltage_v")
ZONES = {"s0": "Europe/Berlin", "s1": "Asia/Tokyo"}


def select(link, rows):
    url = urlsplit(link)
    filters = parse_page_filters(url.query)
    return metrics.select_metrics(url.path, filters, rows, lambda e: ZONES.get(e, "UTC"), NOW)


def customers(count):
    return [series_row(f"s{n}", "main", metric) for n in range(count) for metric in METRICS]


def test_three_customers_are_in_each_of_three_charts():
    charts = select("/charts", customers(3)).charts
    assert [(each.metric, len(each.rows)) for each in charts] == [(each, 3) for each in METRICS]


def test_a_chart_pages_through_its_own_series_and_leaves_the_others():
    rows = [*customers(200), series_row("z", "main", "power_w", state="above", limit=0)]
    page = select("/charts", rows)
    others = page.charts[1:]
    sites = [each.site for each in page.charts[0].rows]
    for number in range(2, 27):
        page = select(page.series_link(page.charts[0], number, 1), rows)
        assert page.charts[1:] == others
        sites += [each.site for each in page.charts[0].rows]
    assert sites == ["z", *(f"s{n}" for n in range(200))]
    assert [each.matches for each in page.charts] == [201, 200, 200]


def test_every_chart_is_on_one_page_of_limited_size():
    rows = [series_row(f"s{n}", "", f"m{m}") for m in range(30) for n in range(1 + m % 10)]
    seen = []
    for number in range(1, 31):
        page = select(f"/charts?chart_page={number}", rows)
        assert sum(len(each.rows) for each in page.charts) <= metrics.SERIES_PER_PAGE_MAX
        seen[page.skipped_charts :] = [each.metric for each in page.charts]
    assert sorted(seen) == sorted({each.metric for each in rows})


def test_the_wall_display_has_one_chart_and_counts_the_others():
    page = select("/wall", customers(3))
    assert (len(page.charts), page.chart_count) == (1, 3)


def test_charts_use_a_time_zone_only_if_all_series_share_it():
    rows = customers(3)
    links = ("/sites/s0", "/charts?site=s1", "/nodes/s1-1", "/sites/s2", "/charts")
    zones = [select(each, rows).zone for each in links]
    assert zones == ["Europe/Berlin", "Asia/Tokyo", "Asia/Tokyo", "", ""]


def test_a_filter_cannot_widen_a_sites_page_or_its_download():
    rows = customers(3)
    assert select("/site/s0?site=s1", rows).charts == ()
    page = select("/sites/s1?range=7d", rows)
    query = urlsplit(page.totals_link(page.charts[0])).query
    assert parse_page_filters(query).select_series(rows) == [rows[3]]


def test_ticks_stay_at_midnight_when_daylight_saving_time_ends():
    change = int(datetime(2026, 10, 25, 1, tzinfo=UTC).timestamp())
    times = TimeAxis(RANGES["7d"], change + 3 * 86_400 + 12 * 3600)
    clock = TimeFormatter(now=times.until, zone=ZoneInfo("Europe/Berlin"))
    assert [label for _, label in times.ticks(clock)] == [f"{day} Oct" for day in range(22, 29)]
    assert list(times.utc_offsets(clock)) == [(times.since, 7200), (change, 3600)]
