"""The browser console: edgectl's own page, on an origin where no script of the hub runs.

The page asks for a preview, which comes with a ticket. A click spends the ticket: the action is
prepared again, and signed only if it is unchanged. Each reply is a stream of JSON lines. The last
has the key ``preview``, ``done`` or ``error``; without one, the outcome is unknown.
"""

import os
import selectors
import socket
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from importlib import resources
from threading import Lock
from urllib.parse import parse_qsl

import msgspec

from edge.errors import ConfigError, EdgeError
from edge.tools.ctl.dashboard import console_actions, console_backups
from edge.tools.ctl.dashboard.access_control import LOGIN_PATH, TOKEN_HEADER, BrowserRequest, User
from edge.tools.ctl.dashboard.console_actions import (
    PAST_LOG_LINES,
    PAST_LOG_LINES_CHOICES,
    Proposal,
)
from edge.tools.ctl.dashboard.local_server import (
    HTML_CONTENT_TYPE,
    LISTEN_HOST,
    LocalHandler,
    LocalServer,
    new_secret,
)
from edge.tools.ctl.dashboard.login_proxy import ProxiedAddress
from edge.tools.ctl.dashboard.server import DashboardServer
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.interface import UserInterface
from edge.util.text_utils import replace_unprintable, sanitise_output
from edge.web import pages

TICKETS_MAX = 64
"""The most unspent previews of one user. A further one invalidates the oldest."""
RUNNING_MAX = 5
"""The most pages of one user with a running action. Browsers open only six connections."""
JSON_LINES = "application/x-ndjson"
FILES = {
    "/": ("edge.tools", "ctl/dashboard/static/console.html", HTML_CONTENT_TYPE),
    pages.CONSOLE_PATH: ("edge.tools", "ctl/dashboard/static/console.html", HTML_CONTENT_TYPE),
    "/console.js": ("edge.tools", "ctl/dashboard/static/console.js", "text/javascript"),
    "/backups.js": ("edge.tools", "ctl/dashboard/static/backups.js", "text/javascript"),
    "/console.css": ("edge.tools", "ctl/dashboard/static/console.css", "text/css"),
    "/tutti.css": ("hub", "dashboard/static/tutti.css", "text/css"),
    "/icon.svg": ("hub", "dashboard/static/icon.svg", "image/svg+xml"),
}
"""URL path → package, file and media type. All are part of edgectl's own installation."""
BACKUP_REQUESTS = {
    "/files": console_backups.send_folder,
    "/download": console_backups.send_download,
}
"""These only read, and no link leads to them, so they need no ticket."""

type FleetFactory = Callable[[UserInterface], Fleet]


class Ticket(msgspec.Struct, frozen=True):
    """The record of a preview that the operator was shown."""

    action: str
    target: str
    content: object


class PageStream:
    """Sends messages and output to a page. An action continues if its page is closed."""

    def __init__(self, connection: socket.socket, user: User, ends_at: float) -> None:
        self.user = user
        self.past_lines = PAST_LOG_LINES
        self._connection = connection
        self._ends_at = ends_at
        self._lock = Lock()
        self._has_failed = False

    def send(self, **fields: object) -> None:
        with self._lock:
            try:
                if not self._has_failed:
                    self._connection.sendall(msgspec.json.encode(fields) + b"\n")
            except OSError:
                self._has_failed = True

    def write(self, text: str) -> None:
        self.send(output="\n".join(map(sanitise_output, text.split("\n"))))

    def print_message(self, text: str) -> None:
        self.send(output=f"{replace_unprintable(text)}\n")

    def is_closed(self) -> bool:
        """Requests have no body, so a readable socket means that the browser has closed it."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._connection, selectors.EVENT_READ)
            return self._has_failed or bool(selector.select(0))

    def is_expired(self) -> bool:
        return time.monotonic() >= self._ends_at

    def is_interactive(self) -> bool:
        """Decline further questions, so that no action approves a device in passing."""
        return False

    def confirm(self, question: str) -> bool:  # noqa: ARG002
        return False

    def is_confirmed(self, question: str) -> bool:
        return self.confirm(question)


class ConsoleServer(LocalServer):
    """Serves the console's files, and runs its actions."""

    def __init__(
        self, address: int | ProxiedAddress, open_fleet: FleetFactory, proxy: DashboardServer
    ) -> None:
        super().__init__(address, _ConsoleHandler, os.getuid())
        self.proxy = proxy
        self._open_fleet = open_fleet
        self._tickets: dict[User, dict[str, Ticket]] = {}
        self._running: set[PageStream] = set()
        proxy.console = self

    @property
    def current_login_link(self) -> str:
        return f"{self.origin}/#{self.auth.link}"

    def preview(self, page: PageStream, action: str, target: str) -> None:
        with self._open_fleet_for(page) as fleet:
            proposal = console_actions.prepare(fleet, action, target)
            ticket = Ticket(action, target, proposal.content)
            preview = self._issue_ticket(fleet, page.user, ticket, proposal)
        page.send(preview=preview)

    def submit(self, page: PageStream, ticket_id: str, typed: str) -> None:
        with self.lock:
            ticket = self._tickets.get(page.user, {}).pop(ticket_id, None)
            if ticket is None:
                raise ConfigError("this preview was already used or is too old; start again")
            own = (each for each in self._running if each.user == page.user)
            if sum(not each.is_closed() for each in own) >= RUNNING_MAX:
                raise ConfigError(f"{RUNNING_MAX} console pages are busy; close one first")
            self._running.add(page)
        try:
            with self._open_fleet_for(page) as fleet:
                result = self._submit_if_unchanged(fleet, page, ticket, typed)
        finally:
            with self.lock:
                self._running.remove(page)
        page.send(**result)

    def read_backup(self, page: PageStream, path: str, query: Mapping[str, str]) -> None:
        with self._open_fleet_for(page) as fleet:
            BACKUP_REQUESTS[path](fleet, query, page)
        page.send(done=True)

    def _open_fleet_for(self, page: PageStream) -> Fleet:
        fleet = self._open_fleet(page)
        fleet.console_user = page.user if isinstance(page.user, str) else ""
        return fleet

    def _submit_if_unchanged(
        self, fleet: Fleet, page: PageStream, ticket: Ticket, typed: str
    ) -> dict[str, object]:
        proposal = console_actions.prepare(fleet, ticket.action, ticket.target)
        if proposal.content != ticket.content:
            reason = "changed"
        elif not proposal.is_confirmed_by(typed):
            reason = "mistyped"
        else:
            page.send(started=True)
            proposal.submit(page)
            return {"done": True}
        ticket = Ticket(ticket.action, ticket.target, proposal.content)
        return {"preview": self._issue_ticket(fleet, page.user, ticket, proposal), "reason": reason}

    def _issue_ticket(
        self, fleet: Fleet, user: User, ticket: Ticket, proposal: Proposal
    ) -> dict[str, object]:
        """Record a preview, and return it for the page."""
        ticket_id = new_secret()
        with self.lock:
            tickets = self._tickets.setdefault(user, {})
            if len(tickets) >= TICKETS_MAX:
                del tickets[next(iter(tickets))]
            tickets[ticket_id] = ticket
        return {
            "ticket": ticket_id,
            "fleet": fleet.context.fleet,
            "operator": fleet.local_operator.name,
            "user": fleet.console_user,
            "title": proposal.title,
            "button": proposal.button,
            "lines": [replace_unprintable(line) for line in proposal.lines],
            "question": proposal.question,
            "back": proposal.back,
        }


