"""Proxies the hub's dashboard on 127.0.0.1 over edgectl's verified connection.

Each browser connection gets a thread and its own connection to the hub. Responses are
forwarded with our own headers, so the hub can neither redirect the browser nor set
cookies.
"""

import html
import ipaddress
import os
import secrets
import subprocess
import sys
from collections.abc import Callable, Iterable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import BoundedSemaphore, Lock

from edge.ctl.dashboard import access_control
from edge.ctl.dashboard.access_control import LOGIN_PATH, BrowserRequest, DashboardAuth
from edge.ctl.hub.api import HubClient
from edge.errors import ConfigError, EdgeError, RequestError
from edge.web import pages

LISTEN_HOST = "127.0.0.1"
DEFAULT_PORT = 8440
"""The dashboard proxy's preferred port. A fixed port keeps existing SSH tunnels working."""
AUTH_SECRET_BYTES = 32
IDLE_TIMEOUT = 75.0
"""Seconds that a browser connection may be idle."""
CONNECTIONS_MAX = 64
"""The most connections at once; limited because any local user can connect."""
ERROR_PAGE_RELOAD_SECONDS = 5
"""Seconds until a page reloads itself after the hub did not respond."""
HTML_CONTENT_TYPE = "text/html; charset=utf-8"
LOGIN_HINT_HTML = "A login link works once. Run <code>edgectl dashboard</code> for another."
PROC_NET_TCP = Path("/proc/net/tcp")
LOCAL_COLUMN = 1
REMOTE_COLUMN = 2
UID_COLUMN = 7
PROC_NET_TCP_READ_ATTEMPTS = 3
"""How often to read /proc/net/tcp, which can miss a socket if it changes during a read."""
LSOF = Path("/usr/sbin/lsof")
"""Where macOS, which has no /proc, installs lsof."""
LSOF_TIMEOUT = 10.0  # seconds
OTHER_USER_HINT_HTML = "Run the browser as the user who runs <code>edgectl dashboard</code>."
WORKER_REMOVAL_SCRIPT = b"""
oninstall = () => skipWaiting();
onactivate = (event) => event.waitUntil((async () => {
  await registration.unregister();
  for (const page of await clients.matchAll({type: "window"})) page.navigate(page.url);
})());
"""
"""Replaces a service worker that a hub installed through an older edgectl, and reloads its pages.

A worker can intercept every request except the browser's check for a new version of its script.
The browser keeps the worker if that check fails, so it needs no login.
"""


HubFactory = Callable[[], HubClient]
LinkCallback = Callable[[str], None]
Headers = Iterable[tuple[str, str]]


