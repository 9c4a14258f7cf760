"""The HTTP trigger: each request to a function's port starts a run.

It uses the standard library's threaded server, which is loaded only on devices that
have such a function.
"""

import socket
import struct
import threading
from array import array
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import NamedTuple

from node.containers.replica import TriggerMessage
from node.functions import http_body
from node.runs.inbox import MAX_REQUEST_HEAD_BYTES

MAX_CONCURRENT_REQUESTS = 32
"""The most requests served at once per listener. Further requests get HTTP 503."""
READ_TIMEOUT = 30.0
"""Seconds of silence after which a connection is closed."""
SHUTDOWN_POLL_INTERVAL = 86_400.0
"""Seconds between the server's shutdown checks. The default of 0.5 s would wake idle devices."""
RETRY_AFTER = "1"
ASYNC_PARAM = "later"
ATTACH_FILTER, DETACH_FILTER = 26, 27  # SO_ATTACH_FILTER, SO_DETACH_FILTER


class FunctionResponse(NamedTuple):
    """The HTTP status and body returned to a function's caller."""

    status: int
    content: bytes = b""


InvokeHandler = Callable[[TriggerMessage, bool], FunctionResponse]
"""Runs a function, given the request and whether to respond before the run finishes."""


class HttpTrigger:
    """An HTTP listener on one port, for one function."""

    def __init__(
        self,
        port: int,
        serve: InvokeHandler,
        *,
        address: str = "",
        mark: int = 0,
        methods: tuple[str, ...] = (),
    ) -> None:
        """Start listening; raises `OSError` if the port is in use.

        With ``mark``, only packets with that firewall mark are accepted, so the port is unreachable
        while Tutti's nftables rules are missing.
        """
        self._server = _Server(address, port, mark)
        self._server.serve = serve
        self._server.methods = methods or ("POST",)
        loop = self._server.serve_forever
        args = (SHUTDOWN_POLL_INTERVAL,)
        threading.Thread(target=loop, args=args, name="function", daemon=True).start()

    @property
    def port(self) -> int:
        """Return the bound port, which the kernel chose if 0 was requested."""
        return int(self._server.server_address[1])

    def close(self) -> None:
        """Stop listening."""
        self._server.socket.shutdown(socket.SHUT_RDWR)  # wakes its thread
        self._server.shutdown()
        self._server.server_close()


class _Server(ThreadingHTTPServer):
    """The function's HTTP server; without an address it listens on both IPv4 and IPv6."""

    daemon_threads = True
    serve: InvokeHandler
    methods: tuple[str, ...]

    def __init__(self, address: str, port: int, mark: int) -> None:
        if ":" in address or (not address and socket.has_dualstack_ipv6()):
            self.address_family = socket.AF_INET6
        self._mark = mark
        super().__init__((address, port), _Handler)

    def get_request(self) -> tuple[socket.socket, object]:
        """Accept a connection, and detach its socket filter so firewall changes do not cut it."""
        connection, caller = super().get_request()
        if self._mark:
            connection.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        return connection, caller

    def server_bind(self) -> None:
        """Bind, accepting both IPv4 and IPv6."""
        self.room = threading.Semaphore(MAX_CONCURRENT_REQUESTS)
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if self._mark:
            _require_mark(self.socket, self._mark)
        # The library would block on a DNS lookup of this host's name.
        TCPServer.server_bind(self)
        self.server_name = ""
        self.server_port = self.server_address[1]


def _require_mark(listening: socket.socket, mark: int) -> None:
    """Make the kernel drop all packets for a socket that lack the firewall mark (fwmark)."""
    steps = (  # classic BPF: opcode, jump if true, jump if false, operand
        (0x20, 0, 0, 0xFFFF_F014),  # load the packet's mark
        (0x15, 0, 1, mark),  # is it this one?
        (0x06, 0, 0, 0xFFFF_FFFF),  # keep all of it
        (0x06, 0, 0, 0),  # keep nothing
    )
    code = array("B", b"".join(struct.pack("HBBI", *each) for each in steps))
    program = struct.pack("HP", len(steps), code.buffer_info()[0])
    listening.setsockopt(socket.SOL_SOCKET, ATTACH_FILTER, program)


class _Handler(BaseHTTPRequestHandler):
    """Handles the HTTP requests of one connection."""

    server: _Server
    timeout = READ_TIMEOUT
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        """Serve requests until the client disconnects, which it may do at any time."""
        with suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        """Run the function and send its response."""
        head = self._request_head()
        if self.command not in self.server.methods:
            self._answer(FunctionResponse(HTTPStatus.NOT_IMPLEMENTED))
        elif len(head) > MAX_REQUEST_HEAD_BYTES:
            self._answer(FunctionResponse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE))
        elif not self.server.room.acquire(blocking=False):
            self._answer(FunctionResponse(HTTPStatus.SERVICE_UNAVAILABLE))
        else:
            try:
                self._answer(self._run(head))
            finally:
                self.server.room.release()

    do_GET = do_PUT = do_PATCH = do_DELETE = do_POST  # noqa: N815 - the library's names

    def log_message(self, *_: object) -> None:
        """Suppress the HTTP access log, because each run is recorded in the event log."""

    def _request_head(self) -> bytes:
        """Return `TriggerMessage.request`, with the URL and header values as they were sent."""
        lines = [" ".join(self.requestline.split()[:2])]
        for name, value in self.headers.items():
            unfolded = value.replace("\r", "").replace("\n", "").strip(" \t")
            lines.append(f"{name.lower()}: {unfolded}")
        return "".join(f"{line}\n" for line in lines).encode("latin-1")

    def _run(self, head: bytes) -> FunctionResponse:
        body = http_body.read_body(self.command, self.headers, self.rfile)
        if isinstance(body, HTTPStatus):
            return FunctionResponse(body)
        is_async = ASYNC_PARAM in self.path.partition("?")[2].split("&")
        return self.server.serve(TriggerMessage(topic="", payload=body, request=head), is_async)

    def _answer(self, reply: FunctionResponse) -> None:
        self.send_response(reply.status)
        self.send_header("Content-Length", str(len(reply.content)))
        if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:
            self.send_header("Retry-After", RETRY_AFTER)
        if reply.status >= HTTPStatus.BAD_REQUEST:
            self.close_connection = True
        self.end_headers()
        self.wfile.write(reply.content)
