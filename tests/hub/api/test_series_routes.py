"""Listing, reading and deleting series through the API."""

import pytest

from edge.documents import Scope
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
