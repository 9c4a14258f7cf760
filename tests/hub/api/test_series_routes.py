"""Listing, reading and deleting series through the API."""

import json

import pytest

from edge.documents import Scope
from hub.fleet.devices import DevicePresence
from tests.support import blob_hub, offline_hub
from tests.support import builders as a
from tests.support.deploy_keys import key_list
from tests.support.series_batches import NOW, encode_batch

pytestmark = pytest.mark.long


@pytest.fixture
def hub(tmp_path):
    with blob_hub.blob_hub(tmp_path, a.Device("n1")) as hub:
        store(hub, encode_batch(sensors="cab"))
        yield hub
        hub.writer.series.close()


def store(hub, batch):
    assert not hub.writer.series.receive("n1", batch)
    hub.run(hub.writer.series.commit())


def ask(hub, method, rest="", name="operator"):
    return hub.ask(method, f"/v1/series{rest}", authorization=hub.bearer(name))


def sensors(response):
    return "".join(row["sensor"] for row in response.json["series"])


def test_pages_contain_each_series_and_point_once(hub):
    first = ask(hub, "GET", "?limit=2")
    second = ask(hub, "GET", f"?limit=2&after={first.json['next']}")
    assert (sensors(first), sensors(second), second.json["next"]) == ("ca", "b", "")
    points = [(60 * n, 1, 1, 1) for n in range(600)]
    for number in range(1, 21):
        store(hub, encode_batch(*points, sensors="c", at=NOW - 36_000 * number))
    for step in (0, 120):
        times = []
        page = {"next": 1}
        while page["next"]:
            page = ask(hub, "GET", f"/1/points?since={page['next']}&until={NOW}&step={step}").json
            times += [point["at"] for point in page["points"]]
        assert times == list(range(NOW - 720_000, NOW, step or 60))


def test_a_forgotten_series_returns_without_its_history(hub):
    for query in ("", "?sensor=b", "?deployment=cold&sensors=b"):
        assert ask(hub, "DELETE", query).status == 400
    assert sensors(ask(hub, "DELETE", "?deployment=cold&sensor=b")) == "b"
    assert ask(hub, "GET", "/3/points").status == 404
    store(hub, encode_batch(sensors="b", at=NOW + 60))
    (row,) = ask(hub, "GET", "?sensor=b").json["series"]
    assert len(ask(hub, "GET", f"/{row['id']}/points").json["points"]) == 1


def test_a_scope_reads_its_devices_and_deletes_only_its_deployments(hub):
    red = a.operator("red", scope=Scope(name="red"))
    blue = a.operator("blue", scope=Scope(name="blue", sites=("away",)))
    trust = offline_hub.trust_for(hub.writer.identity, 2, operators=(a.operator(), red, blue))
    assert not hub.submit(trust)
    assert not hub.submit(key_list(), a.ROOT)
    seen = [sensors(ask(hub, "GET", name=name)) for name in ("red", "blue", "viewer")]
    assert seen == ["cab", "", "cab"]
    assert ask(hub, "GET", "/1/points", "blue").status == 404
    assert ask(hub, "DELETE", "?deployment=cold", "red").status == 403
    assert not hub.submit(a.deployment("cold", scope="red"), a.signing_key("red"))
    assert not hub.submit(a.tombstone("cold", scope="red"), a.signing_key("red"))
    assert sensors(ask(hub, "DELETE", "?deployment=cold", "red")) == "abc"


def test_series_can_be_selected_by_state(hub):
    assert sensors(ask(hub, "GET", "?state=stale,ok")) == "cab"
    assert not sensors(ask(hub, "GET", "?state=above,below"))


