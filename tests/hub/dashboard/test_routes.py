"""The dashboard over HTTP, with a page of one line: what pages say is tested there."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from edge.web import pages
from hub.api.routes import Api, ApiInfo
from hub.api.sessions import TOKEN_TTL
from hub.dashboard.pages import RenderedPage
from hub.dashboard.routes import Dashboard, SnapshotCache
from hub.intake.work_queue import ChangeNotifier
from tests.support import builders, desks
from tests.support.desks import open_desk
from tests.support.operators import Operator

WORD = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")
LINE = '<p id="said">{} {} {}</p>'


class Known:
    """What is known of a fleet: another one each time."""

    def __str__(self) -> str:
        return "known"


def show(path: str, query: str, known: object, now: float) -> RenderedPage | None:
    """Show what was asked for; there is no device but n1."""
    if path not in {"/", "/nodes/n1"}:
        return None
    line = LINE.format(path, query, known)
    return RenderedPage(page=f"<!doctype html>{now}{line}", parts={"said": line})


@pytest.fixture
async def client(tmp_path: Path) -> AsyncIterator[Operator]:
    """An operator, logged in at a hub with a page of one line."""
    desks.make(tmp_path)
    async with open_desk(tmp_path) as desk:
        await desks.founded(desk)
        api = Api(desk, WORD)

        async def fold() -> Known:
            return Known()

        made = Dashboard(show, fold, api.poll, desk.clock)
        api.app.router.routes += made.routes(api.require_session)
        found = Operator(desk, api)
        await found.log_in()
        yield found


async def test_an_operator_sees_pages(client: Operator) -> None:
    """With their filters, under the strict policy, and kept by no browser."""
    answer = await client.get("/nodes/n1?q=a")
    assert answer.status == 200
    assert LINE.format("/nodes/n1", "q=a", "known") in answer.body.decode()
    assert answer.headers["content-type"].startswith("text/html")
    assert answer.headers["cache-control"] == "no-store"
    for name, value in pages.SECURITY_HEADERS.items():
        assert answer.headers[name.lower()] == value


async def test_a_page_is_made_once_until_something_changes(client: Operator) -> None:
    """Browsers ask for it and for its live parts, and many open the first one."""
    first = await client.get("/")
    client.desk.clock.now += 1
    assert (await client.get("/")).body == first.body
    client.desk.changes.notify()
    async with asyncio.timeout(60):
        while (await client.get("/")).body == first.body:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def test_nobody_else_sees_any(client: Operator) -> None:
    """Without a session, or with one that is none."""
    for token in ("", "x"):
        client.token = token
        for path in ("/", "/nodes/n1", "/live/", "/live/nodes/n1", "/wall"):
            assert (await client.get(path)).status == 401, path


async def test_an_old_session_shows_nothing(client: Operator) -> None:
    """Whoever found it."""
    assert (await client.get("/")).status == 200
    client.desk.clock.now += TOKEN_TTL
    assert (await client.get("/")).status == 401


async def test_who_is_no_operator_any_more_sees_and_hears_nothing(client) -> None:
    """A stolen session ends with its key."""
    heard = asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        told = group.create_task(client.get("/live/", reports=heard))
        await heard.wait()
        other = (builders.operator("other"),)
        trust = desks.trust_for(client.desk.identity, 2, operators=other)
        assert (await desks.post(client.desk, builders.signed(trust))).status == 200
    assert told.result().body.count(b"event: part") == 1
    assert (await client.get("/")).status == 401


async def test_what_is_not_there_is_not_found(client: Operator) -> None:
    """Neither a device that is gone, nor ways out of a folder."""
    for path in ("/nodes/n2", "/live/nodes/n2", "/live/v1/nodes", "/nodes/.."):
        assert (await client.get(path)).status == 404, path
    for path in ("/static/none.css", "/static/.."):
        assert (await client.get(path)).status == 404, path
    assert (await client.get("/?q=" + "a" * 2000)).status == 400


async def test_a_script_of_another_site_sees_nothing(client: Operator) -> None:
    """Whatever it brings along."""
    answer = await client.get("/", Sec_Fetch_Site="cross-site")
    assert (answer.status, answer.json["error"]["reason"]) == (403, "other-site")


async def test_a_live_page_begins_with_what_is_so(client: Operator) -> None:
    """Whatever changed between the page and its stream is in it."""
    client.api.poll.close()  # the stream ends after the first look
    answer = await client.get("/live/nodes/n1?q=a")
    assert answer.headers["content-type"].startswith("text/event-stream")
    line = LINE.format("/nodes/n1", "q=a", "known")
    assert answer.body.decode() == f"event: part\ndata: {line}\n\n"


async def test_styles_are_everybodys_and_sent_once(client: Operator) -> None:
    """There is nothing of the fleet in them."""
    client.token = ""
    answer = await client.get("/static/tutti.css")
    assert (answer.status, answer.headers["content-type"]) == (200, "text/css; charset=utf-8")
    again = await client.get("/static/tutti.css", If_None_Match=answer.headers["etag"])
    assert (again.status, again.body) == (304, b"")


async def test_everybody_who_looks_at_once_shares_a_look() -> None:
    """Also while it is being made."""
    looks = []

    async def fold() -> int:
        await asyncio.sleep(0)
        looks.append(1)
        return len(looks)

    folded = SnapshotCache(ChangeNotifier(), fold)
    assert await asyncio.gather(*(folded.get() for _ in range(20))) == [1] * 20


async def test_what_changed_is_seen() -> None:
    """Whoever approves a device and loads the page again sees it there."""
    changes, fleet = ChangeNotifier(), ["before"]

    async def fold() -> str:
        return fleet[0]

    folded = SnapshotCache(changes, fold)
    assert await folded.get() == "before"
    fleet[0] = "after"
    assert await folded.get() == "before"
    changes.notify()
    async with asyncio.timeout(60):
        while await folded.get() != "after":  # noqa: ASYNC110 - asking is what it does
            await asyncio.sleep(0.01)
