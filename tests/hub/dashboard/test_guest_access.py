import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from edge.util.rate_limit import RateLimit
from hub.api.polling import LongPoller
from hub.dashboard.guest_access import GUEST_COOKIE_NAME, SharedDashboardApp
from hub.dashboard.live import SYNCED_EVENT
from hub.dashboard.routes import Dashboard
from hub.fleet.rate_limits import RateLimiter
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.keys.links import ShareLink
from tests.support import asgi, builders, offline_hub
from tests.support.asgi import AsgiResponse
from tests.support.builders import NOW

TRIES = 5


class Browser:
    """A browser that keeps its cookie."""

    def __init__(self, writer: StateWriter) -> None:
        async def take_snapshot() -> None:
            return None

        self.writer = writer
        self.poll = LongPoller(changes=writer.changes)
        dashboard = Dashboard(
            lambda path, *_: SimpleNamespace(
                page=f"page {path}", parts={"p": "<p id=p>"}, status=200
            ),
            take_snapshot,
            self.poll,
            writer.clock,
        )
        limiter = RateLimiter(rate=RateLimit(burst=TRIES, per_second=0))
        self.app = SharedDashboardApp(writer, dashboard, limiter, lambda: 0.0).app
        self.cookie = ""

    async def get(self, path: str, **headers: Any) -> AsgiResponse:
        if self.cookie:
            headers["Cookie"] = self.cookie
        answer = await asgi.send_request(self.app, "GET", path, **headers)
        cookie = answer.headers.get("set-cookie", "")
        self.cookie = cookie.partition(";")[0] or self.cookie
        return answer


def link(name: str, **changes: object) -> ShareLink:
    """A link whose secret is its name."""
    fields = {"shows": "wall", "ends_at": NOW + 60, **changes}
    return ShareLink(
        name=name,
        digest=links.hash_share_link_secret(name),
        key=builders.OPERATOR.public,
        made_at=NOW,
        **fields,
    )


@pytest.fixture
async def browser(tmp_path: Path) -> AsyncIterator[Browser]:
    """A browser at a hub with a wall link, a link to all pages and an expired link."""
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer)
        stored = (link("wall"), link("phone", shows="all"), link("old", ends_at=NOW))
        await writer.update_db_metadata(
            links.SHARE_LINKS_DB_KEY, lambda _: links.encode_share_links(stored)
        )
        yield Browser(writer)


async def test_wall_link_sets_a_cookie_and_shows_only_the_wall(browser: Browser) -> None:
    assert (await browser.get("/wall")).status == 401
    answer = await browser.get("/enter/wall")
    assert b'url=/wall"' in answer.body
    cookie = answer.headers["set-cookie"].split("; ")
    assert cookie[0] == f"{GUEST_COOKIE_NAME}=wall"
    assert {"Secure", "HttpOnly", "SameSite=Lax", "Max-Age=60", "Path=/"} <= set(cookie)
    assert (await browser.get("/wall")).body == b"page /wall"
    for path in ("/", "/nodes/n1", "/live/nodes/n1"):
        assert (await browser.get(path)).status == 403, path


async def test_full_link_shows_all_pages_but_not_the_api(browser: Browser) -> None:
    await browser.get("/enter/phone")
    assert (await browser.get("/nodes/n1")).status == 200
    for path in ("/v1/nodes", "/v1/links", "/openapi.json"):
        assert (await browser.get(path)).status == 404, path


async def store_site_links(browser: Browser, *stored: ShareLink) -> None:
    encoded = links.encode_share_links(stored)
    await browser.writer.update_db_metadata(links.SITE_LINKS_DB_KEY, lambda _: encoded)


async def test_home_page_leads_to_the_site_of_a_link(browser: Browser) -> None:
    await store_site_links(browser, link("a", site="bar"), link("b", site="hotel"))
    await browser.get("/enter/b")
    answer = await browser.get("/")
    assert (answer.status, answer.headers["location"]) == (303, "/site/hotel")
    assert (await browser.get("/nodes/n1")).status == 401
    await store_site_links(browser, link("a", site="bar"))
    assert (await browser.get("/")).status == 401