class DashboardServer(ThreadingHTTPServer):
    """The HTTP server on 127.0.0.1 that proxies the hub's dashboard to the browser."""

    daemon_threads = True
    allow_reuse_address = True

    def __init__(
        self, port: int, hub: HubFactory, on_link: LinkCallback, allowed_uid: int | None
    ) -> None:
        """Listen on ``port`` of 127.0.0.1.

        ``hub`` opens a connection to the hub. ``on_link`` is called with each new login link.
        ``allowed_uid`` is the only local user who may log in, or None for any user.
        """
        super().__init__((LISTEN_HOST, port), _ProxyHandler)
        self.hub = hub
        self.auth = DashboardAuth(link=_secret(), allowed_uid=allowed_uid)
        self.lock = Lock()
        self.connection_slots = BoundedSemaphore(CONNECTIONS_MAX)
        self._on_link = on_link
        on_link(self.current_login_link)

    @property
    def current_login_link(self) -> str:
        """Return the current one-time login link."""
        return f"http://{LISTEN_HOST}:{self.server_port}{LOGIN_PATH}{self.auth.link}"

    def log_in(self, request: BrowserRequest) -> str:
        """Return a new session cookie if the request has the login link, else ""."""
        cookie = _secret()
        with self.lock:
            is_valid = self.auth.log_in(request, cookie, _secret())
            if is_valid:
                self._on_link(self.current_login_link)
        return cookie if is_valid else ""

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore errors: browsers close connections all the time."""


def listen(
    port: int | None, hub: HubFactory, on_link: LinkCallback, allowed_uid: int | None
) -> DashboardServer:
    """Open the dashboard proxy on ``port``; without one, try 8440 and then any free port."""
    if not PROC_NET_TCP.exists() and not LSOF.exists():
        problem = f"cannot identify the browser's user without {PROC_NET_TCP} or {LSOF}"
        raise ConfigError(f"{problem}; create a share link with `edgectl dashboard --phone`")
    candidates = (DEFAULT_PORT, 0) if port is None else (port,)
    for candidate in candidates:
        try:
            return DashboardServer(candidate, hub, on_link, allowed_uid)
        except OSError as error:
            problem = f"cannot listen on {LISTEN_HOST}, port {candidate}: {error.strerror}"
    raise ConfigError(f"{problem}; choose another with --port")


class _ProxyHandler(BaseHTTPRequestHandler):
    """Handles one browser connection."""

    server: DashboardServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = IDLE_TIMEOUT
    _hub: HubClient | None = None
    _user: int | None = None

    def handle(self) -> None:
        """Serve requests until the browser disconnects; drop excess connections."""
        if not self.server.connection_slots.acquire(blocking=False):
            return
        client = self.client_address
        server = self.connection.getsockname()
        self._user = peer_uid(client[:2], server[:2])
        try:
            super().handle()
        finally:
            self.server.connection_slots.release()
            if self._hub is not None:
                self._hub.close()

    def do_GET(self) -> None:
        """Answer one request."""
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = BrowserRequest(path=self.path.partition("?")[0], headers=headers, user=self._user)
        if problem := access_control.rejection_reason(request):
            self._refuse(HTTPStatus.FORBIDDEN, f"Refused: {problem}", LOGIN_HINT_HTML)
        elif "service-worker" in headers:
            self._respond(HTTPStatus.OK, "text/javascript", WORKER_REMOVAL_SCRIPT)
        elif request.user is None and not PROC_NET_TCP.exists():
            # lsof finds only this user's sockets. A session of an unknown user would be open to
            # any other user who obtains its cookie.
            self._refuse(HTTPStatus.FORBIDDEN, "Refused: unknown local user", OTHER_USER_HINT_HTML)
        elif request.path.startswith(LOGIN_PATH):
            self._log_in(request)
        elif not self.server.auth.has_session(request):
            self._refuse(HTTPStatus.FORBIDDEN, "You are not logged in", LOGIN_HINT_HTML)
        elif not pages.is_dashboard_path(request.path):
            self._refuse(HTTPStatus.NOT_FOUND, "Page not found", '<a href="/">To the fleet</a>')
        else:
            self._proxy(request)

    def log_message(self, *_: object) -> None:
        """Log nothing, to keep the operator's terminal clean."""

    def version_string(self) -> str:
        """Return the Server header, without version details."""
        return "edgectl"

    def _log_in(self, request: BrowserRequest) -> None:
        cookie = self.server.log_in(request)
        if not cookie:
            self._refuse(HTTPStatus.FORBIDDEN, "This link was already used", LOGIN_HINT_HTML)
            return
        headers = (("Set-Cookie", access_control.format_session_cookie(cookie)),)
        self._respond(HTTPStatus.OK, HTML_CONTENT_TYPE, pages.redirect_page("/"), headers)

    def _proxy(self, request: BrowserRequest) -> None:
        self._hub = self._hub or self.server.hub()
        is_live = request.path.startswith(pages.LIVE_PREFIX)
        try:
            if is_live:
                self._stream_events(self._hub.stream_dashboard_events(self.path))
                return
            reply = self._hub.page(self.path, request.headers.get("if-none-match", ""))
        except RequestError as error:
            status = HTTPStatus.NOT_FOUND if error.status == HTTPStatus.NOT_FOUND else 502
            self._refuse(status, "Cannot show this page", html.escape(str(error)))
            return
        except EdgeError as error:
            self._report_hub_down(error, is_live=is_live)
            return
        kind = reply.headers.get("content-type", HTML_CONTENT_TYPE)
        # With a lifetime of the hub's choice, a cached page or script would outlive the proxy.
        etag = reply.headers.get("etag")
        headers = (("ETag", etag), ("Cache-Control", "no-cache")) if etag else ()
        self._respond(reply.status, kind, reply.body, headers)

    def _stream_events(self, chunks: Iterable[bytes]) -> None:
        """Forward the hub's event stream until either side closes it."""
        self.close_connection = True
        self._send_headers(HTTPStatus.OK, "text/event-stream", (("Connection", "close"),))
        for part in chunks:
            self.wfile.write(part)

    def _report_hub_down(self, error: EdgeError, *, is_live: bool) -> None:
        """Send a self-reloading "hub is down" page; for an event stream, just disconnect."""
        if is_live:
            self.close_connection = True
            return
        advice = f"{html.escape(str(error))}. Devices keep running; this page will retry."
        refresh = (("Refresh", str(ERROR_PAGE_RELOAD_SECONDS)),)
        body = pages.error_page("The hub is not responding", advice)
        self._respond(HTTPStatus.BAD_GATEWAY, HTML_CONTENT_TYPE, body, refresh)

    def _refuse(self, status: int, title: str, advice: str) -> None:
        self._respond(status, HTML_CONTENT_TYPE, pages.error_page(title, advice))

    def _respond(self, status: int, kind: str, body: bytes, more: Headers = ()) -> None:
        length = () if status == HTTPStatus.NOT_MODIFIED else (("Content-Length", str(len(body))),)
        self._send_headers(status, kind, (*more, *length))
        self.wfile.write(body)

    def _send_headers(self, status: int, kind: str, more: Headers) -> None:
        headers = {**pages.SECURITY_HEADERS, **pages.NO_CACHE_HEADERS, "Content-Type": kind}
        headers.update(more)
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()


