from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from hub.api.routes import Api, ApiInfo
from hub.intake.writer import StateWriter
from tests.support import asgi, builders, desks
from tests.support.builders import Device, signed
from tests.support.figures import told

N1 = Device("n1")
WORD = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")


@pytest.fixture
async def desk(tmp_path: Path) -> AsyncIterator[StateWriter]:
    """A hub with n1 and an operator's token."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as found:
        await desks.founded(found, N1)
        answer = await desks.post(found, signed(builders.integration()))
        assert answer.status == 200, answer
        yield found


async def test_prometheus_reads_the_fleet_with_its_token(desk: StateWriter) -> None:
    """All of it in one answer."""
    desks.report(desk, N1)
    now = desk.clock()
    desk.history.record("n1", told({"temp_c": 41.5}, now), now)
    answer = await asgi.ask(
        Api(desk, WORD).app, "GET", "/metrics", Authorization="Bearer prometheus"
    )
    assert answer.status == 200
    assert answer.headers["content-type"].startswith("text/plain; version=0.0.4")
    text = answer.body.decode()
    assert 'tutti_hub_info{version="9"} 1\n' in text
    assert 'tutti_node_temp_celsius{node="n1",site="' in text


@pytest.mark.parametrize("shown", ["", "Bearer", "Bearer other", "Basic prometheus"])
async def test_without_the_token_there_is_nothing(desk: StateWriter, shown: str) -> None:
    """An operator's session is no token either: it is good for an hour."""
    headers = {"Authorization": shown} if shown else {}
    answer = await asgi.ask(Api(desk, WORD).app, "GET", "/metrics", **headers)
    assert (answer.status, answer.json["error"]["reason"]) == (401, "no-token")
