"""The hub's pages on 127.0.0.1, over edgectl's own checked connection to the hub.

A thread for each connection of a browser, each with a connection to the hub. What the
hub says is passed on with headers of our own: it can show what it likes, but neither
send the browser elsewhere nor set cookies.
"""

import html
import ipaddress
import secrets
import sys
from collections.abc import Callable, Iterable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import BoundedSemaphore, Lock

from edge.ctl.dashboard import gate
from edge.ctl.dashboard.gate import ENTER, BrowserRequest, Gate
from edge.ctl.hub.api import NOT_MODIFIED, Hub
from edge.errors import ConfigError, EdgeError, RequestError
from edge.web import pages

HOST = "127.0.0.1"
PORT = 8440
"""Taken when it is free, so that a tunnel from elsewhere can stay as it is."""
SECRET_BYTES = 32
IDLE_FOR = 75.0
"""Seconds a browser's connection may say nothing."""
BROWSERS_MAX = 64
"""Connections at a time; everybody on this machine may open some."""
AGAIN_AFTER = 5
"""Seconds after which a page that the hub did not answer asks again by itself."""
HTML = "text/html; charset=utf-8"
LINK_NEEDED = (
    "It opens by a link that is good once. Run <code>edgectl dashboard</code> for a "
    "new one."
)
TCP_TABLE = Path("/proc/net/tcp")
LOCAL_COLUMN, REMOTE_COLUMN, UID_COLUMN = 1, 2, 7
TCP_TABLE_READS = 3
"""How often to read the table: it may lack a line if it changes during a read."""


class Server(ThreadingHTTPServer):
    """Serves until `shutdown`; `link` is what a browser opens."""

    daemon_threads = True
    allow_reuse_address = True

    def __init__(
        self,
        port: int,
        hub: Callable[[], Hub],
        told: Callable[[str], None],
        only: int | None,
    ) -> None:
        """Listen; ``hub`` opens a connection, ``told`` hears of each new link.

        ``only`` is the one user who may come by a link, None for whoever has it.
        """
        super().__init__((HOST, port), _Browser)
        self.hub = hub
        self.gate = Gate(link=_secret(), only=only)
        self.turn = Lock()
        self.places = BoundedSemaphore(BROWSERS_MAX)
        self._told = told
        told(self.link)

    @property
    def link(self) -> str:
        """Return the address that lets a browser in, once."""
        return f"http://{HOST}:{self.server_port}{ENTER}{self.gate.link}"

    def enter(self, asked: BrowserRequest) -> str:
        """Return the cookie for who comes by the link, "" for anybody else."""
        cookie = _secret()
        with self.turn:
            is_in = self.gate.enter(asked, cookie, _secret())
            if is_in:
                self._told(self.link)
        return cookie if is_in else ""

    def handle_error(self, request: object, client_address: object) -> None:
        """Say nothing: a browser that closes a connection is no news."""


def listen(
    port: int | None,
    hub: Callable[[], Hub],
    told: Callable[[str], None],
    only: int | None,
) -> Server:
    """Return a server at a port; None takes the usual one, or any that is free."""
    for each in (PORT, 0) if port is None else (port,):
        try:
            return Server(each, hub, told, only)
        except OSError as error:
            problem = f"cannot listen on {HOST}, port {each}: {error.strerror}"
    raise ConfigError(f"{problem}; choose another with --port")


