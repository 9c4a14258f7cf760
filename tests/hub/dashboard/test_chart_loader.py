"""Who sees which charts, and what happens with odd URLs and a broken database."""

import json
import re

import pytest

from edge.api.alerts import AlertRow, Alerts
from edge.documents import Scope
from hub.api.hub_routes import ApiInfo
from hub.api.routes import RATE_LIMIT
from hub.dashboard.guest_access import GUEST_COOKIE_NAME, SharedDashboardApp
from hub.dashboard.pages import metrics
from hub.dashboard.service import DashboardService
from hub.fleet.rate_limits import RateLimiter
from hub.keys import links
from hub.store import database
from tests.support import asgi, blob_hub, builders, offline_hub
from tests.support.deploy_keys import key_list
from tests.support.series_batches import NOW, encode_batch

pytestmark = pytest.mark.long

INFO = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
TOTALS = "/charts/totals.csv"


@pytest.fixture
def hub(tmp_path):
    with blob_hub.blob_hub(tmp_path, builders.Device("n1")) as hub:
        assert not hub.writer.series.receive("n1", encode_batch(name="brine_c"))
        assert not hub.writer.series.receive("n1", encode_batch(name="salt_kg_total"))
        hub.run(hub.writer.series.commit())
        yield hub
        hub.writer.series.close()


@pytest.fixture(autouse=True)
def service(hub):
    return DashboardService(hub.writer, hub.api, INFO)


def get_page(hub, path, operator="operator"):
    response = hub.ask("GET", path, authorization=hub.bearer(operator))
    assert response.status == 200
    return response.body.decode()


def test_cached_charts_stay_within_each_operators_scope(hub):
    here = builders.operator("here", scope=Scope(name="here", sites=("home",)))
    away = builders.operator("away", scope=Scope(name="away", sites=("away",)))
    operators = (builders.operator(), here, away)
    assert not hub.submit(offline_hub.trust_for(hub.writer.identity, 2, operators=operators))
    assert not hub.submit(key_list(), builders.ROOT)
    for name in ("operator", "away", "here", "viewer"):
        for path in ("/wall", "/sites/home", "/nodes/n1", "/series", "/charts", TOTALS):
            assert ("freezer" in get_page(hub, path, name)) is (name != "away"), path


def get_as_guest(hub, service, path, **fields):
    """Store a link as JSON, as any release may have written it, and open a page with it."""
    link = {
        "name": "a",
        "digest": links.hash_share_link_secret("secret"),
        "key": builders.OPERATOR.public,
        "made_at": NOW,
        "ends_at": NOW + 60,
        "shows": "all",
    }
    stored = json.dumps([link | fields])
    hub.run(hub.writer.update_db_metadata(links.SHARE_LINKS_DB_KEY, lambda _: stored))
    dashboard = service._dashboard  # noqa: SLF001 - serving it needs a certificate
    guests = SharedDashboardApp(hub.writer, dashboard, RateLimiter(RATE_LIMIT), float)
    request = asgi.send_request(guests.app, "GET", path, Cookie=f"{GUEST_COOKIE_NAME}=secret")
    response = hub.run(request)
    assert response.status == 200
    return response.body.decode()


def test_link_shows_only_the_series_of_its_filter(hub, service):
    for path in ("/wall?range=7d", "/wall?series=brine", "/nodes/n1", "/series", "/charts"):
        for series in (["*"], ["x", "brine_*"], ["*/brine_c"]):
            assert "brine_c" in get_as_guest(hub, service, path, series=series)
        for series in ([], ["brine"], ["other/*"]):
            assert "brine_c" not in get_as_guest(hub, service, path, series=series)


def test_link_downloads_only_the_totals_of_its_filter(hub, service):
    assert "salt_kg_total" in get_as_guest(hub, service, TOTALS, series=["salt_*"])
    assert "salt_kg_total" not in get_as_guest(hub, service, TOTALS, series=["brine_c"])


def test_readings_are_limited_by_a_links_filter_and_by_their_number(hub, service, monkeypatch):
    path = "/charts/readings.csv"
    assert "salt_kg_total" in get_as_guest(hub, service, path, series=["salt_*"])
    assert "salt_kg_total" not in get_as_guest(hub, service, path, series=["brine_c"])
    monkeypatch.setattr("hub.dashboard.chart_loader.CSV_POINTS_MAX", 1000)
    assert hub.ask("GET", path, authorization=hub.bearer("operator")).status == 400


