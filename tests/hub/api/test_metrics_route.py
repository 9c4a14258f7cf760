from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.intake.writer import StateWriter
from tests.support import asgi, builders, offline_hub
from tests.support.builders import Device, signed
from tests.support.metric_samples import metrics_message
from tests.support.series_batches import SOURCE, encode_batch

N1 = Device("n1")
INFO = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")


@pytest.fixture
async def writer(tmp_path: Path) -> AsyncIterator[StateWriter]:
    """A hub with device n1 and a Prometheus token."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as opened:
        await offline_hub.adopt_and_enrol(opened, N1)
        answer = await offline_hub.post(opened, signed(builders.integration()))
        assert answer.status == 200, answer
        yield opened


async def test_serves_metrics_for_a_valid_token(writer: StateWriter) -> None:
    offline_hub.report(writer, N1)
    now = writer.clock()
    writer.history.record("n1", metrics_message({"temp_c": 41.5}, now), now)
    answer = await asgi.send_request(
        Api(writer, INFO).app, "GET", "/metrics", Authorization="Bearer prometheus"
    )
    assert answer.status == 200
    assert answer.headers["content-type"].startswith("text/plain; version=0.0.4")
    text = answer.body.decode()
    assert 'tutti_hub_info{version="9"} 1\n' in text
    assert 'tutti_node_temp_celsius{node="n1",site="' in text


async def test_serves_a_series_until_it_is_stale(writer: StateWriter) -> None:
    writer.series.receive("n1", encode_batch((0, 0, 0.0004, 7), sensors=['a"b']))
    await writer.series.commit()
    app = Api(writer, INFO).app
    answer = await asgi.send_request(app, "GET", "/metrics", Authorization="Bearer prometheus")
    labels = rf'deployment="cold",source="{SOURCE}",sensor="a\"b",name="temp_c"'
    for metric, value in (("min", 0), ("value", 0.0004), ("max", 7)):
        assert f"tutti_app_{metric}{{{labels}}} {value}\n" in answer.body.decode()
    assert f'tutti_app_info{{{labels},site="home"}} 1\n' in answer.body.decode()
    writer.clock.now += 1000
    answer = await asgi.send_request(app, "GET", "/metrics", Authorization="Bearer prometheus")
    assert answer.status == 200
    assert b"tutti_app_" not in answer.body
    writer.series.close()


@pytest.mark.parametrize("authorization", ["", "Bearer", "Bearer other", "Basic prometheus"])
async def test_rejects_a_missing_or_wrong_token(writer: StateWriter, authorization: str) -> None:
    headers = {"Authorization": authorization} if authorization else {}
    answer = await asgi.send_request(Api(writer, INFO).app, "GET", "/metrics", **headers)
    assert (answer.status, answer.json["error"]["reason"]) == (401, "no-token")
