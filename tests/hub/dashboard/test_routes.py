"""The dashboard's HTTP routes, with a fake one-line page."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from edge.web import pages
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.api.sessions import TOKEN_TTL
from hub.dashboard.live import SYNCED_EVENT
from hub.dashboard.pages import RenderedPage
from hub.dashboard.routes import Dashboard, SnapshotCache
from hub.intake.work_queue import ChangeNotifier
from tests.support import builders, offline_hub
from tests.support.offline_hub import open_writer
from tests.support.operators import Operator

INFO = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
LINE = '<p id="line">{} {} {}</p>'
BUTTON = '<a class="button do" href="/do?action=run&amp;target=a">Run</a>'


class FakeSnapshot:
    """A snapshot that is a new object each time."""

    def __str__(self) -> str:
        return "known"


def render(path: str, query: str, snapshot: object, now: float) -> RenderedPage | None:
    """Render the path and query; n1 is the only device."""
    if path not in {"/", "/nodes/n1"}:
        return None
    line = LINE.format(path, query, snapshot) + BUTTON
    return RenderedPage(page=f"<!doctype html>{now}{line}", parts={"line": line})


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Operator]:
    """An operator, logged in at a hub with a page of one line."""
    offline_hub.init_hub(tmp_path)
    async with open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer)
        api = Api(writer, INFO)

        async def take_snapshot() -> FakeSnapshot:
            return FakeSnapshot()

        dashboard = Dashboard(render, take_snapshot, api.poll, writer.clock)
        api.app.router.routes += dashboard.routes(api.guard.require_session, lambda *_: True)
        operator = Operator(writer, api)
        await operator.log_in()
        yield operator


async def test_serves_pages_with_security_and_no_cache_headers(client: Operator) -> None:
    answer = await client.get("/nodes/n1?q=a")
    assert answer.status == 200
    assert LINE.format("/nodes/n1", "q=a", "known") in answer.body.decode()
    assert answer.headers["content-type"].startswith("text/html")
    assert answer.headers["cache-control"] == "no-store"
    for name, value in pages.SECURITY_HEADERS.items():
        assert answer.headers[name.lower()] == value


async def test_page_is_cached_until_the_fleet_changes(client: Operator) -> None:
    first = await client.get("/")
    client.desk.clock.now += 1
    assert (await client.get("/")).body == first.body
    client.desk.changes.notify()
    async with asyncio.timeout(60):
        while (await client.get("/")).body == first.body:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_pages_require_a_session(client: Operator) -> None:
    for token in ("", "x"):
        client.token = token
        for path in ("/", "/nodes/n1", "/live/", "/live/nodes/n1", "/wall"):
            assert (await client.get(path)).status == 401, path


async def test_expired_session_is_rejected(client: Operator) -> None:
    assert (await client.get("/")).status == 200
    client.desk.clock.now += TOKEN_TTL
    assert (await client.get("/")).status == 401


async def test_removing_an_operator_ends_the_session_and_its_stream(client) -> None:
    first_event = asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        stream = group.create_task(client.get("/live/", heard=first_event))
        await first_event.wait()
        other = (builders.operator("other"),)
        trust = offline_hub.trust_for(client.desk.identity, 2, operators=other)
        assert (await offline_hub.post(client.desk, builders.signed(trust))).status == 200
    assert stream.result().body.count(b"event: part") == 1
    assert (await client.get("/")).status == 401


async def test_rejects_unknown_paths_and_oversized_queries(client: Operator) -> None:
    for path in ("/nodes/n2", "/live/nodes/n2", "/live/v1/nodes", "/nodes/.."):
        assert (await client.get(path)).status == 404, path
    for path in ("/static/none.css", "/static/.."):
        assert (await client.get(path)).status == 404, path
    assert (await client.get("/?q=" + "a" * 2000)).status == 400


async def test_rejects_cross_site_requests(client: Operator) -> None:
    answer = await client.get("/", Sec_Fetch_Site="cross-site")
    assert (answer.status, answer.json["error"]["reason"]) == (403, "other-site")


async def test_live_stream_starts_with_the_current_state(client: Operator) -> None:
    """It includes anything that changed between loading the page and opening the stream."""
    client.api.poll.close()  # the stream ends after the first render
    answer = await client.get("/live/nodes/n1?q=a")
    assert answer.headers["content-type"].startswith("text/event-stream")
    line = LINE.format("/nodes/n1", "q=a", "known")
    assert answer.body == f"event: part\ndata: {line}\n\n".encode() + SYNCED_EVENT


async def test_static_files_are_public_and_support_etags(client: Operator) -> None:
    client.token = ""
    answer = await client.get("/static/tutti.css")
    assert (answer.status, answer.headers["content-type"]) == (200, "text/css; charset=utf-8")
    again = await client.get("/static/tutti.css", If_None_Match=answer.headers["etag"])
    assert (again.status, again.body) == (304, b"")


async def test_concurrent_requests_share_one_snapshot() -> None:
    snapshots = []

    async def take_snapshot() -> int:
        await asyncio.sleep(0)
        snapshots.append(1)
        return len(snapshots)

    cache = SnapshotCache(ChangeNotifier(), take_snapshot)
    assert await asyncio.gather(*(cache.get() for _ in range(20))) == [1] * 20


async def test_snapshot_is_retaken_after_a_change() -> None:
    changes, fleet = ChangeNotifier(), ["before"]

    async def take_snapshot() -> str:
        return fleet[0]

    cache = SnapshotCache(changes, take_snapshot)
    assert await cache.get() == "before"
    fleet[0] = "after"
    assert await cache.get() == "before"
    changes.notify()
    async with asyncio.timeout(60):
        while await cache.get() != "after":  # noqa: ASYNC110 - polling is under test
            await asyncio.sleep(0.01)


async def test_only_an_edgectl_with_a_console_gets_action_links(client: Operator) -> None:
    client.api.poll.close()
    for path in ("/", "/live/"):
        assert b"/do" in (await client.get(path, Tutti_Console="1")).body
        assert b"/do" not in (await client.get(path)).body