def listen(port: int | None, open_fleet: FleetFactory, proxy: DashboardServer) -> ConsoleServer:
    """Open the console on ``port``, or else on a random one."""
    try:
        return ConsoleServer(port or 0, open_fleet, proxy)
    except OSError as error:
        problem = f"cannot listen on {LISTEN_HOST}, port {port or 0}: {error.strerror}"
        raise ConfigError(f"{problem}; choose another with --console-port") from error


class _ConsoleHandler(LocalHandler):
    server: ConsoleServer

    def do_GET(self) -> None:  # noqa: N802 - named by http.server
        """Serve a file. The files are the same for everyone, so they need no login."""
        request = self._admit()
        if request is None:
            return
        if request.path == "/" and self.server.proxied:
            self._redirect(self.server.proxy.origin)
        elif request.path not in FILES:
            link = f'<a href="{self.server.proxy.origin}">To the dashboard</a>'
            self._refuse(HTTPStatus.NOT_FOUND, "Page not found", link)
        else:
            package, name, kind = FILES[request.path]
            self._respond(HTTPStatus.OK, kind, resources.files(package).joinpath(name).read_bytes())

    def do_POST(self) -> None:  # noqa: N802 - named by http.server
        self.close_connection = True  # the end of a reply's stream
        request = self._admit()
        if request is None:
            return
        is_own_page = request.headers.get("origin") == self.server.origin
        is_login = is_own_page and request.path.startswith(LOGIN_PATH)
        if is_login and not self.server.proxied and (token := self.server.log_in(request)):
            proxy = self.server.proxy
            self._open_stream().send(token=token, next=proxy.current_login_link)
        elif is_own_page and self._has_token(request):
            self._call(request.path)
        else:
            self._respond(HTTPStatus.FORBIDDEN, JSON_LINES, b"", (("Connection", "close"),))

    def _has_token(self, request: BrowserRequest) -> bool:
        if self.server.proxied:  # no other origin can make a browser send this header
            return TOKEN_HEADER in request.headers
        return self.server.auth.has_token(request)

    def _call(self, path: str) -> None:
        query = dict(parse_qsl(self.path.partition("?")[2]))
        page = self._open_stream()
        page.send(dashboard=self.server.proxy.origin)
        try:
            if path == "/preview":
                self.server.preview(page, query.get("action", ""), query.get("target", ""))
            elif path == "/submit":
                page.past_lines = PAST_LOG_LINES_CHOICES.get(query.get("lines", ""), PAST_LOG_LINES)
                self.server.submit(page, query.get("ticket", ""), query.get("typed", ""))
            elif path in BACKUP_REQUESTS:
                self.server.read_backup(page, path, query)
            else:
                page.send(error="unknown request; reload the page")
        except EdgeError as error:
            page.send(error=replace_unprintable(str(error)))
        except Exception as error:
            page.send(error=f"edgectl failed unexpectedly: {error!r}; try the command instead")
            raise

    def _open_stream(self) -> PageStream:
        self._send_headers(HTTPStatus.OK, JSON_LINES, (("Connection", "close"),))
        return PageStream(self.connection, self._user, self.server.stream_deadline())