def _secret() -> str:
    return secrets.token_urlsafe(AUTH_SECRET_BYTES)


def peer_uid(client: tuple[str, int], server: tuple[str, int]) -> int | None:
    """Return the uid of the local process that connected, or None if unknown."""
    if not PROC_NET_TCP.exists():
        return os.getuid() if _is_own_connection(client, server) else None
    for _ in range(PROC_NET_TCP_READ_ATTEMPTS):
        try:
            uid = socket_owner_uid(PROC_NET_TCP.read_text(), client, server)
        except OSError:
            return None
        if uid is not None:
            return uid
    return None


def _is_own_connection(client: tuple[str, int], server: tuple[str, int]) -> bool:
    """Return whether lsof lists the client's end of a connection among this user's sockets."""
    selection = ("-a", "-u", str(os.getuid()), f"-iTCP:{client[1]}")
    try:
        listed = subprocess.run(
            (LSOF, "-nPw", "-Fn", *selection),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=LSOF_TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    name_field = f"n{client[0]}:{client[1]}->{server[0]}:{server[1]}"
    return name_field.encode() in listed.stdout.splitlines()


def socket_owner_uid(text: str, client: tuple[str, int], server: tuple[str, int]) -> int | None:
    """Return the uid that owns the client's socket in /proc/net/tcp; see proc(5)."""
    ends = [_proc_address(*client), _proc_address(*server)]
    for fields in map(str.split, text.splitlines()[1:]):
        if len(fields) > UID_COLUMN and fields[LOCAL_COLUMN : REMOTE_COLUMN + 1] == ends:
            return int(fields[UID_COLUMN])
    return None


def _proc_address(host: str, port: int) -> str:
    """Format an address as /proc/net/tcp does: hexadecimal, in host byte order."""
    number = int.from_bytes(ipaddress.IPv4Address(host).packed, sys.byteorder)
    return f"{number:08X}:{port:04X}"