@pytest.mark.parametrize("lost", ["broker", "device"])
def test_a_series_that_cannot_reach_the_hub_has_no_current_value(hub, lost):
    state = hub.writer.state
    device = state.ledger.names["n1"]
    offline_hub.report(hub.writer, a.Device("n1"))
    assert sensors(ask(hub, "GET", "?state=ok")) == "cab"
    if lost == "broker":
        state.broker_problem = "timed out"
    else:
        state.presence[device] = DevicePresence(is_online=False, at=hub.writer.clock())
    assert {(e["state"], e["value"]) for e in ask(hub, "GET").json["series"]} == {("stale", None)}


def test_totals_have_pages_and_the_access_rules_of_points(hub):
    points = [(3600 * n, n, n, n) for n in range(700)]
    store(hub, encode_batch(*points[:350], name="e_total", at=NOW - 700 * 3600))
    store(hub, encode_batch(*points[350:], name="e_total", at=NOW - 700 * 3600))
    first = ask(hub, "GET", "/4/totals?per=hour").json
    second = ask(hub, "GET", f"/4/totals?per=hour&since={first['next']}").json
    assert sum(each["value"] or 0 for each in first["totals"] + second["totals"]) == pytest.approx(
        699
    )
    assert first["totals"][-1]["end"] == second["totals"][0]["start"]
    assert [ask(hub, "GET", e).status for e in ("/4/totals?per=week", "/1/totals")] == [400, 400]
    add_scope_for_another_site(hub)
    assert ask(hub, "GET", "/4/totals", "blue").status == 404


def test_an_expired_counter_is_listed_only_on_request_and_within_the_scope(hub):
    store(hub, encode_batch((0, 1, 1, 1), (60, 3, 3, 3), name="e_total", at=NOW - 40 * 86400))
    hub.run(hub.writer.series.maintain())
    add_scope_for_another_site(hub)
    assert sensors(ask(hub, "GET", "?metric=e_total")) == ""
    assert sensors(ask(hub, "GET", "?metric=e_total&expired=1")) == "freezer"
    assert sensors(ask(hub, "GET", "?metric=e_total&expired=1", "blue")) == ""
    assert ask(hub, "GET", "/4/totals", "blue").status == 404
    assert ask(hub, "GET", "/4/totals").json["totals"][0]["value"] == 2


def test_a_time_zone_needs_a_known_site_in_the_scope_and_a_real_zone(hub):
    def put(site, zone, name="operator"):
        path = f"/v1/sites/{site}/time-zone"
        body = json.dumps({"zone": zone}).encode()
        return hub.ask("PUT", path, body, authorization=hub.bearer(name)).status

    add_scope_for_another_site(hub)
    assert put("home", "Europe/Berlin") == 200
    for zone in ("", "Berlin", "Europe", "localtime", "../UTC", "zone.tab", "a\0", "x" * 300, 1):
        assert put("home", zone) == 400, zone
    assert (put("hmoe", "UTC"), put("home", "UTC", "blue")) == (404, 403)
    listed = hub.ask("GET", "/v1/time-zones", authorization=hub.bearer())
    assert listed.json == {"sites": {"home": "Europe/Berlin"}}


def add_scope_for_another_site(hub):
    blue = a.operator("blue", scope=Scope(name="blue", sites=("away",)))
    assert not hub.submit(
        offline_hub.trust_for(hub.writer.identity, 2, operators=(a.operator(), blue))
    )


def test_a_range_deletes_only_its_points_and_a_bad_one_deletes_nothing(hub):
    store(hub, encode_batch(*((60 * n, n, n, n) for n in range(5)), sensors="a", at=NOW - 300))
    for query in ("since=", "until=", "new_meter=1", "since=9&until=9", f"since={2 * NOW}"):
        assert ask(hub, "DELETE", f"?deployment=cold&{query}").status == 400, query
    assert sensors(ask(hub, "DELETE", f"?deployment=cold&since={NOW - 240}&until={NOW - 60}"))
    points = ask(hub, "GET", "/2/points").json["points"]
    assert [each["at"] - NOW for each in points] == [-300, -60, 0]
    assert sensors(ask(hub, "GET")) == "cab"
