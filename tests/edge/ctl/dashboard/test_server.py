"""The server on the loopback, asked as browsers ask, before an invented hub."""

import http.client
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from edge.ctl.dashboard import server
from edge.ctl.dashboard.server import DashboardServer, find_uid, peer_uid
from edge.ctl.hub.http_client import HttpReply
from edge.errors import RequestError, Unreachable
from edge.web import pages

PAGE = b"<h1>Everybody plays.</h1>"


class Hub:
    """Answers what its fields say; ``bent`` is what a hostile one would send along."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.fails: Exception | None = None
        self.is_open = True
        self.told = [b": nothing new\n\n", b"event: part\ndata: <p>\n\n"]

    def page(self, path: str, tag: str = "") -> HttpReply:
        self._ask(path)
        if tag == '"same"':
            return HttpReply(status=304, body=b"", headers={"etag": tag})
        bent = {"set-cookie": "a=b", "location": "//evil", "refresh": "0"}
        return HttpReply(status=200, body=PAGE, headers={"content-type": "text/html", **bent})

    def live(self, path: str) -> Iterator[bytes]:
        self._ask(path)
        return iter(self.told)

    def close(self) -> None:
        self.is_open = False

    def _ask(self, path: str) -> None:
        self.asked.append(path)
        if self.fails:
            raise self.fails


class Browser:
    """Keeps its cookie."""

    def __init__(self, at: DashboardServer) -> None:
        self._connection = http.client.HTTPConnection("127.0.0.1", at.server_port, timeout=60)
        self.cookie = ""

    def get(self, path: str, **headers: str) -> tuple[int, bytes, dict[str, str]]:
        sent = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.cookie:
            sent["Cookie"] = self.cookie
        self._connection.request("GET", path, headers=sent)
        answer = self._connection.getresponse()
        found = {name.lower(): value for name, value in answer.getheaders()}
        self.cookie = found.get("set-cookie", self.cookie).partition(";")[0]
        return answer.status, answer.read(), found

    def close(self) -> None:
        self._connection.close()


@contextmanager
def serving(hub: Hub, **more: Any) -> Iterator[tuple[DashboardServer, Browser]]:
    """A server, and a browser without a cookie; the last link told is the good one."""
    links: list[str] = []
    made = server.listen(more.pop("port", 0), lambda: hub, links.append, None)
    thread = threading.Thread(target=made.serve_forever, kwargs={"poll_interval": 0.01})
    browser = Browser(made)
    with made:
        thread.start()
        try:
            yield made, browser
        finally:
            browser.close()
            made.shutdown()
            thread.join()
    assert links[-1] == made.link


def path_of(link: str) -> str:
    """What a browser asks for when it opens the link."""
    return "/" + link.split("/", 3)[3]


def test_a_link_opens_the_fleet_once() -> None:
    """And the next one is another."""
    hub = Hub()
    with serving(hub) as (made, browser):
        link = path_of(made.link)
        assert browser.get("/")[0] == 403
        status, body, headers = browser.get(link)
        assert (status, b'url=/"' in body) == (200, True)
        assert headers["cache-control"] == "no-store"
        assert browser.get("/?q=till")[:2] == (200, PAGE)
        assert hub.asked == ["/?q=till"]
        assert path_of(made.link) != link
        browser.cookie = ""
        assert browser.get(link)[0] == 403


def test_what_is_no_page_never_reaches_the_hub() -> None:
    """The connection there is an operator's: it could read everything."""
    hub = Hub()
    with serving(hub) as (made, browser):
        browser.get(path_of(made.link))
        for path in ("/v1/nodes", "/nodes/../v1/nodes", "//v1/nodes", "http://a/", "/x"):
            assert browser.get(path)[0] in {403, 404}, path
        assert browser.get("/", Host="evil.example")[0] == 403
        assert browser.get("/", Sec_Fetch_Site="cross-site")[0] == 403
    assert hub.asked == []


def test_the_policy_is_ours_whatever_the_hub_says() -> None:
    """A stolen hub neither sets cookies nor sends the browser elsewhere."""
    with serving(Hub()) as (made, browser):
        browser.get(path_of(made.link))
        _, _, headers = browser.get("/")
        for name, value in pages.SECURITY_HEADERS.items():
            assert headers[name.lower()] == value
        assert not {"set-cookie", "location", "refresh"} & set(headers)


def test_a_file_that_did_not_change_is_not_sent_again() -> None:
    """The connection goes on after it."""
    with serving(Hub()) as (made, browser):
        browser.get(path_of(made.link))
        assert browser.get("/static/tutti.css", If_None_Match='"same"')[:2] == (304, b"")
        assert browser.get("/")[:2] == (200, PAGE)


def test_a_live_page_is_passed_on_as_it_comes() -> None:
    """Until the hub ends it."""
    hub = Hub()
    with serving(hub) as (made, browser):
        browser.get(path_of(made.link))
        status, body, headers = browser.get("/live/nodes/n1")
        assert (status, body) == (200, b"".join(hub.told))
        assert headers["content-type"] == "text/event-stream"


def test_a_hub_that_is_gone_is_said_to_be() -> None:
    """The page asks again by itself; a live one by the rule of browsers."""
    hub = Hub()
    with serving(hub) as (made, browser):
        browser.get(path_of(made.link))
        hub.fails = Unreachable("cannot reach <b>https://hub</b>")
        status, body, headers = browser.get("/")
        assert (status, headers["refresh"]) == (502, str(server.REFRESH_AFTER))
        assert b"&lt;b&gt;" in body
        with pytest.raises(http.client.RemoteDisconnected):
            browser.get("/live/")
        hub.fails = RequestError(404, "not-found", "cannot query the hub: no such page")
        assert browser.get("/nodes/gone")[0] == 404


def test_the_kernel_says_whose_connection_it_is() -> None:
    """By both ends: ports are used again."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        address = listening.getsockname()
        with socket.create_connection(address) as client:
            accepted, there = listening.accept()
            with accepted:
                assert client.getsockname() == there
                assert peer_uid(there, address) == os.getuid()
                assert peer_uid(there, (address[0], address[1] - 1)) is None


def test_a_line_that_is_cut_off_is_nobodys() -> None:
    """The table is the kernel's, and was read in pieces."""
    assert find_uid("", ("127.0.0.1", 1), ("127.0.0.1", 2)) is None
    assert find_uid("head\n 0: 0100007F:0001", ("127.0.0.1", 1), ("127.0.0.1", 2)) is None
