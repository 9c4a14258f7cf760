import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from edge.rate_limit import RateLimit
from hub.api.polling import LongPoller
from hub.dashboard.guest_access import COOKIE, GuestApp
from hub.dashboard.routes import Dashboard
from hub.fleet.rate_limits import RateLimiter
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.keys.links import GuestLink
from tests.support import asgi, builders, desks
from tests.support.asgi import Answer
from tests.support.builders import NOW

TRIES = 5


class Browser:
    """Keeps the cookie that it is given."""

    def __init__(self, desk: StateWriter) -> None:
        async def fold() -> None:
            return None

        self.desk = desk
        self.poll = LongPoller(changes=desk.changes)
        dashboard = Dashboard(
            lambda path, *_: SimpleNamespace(
                page=f"page {path}", parts={"p": "<p id=p>"}, status=200
            ),
            fold,
            self.poll,
            desk.clock,
        )
        flood = RateLimiter(rate=RateLimit(burst=TRIES, per_second=0))
        self.app = GuestApp(desk, dashboard, flood, lambda: 0.0).app
        self.cookie = ""

    async def get(self, path: str, **headers: Any) -> Answer:
        if self.cookie:
            headers["Cookie"] = self.cookie
        answer = await asgi.ask(self.app, "GET", path, **headers)
        said = answer.headers.get("set-cookie", "")
        self.cookie = said.partition(";")[0] or self.cookie
        return answer


def link(name: str, **changes: object) -> GuestLink:
    """A link whose secret is its name."""
    fields = {"shows": "wall", "ends_at": NOW + 60, **changes}
    return GuestLink(
        name=name, digest=links.digest(name), key=builders.OPERATOR.public, made_at=NOW, **fields
    )


@pytest.fixture
async def browser(tmp_path: Path) -> AsyncIterator[Browser]:
    """A browser before a hub with a wall and a phone."""
    desks.make(tmp_path)
    async with desks.open_desk(tmp_path) as desk:
        await desks.founded(desk)
        made = (link("wall"), link("phone", shows="all"), link("old", ends_at=NOW))
        await desk.update_meta(links.LINKS_KEY, lambda _: links.encode(made))
        yield Browser(desk)


async def test_a_wall_comes_by_its_link(browser: Browser) -> None:
    """And sees the wall's page, and nothing else."""
    assert (await browser.get("/wall")).status == 401
    answer = await browser.get("/enter/wall")
    assert b'url=/wall"' in answer.body
    said = answer.headers["set-cookie"].split("; ")
    assert said[0] == f"{COOKIE}=wall"
    assert {"Secure", "HttpOnly", "SameSite=Lax", "Max-Age=60", "Path=/"} <= set(said)
    assert (await browser.get("/wall")).body == b"page /wall"
    for path in ("/", "/nodes/n1", "/live/nodes/n1"):
        assert (await browser.get(path)).status == 403, path


async def test_a_phone_sees_every_page(browser: Browser) -> None:
    """But only pages: the API is elsewhere."""
    await browser.get("/enter/phone")
    assert (await browser.get("/nodes/n1")).status == 200
    for path in ("/v1/nodes", "/v1/links", "/openapi.json"):
        assert (await browser.get(path)).status == 404, path


async def test_a_revoked_link_shows_nothing_more(browser: Browser) -> None:
    """Whatever cookie is left of it."""
    await browser.get("/enter/phone")
    await browser.desk.update_meta(links.LINKS_KEY, lambda _: "[]")
    answer = await browser.get("/")
    assert (answer.status, answer.headers["content-type"]) == (401, "text/html; charset=utf-8")
    assert b"edgectl dashboard --wall" in answer.body


async def test_a_screen_hears_no_more_once_its_link_is_revoked(browser) -> None:
    """It may be a stolen one."""
    await browser.get("/enter/wall")
    heard = asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        told = group.create_task(browser.get("/live/wall", heard=heard))
        await heard.wait()
        await browser.desk.update_meta(links.LINKS_KEY, lambda _: "[]")
        browser.desk.changes.notify()
    assert told.result().body == b"event: part\ndata: <p id=p>\n\n"


@pytest.mark.parametrize(
    "path",
    [
        "/wall/",
        "//elsewhere.example/wall",
        "/nodes/../v1/nodes",
        "/nodes/%2e%2e",
        "/nodes/.hidden",
        "/nodes/a\x00b",
        "/nodes/a\r\nSet-Cookie: a=b",
        "/nodes/<script>",
        "/nodes/" + "n" * 5000,
        "/live//wall",
        "/live/enter/wall",
        "/static/../hub.key",
        "/enter/phone/more",
    ],
)
async def test_odd_addresses_lead_nowhere(browser: Browser, path: str) -> None:
    """Not even to the host that the request names."""
    await browser.get("/enter/phone")
    answer = await browser.get(path, Host="elsewhere.example")
    assert answer.status == 404
    assert answer.headers.keys().isdisjoint({"location", "set-cookie"})
    assert b"<script>" not in answer.body


async def test_a_secret_counts_only_where_it_is_for(browser: Browser) -> None:
    """The hub knows sessions by a header, browsers by their cookie; neither mixes."""
    assert (await browser.get("/", Authorization="Bearer phone")).status == 401
    for cookie in ("tutti=phone", f"{COOKIE}=", f"{COOKIE}=\xff\u20ac", "phone"):
        assert (await browser.get("/", Cookie=cookie)).status == 401
    for verb in ("POST", "PUT", "DELETE"):
        cookie = f"{COOKIE}=phone"
        answer = await asgi.ask(browser.app, verb, "/", Cookie=cookie)
        assert answer.status == 405


async def test_who_guesses_is_not_heard_for_long(browser: Browser) -> None:
    """Links that are good go on meanwhile."""
    found = [(await browser.get(f"/enter/{guess}")).status for guess in range(TRIES + 1)]
    assert found == [401] * TRIES + [429]
    assert (await browser.get("/enter/old")).status == 429
    assert (await browser.get("/enter/wall")).status == 200


async def test_another_site_gets_nothing_by_a_persons_cookie(browser: Browser) -> None:
    """A link there may be followed, a script there may not ask."""
    await browser.get("/enter/phone")
    asked = {"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Mode": "no-cors"}
    assert (await browser.get("/", **asked)).status == 403
    followed = {"Sec_Fetch_Mode": "navigate", "Sec_Fetch_Dest": "document"}
    assert (await browser.get("/", **{**asked, **followed})).status == 200