class _Browser(BaseHTTPRequestHandler):
    """One connection of a browser."""

    server: Server
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = IDLE_FOR
    _hub: Hub | None = None
    _user: int | None = None

    def handle(self) -> None:
        """Answer until the browser goes; one too many is closed at once."""
        if not self.server.places.acquire(blocking=False):
            return
        client, server = self.client_address, self.connection.getsockname()
        self._user = peer_uid(client[:2], server[:2])
        try:
            super().handle()
        finally:
            self.server.places.release()
            if self._hub is not None:
                self._hub.close()

    def do_GET(self) -> None:
        """Answer one request."""
        asked = self._asked()
        if problem := gate.refusal(asked):
            self._refuse(HTTPStatus.FORBIDDEN, f"Refused: {problem}", LINK_NEEDED)
        elif asked.path.startswith(ENTER):
            self._enter(asked)
        elif not self.server.gate.knows(asked):
            self._refuse(HTTPStatus.FORBIDDEN, "You are not logged in", LINK_NEEDED)
        elif not pages.is_address(asked.path):
            self._refuse_unknown()
        else:
            self._pass_on(asked)

    def log_message(self, *_: object) -> None:
        """Keep quiet: the terminal is the operator's."""

    def version_string(self) -> str:
        """Return what this server calls itself; its parts are nobody's business."""
        return "edgectl"

    def _asked(self) -> BrowserRequest:
        return BrowserRequest(
            path=self.path.partition("?")[0],
            headers={name.lower(): value for name, value in self.headers.items()},
            user=self._user,
        )

    def _enter(self, asked: BrowserRequest) -> None:
        cookie = self.server.enter(asked)
        if not cookie:
            self._refuse(HTTPStatus.FORBIDDEN, "This link was used before", LINK_NEEDED)
            return
        headers = (("Set-Cookie", gate.set_cookie(cookie)),)
        self._answer(HTTPStatus.OK, HTML, pages.entrance("/"), headers)

    def _pass_on(self, asked: BrowserRequest) -> None:
        self._hub = self._hub or self.server.hub()
        is_live = asked.path.startswith(pages.LIVE)
        try:
            if is_live:
                self._follow(self._hub.live(self.path))
                return
            reply = self._hub.page(self.path, asked.headers.get("if-none-match", ""))
        except RequestError as error:
            status = (
                HTTPStatus.NOT_FOUND if error.status == HTTPStatus.NOT_FOUND else 502
            )
            self._refuse(status, "There is nothing to show", html.escape(str(error)))
            return
        except EdgeError as error:
            self._say_unanswered(error, is_live=is_live)
            return
        kind = reply.headers.get("content-type", HTML)
        cached = {"etag": "ETag", "cache-control": "Cache-Control"}
        kept = [
            (cached[name], each)
            for name, each in reply.headers.items()
            if name in cached
        ]
        self._answer(reply.status, kind, reply.body, kept)

    def _follow(self, told: Iterable[bytes]) -> None:
        """Pass on what the hub tells until one of the two ends."""
        self.close_connection = True
        self._begin(HTTPStatus.OK, "text/event-stream", (("Connection", "close"),))
        for part in told:
            self.wfile.write(part)

    def _say_unanswered(self, error: EdgeError, *, is_live: bool) -> None:
        """Have the browser try again; a live page does so when the line breaks."""
        if is_live:
            self.close_connection = True
            return
        advice = (
            f"{html.escape(str(error))}. The devices play on; this page tries again."
        )
        again = (("Refresh", str(AGAIN_AFTER)),)
        body = pages.refusal("No word from the hub", advice)
        self._answer(HTTPStatus.BAD_GATEWAY, HTML, body, again)

    def _refuse_unknown(self) -> None:
        self._refuse(
            HTTPStatus.NOT_FOUND,
            "There is no such page",
            '<a href="/">To the fleet</a>',
        )

    def _refuse(self, status: int, title: str, advice: str) -> None:
        self._answer(status, HTML, pages.refusal(title, advice))

    def _answer(
        self, status: int, kind: str, body: bytes, more: Iterable[tuple[str, str]] = ()
    ) -> None:
        length = () if status == NOT_MODIFIED else (("Content-Length", str(len(body))),)
        self._begin(status, kind, (*more, *length))
        self.wfile.write(body)

    def _begin(self, status: int, kind: str, more: Iterable[tuple[str, str]]) -> None:
        headers = {**pages.HEADERS, **pages.FRESH, "Content-Type": kind, **dict(more)}
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


def _secret() -> str:
    return secrets.token_urlsafe(SECRET_BYTES)


def peer_uid(client: tuple[str, int], server: tuple[str, int]) -> int | None:
    """Return the uid of the local process that connected, or None if unknown."""
    for _ in range(TCP_TABLE_READS):
        try:
            uid = find_uid(TCP_TABLE.read_text(), client, server)
        except OSError:
            return None
        if uid is not None:
            return uid
    return None


def find_uid(
    table: str, client: tuple[str, int], server: tuple[str, int]
) -> int | None:
    """Return the uid that owns the client's socket in /proc/net/tcp; see proc(5)."""
    ends = [_proc_address(*client), _proc_address(*server)]
    for fields in map(str.split, table.splitlines()[1:]):
        if (
            len(fields) > UID_COLUMN
            and fields[LOCAL_COLUMN : REMOTE_COLUMN + 1] == ends
        ):
            return int(fields[UID_COLUMN])
    return None


def _proc_address(host: str, port: int) -> str:
    """Format an address as /proc/net/tcp does: hexadecimal, in host byte order."""
    number = int.from_bytes(ipaddress.IPv4Address(host).packed, sys.byteorder)
    return f"{number:08X}:{port:04X}"