def test_too_many_totals_are_refused_and_not_offered(hub, monkeypatch):
    monkeypatch.setattr(metrics, "CSV_TOTALS_MAX", 399)
    assert TOTALS in get_page(hub, "/charts?range=30d")
    assert TOTALS not in get_page(hub, "/charts?range=400d")
    assert (
        hub.ask("GET", f"{TOTALS}?range=400d", authorization=hub.bearer("operator")).status == 400
    )


def test_link_from_before_the_metrics_database_shows_no_series(hub, service):
    written_at = hub.writer.series.database.path.stat().st_mtime
    assert "freezer" in get_as_guest(hub, service, "/wall", made_at=written_at + 1)
    assert "freezer" not in get_as_guest(hub, service, "/wall", made_at=written_at - 600)


def test_older_link_keeps_its_series_when_the_metrics_database_is_lost(hub, service):
    path = hub.writer.series.database.path
    get_as_guest(hub, service, "/wall", made_at=path.stat().st_mtime + 1)
    hub.run(service._save_series_filters())  # noqa: SLF001 - starting it needs a certificate
    path.unlink()
    assert [each.series for each in hub.writer.share_links] == [("*",)]


def test_link_with_a_filter_shows_no_reading_in_alerts_or_events(hub, service):
    text = "sales_total was above 5, peak 4711"
    alert = AlertRow(
        id="a", kind="metric-limit", text=text, began_at=NOW, subjects=("a/b",), sites=("home",)
    )
    hub.writer.alerts = Alerts(alerts=(alert,))
    hub.writer.emit_event("alert", "a/b", f"metric-limit began: {text}")
    hub.writer.emit_event("metric-limit", "a/b", text, node="n1")
    hub.run(hub.writer.flush())
    for path in ("/", "/wall", "/sites/home", "/nodes/n1", "/events"):
        assert "peak 4711" in get_as_guest(hub, service, path, series=["*"]), path
        assert "peak 4711" not in get_as_guest(hub, service, path, series=["brine_c"]), path


def test_odd_parameters_still_give_a_chart(hub):
    for query in (
        "range=1y",
        "until=-1",
        "until=1&range=30d",
        f"until={'9' * 15}",
        "until=1&range=400d",
        "series_page=99&chart_page=99&page=99",
        "sort=--value&chart=x&state=x",
    ):
        for path in ("/sites/home", "/series", "/charts"):
            assert "freezer" in get_page(hub, f"{path}?{query}")


def test_failed_query_is_shown_once_the_cache_expires(hub):
    assert "freezer" in get_page(hub, "/wall")
    hub.run(hub.writer.series.run_in_database(lambda db: db.execute("DROP TABLE points").close()))
    assert "freezer" in get_page(hub, "/wall")
    hub.writer.clock.now += 60
    assert "no such table" in get_page(hub, "/wall")


def log_update(hub, version, **fields):
    deployment = hub.writer.series.rows(hub.writer.state.view(NOW), NOW)[0].deployment
    parts = {"site": "home", "node": "n1", "deployment": deployment, "version": version} | fields
    hub.writer.emit_event("updated", "", "", **parts)
    hub.run(hub.writer.flush())


def test_charts_mark_only_the_updates_of_their_site_and_deployment(hub):
    log_update(hub, 71)
    log_update(hub, 72, site="away")
    log_update(hub, 73, deployment="other")
    page = get_page(hub, "/sites/home")
    assert re.findall(r"revision (7\d)", page) == ["71", "71"]  # the line, and the counter's bars


def test_label_of_merged_marks_stands_over_the_last_update(hub):
    for version in (71, 72):
        log_update(hub, version)
        hub.writer.clock.now += 600
    page = get_page(hub, "/sites/home")
    mark = re.findall(r'<g class="update">.*?</g>', page, re.DOTALL)[0]
    first, last = dict.fromkeys(re.findall(r'x1="([\d.]+)%"', mark))
    assert float(first) < float(last)
    assert re.findall(r'<text x="([\d.]+)%"[^>]*>r72<', mark) == [last]


def test_marks_outlive_the_other_events(hub, monkeypatch):
    monkeypatch.setattr(database, "STORED_EVENTS_MAX", 2)
    for version in (71, 72, 73):
        log_update(hub, version)
        for _ in range(3):
            hub.writer.emit_event("heard", "n1", "online")
    hub.run(hub.writer.flush())
    events = hub.run(hub.writer.database.events(None, 100))
    assert [each.version for each in events] == [72, 73, 0, 0]