async def test_home_page_prefers_a_link_to_the_whole_fleet(browser: Browser) -> None:
    await store_site_links(browser, link("b", site="hotel"))
    browser.cookie = f"{GUEST_COOKIE_NAME}-hotel=b; {GUEST_COOKIE_NAME}=phone"
    assert (await browser.get("/")).body == b"page /"


async def test_an_event_names_each_link_that_ends_with_its_operator(browser: Browser) -> None:
    writer = browser.writer
    await store_site_links(browser, link("guest", site="hotel"))
    successor = builders.operator("bo")
    ended = []
    for version, operators in enumerate(
        [(builders.operator(), successor), (successor,), (successor,)], start=2
    ):
        trust = offline_hub.trust_for(writer.identity, version, operators=operators)
        assert (await offline_hub.post(writer, offline_hub.signed(trust))).status == 200
        events = writer.backlog.take_batch().events
        ended.append([each.subject for each in events if each.kind == "link"])
    assert ended == [[], ["guest", "phone", "wall"], []]


async def test_revoked_link_denies_access(browser: Browser) -> None:
    await browser.get("/enter/phone")
    await browser.writer.update_db_metadata(links.SHARE_LINKS_DB_KEY, lambda _: "[]")
    answer = await browser.get("/")
    assert (answer.status, answer.headers["content-type"]) == (401, "text/html; charset=utf-8")
    assert b"edgectl" not in answer.body


async def test_revoking_a_link_ends_its_live_stream(browser) -> None:
    await browser.get("/enter/wall")
    first_event = asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        stream = group.create_task(browser.get("/live/wall", heard=first_event))
        await first_event.wait()
        await browser.writer.update_db_metadata(links.SHARE_LINKS_DB_KEY, lambda _: "[]")
        browser.writer.changes.notify()
    assert stream.result().body == b"event: part\ndata: <p id=p>\n\n" + SYNCED_EVENT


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
async def test_malformed_paths_are_not_found_and_never_redirect(
    browser: Browser, path: str
) -> None:
    await browser.get("/enter/phone")
    answer = await browser.get(path, Host="elsewhere.example")
    assert answer.status == 404
    assert answer.headers.keys().isdisjoint({"location", "set-cookie"})
    assert b"<script>" not in answer.body


async def test_accepts_the_secret_only_in_its_cookie_and_only_for_get(browser: Browser) -> None:
    assert (await browser.get("/", Authorization="Bearer phone")).status == 401
    for cookie in (
        "tutti=phone",
        f"{GUEST_COOKIE_NAME}=",
        f"{GUEST_COOKIE_NAME}=\xff\u20ac",
        "phone",
    ):
        assert (await browser.get("/", Cookie=cookie)).status == 401
    for verb in ("POST", "PUT", "DELETE"):
        cookie = f"{GUEST_COOKIE_NAME}=phone"
        answer = await asgi.send_request(browser.app, verb, "/", Cookie=cookie)
        assert answer.status == 405


async def test_rate_limits_invalid_links_but_not_valid_ones(browser: Browser) -> None:
    result = [(await browser.get(f"/enter/{guess}")).status for guess in range(TRIES + 1)]
    assert result == [401] * TRIES + [429]
    assert (await browser.get("/enter/old")).status == 429
    assert (await browser.get("/enter/wall")).status == 200


async def test_rejects_cross_site_requests_except_navigation(browser: Browser) -> None:
    await browser.get("/enter/phone")
    cross_site = {"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Mode": "no-cors"}
    assert (await browser.get("/", **cross_site)).status == 403
    followed = {"Sec_Fetch_Mode": "navigate", "Sec_Fetch_Dest": "document"}
    assert (await browser.get("/", **{**cross_site, **followed})).status == 200
