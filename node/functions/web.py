"""Takes messages over HTTP, for one function: a POST becomes a run.

The standard library's server, in threads of its own: it is there only where a manifest
asks for it, and costs no device anything otherwise.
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

from edge.model import MESSAGE_MAX

CALLERS_MAX = 32
"""Who calls beside so many others is asked to come again."""
READS_WITHIN = 30.0
"""Seconds of silence in which a caller is given up."""
LOOK_EVERY = 86_400.0
"""Seconds; the library's own half second would keep an idle device awake."""
DIGITS_MAX = 12
"""Of a length; nobody writes more for a message that fits."""
AGAIN = "1"
LATER = "later"
ATTACH_FILTER, DETACH_FILTER = 26, 27  # SO_ATTACH_FILTER, SO_DETACH_FILTER


class Returned(NamedTuple):
    """What a caller gets."""

    status: int
    content: bytes = b""


Serve = Callable[[bytes, bool], Returned]
"""Gets a message, and whether its sender leaves before the run is over."""


class Door:
    """One port of this device."""

    def __init__(
        self, port: int, serve: Serve, *, address: str = "", mark: int = 0
    ) -> None:
        """Listen at once; raises `OSError` where the port is taken.

        With a ``mark``, only callers whose packets the firewall gave it are heard: so
        nobody is while there are no rules.
        """
        self._server = _Server(address, port, mark)
        self._server.serve = serve
        threading.Thread(
            target=self._server.serve_forever,
            args=(LOOK_EVERY,),
            name="function",
            daemon=True,
        ).start()

    @property
    def port(self) -> int:
        """Return the port, also where 0 had the kernel choose one."""
        return int(self._server.server_address[1])

    def close(self) -> None:
        """Take no more callers."""
        self._server.socket.shutdown(socket.SHUT_RDWR)  # wakes its thread
        self._server.shutdown()
        self._server.server_close()


class _Server(ThreadingHTTPServer):
    """Without an address it listens on IPv4 and IPv6 alike."""

    daemon_threads = True
    serve: Serve

    def __init__(self, address: str, port: int, mark: int) -> None:
        if ":" in address or (not address and socket.has_dualstack_ipv6()):
            self.address_family = socket.AF_INET6
        self._mark = mark
        super().__init__((address, port), _Handler)

    def get_request(self) -> tuple[socket.socket, object]:
        """Return a caller; who was let in is answered, whatever becomes of rules."""
        line, caller = super().get_request()
        if self._mark:
            line.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
        return line, caller

    def server_bind(self) -> None:
        """Take both kinds of addresses."""
        self.room = threading.Semaphore(CALLERS_MAX)
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if self._mark:
            _hear_only(self.socket, self._mark)
        # The library would ask DNS for our name first, and wait for it.
        TCPServer.server_bind(self)
        self.server_name, self.server_port = "", self.server_address[1]


def _hear_only(listening: socket.socket, mark: int) -> None:
    """Have the kernel drop every packet for a socket that lacks a mark."""
    steps = (  # classic BPF: what to do, steps to skip if so and if not, with what
        (0x20, 0, 0, 0xFFFF_F014),  # load the packet's mark
        (0x15, 0, 1, mark),  # is it this one?
        (0x06, 0, 0, 0xFFFF_FFFF),  # keep all of it
        (0x06, 0, 0, 0),  # keep nothing
    )
    code = array("B", b"".join(struct.pack("HBBI", *each) for each in steps))
    program = struct.pack("HP", len(steps), code.buffer_info()[0])
    listening.setsockopt(socket.SOL_SOCKET, ATTACH_FILTER, program)


class _Handler(BaseHTTPRequestHandler):
    """One connection."""

    server: _Server
    timeout = READS_WITHIN
    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        """Answer until the caller leaves, which it may at any moment."""
        with suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        """Run the function, and answer with what it says."""
        length = self.headers.get("Content-Length", "")
        if not (length.isascii() and length.isdecimal()):
            self._answer(Returned(HTTPStatus.LENGTH_REQUIRED))
        elif len(length) > DIGITS_MAX or int(length) > MESSAGE_MAX:
            self._answer(Returned(HTTPStatus.REQUEST_ENTITY_TOO_LARGE))
        elif not self.server.room.acquire(blocking=False):
            self._answer(Returned(HTTPStatus.SERVICE_UNAVAILABLE))
        else:
            try:
                self._answer(self._run(int(length)))
            finally:
                self.server.room.release()

    def log_message(self, *_: object) -> None:
        """Say nothing: each run is told of."""

    def _run(self, length: int) -> Returned:
        payload = self.rfile.read(length)
        if len(payload) < length:
            return Returned(HTTPStatus.BAD_REQUEST)
        return self.server.serve(payload, self.path.partition("?")[2] == LATER)

    def _answer(self, reply: Returned) -> None:
        self.send_response(reply.status)
        self.send_header("Content-Length", str(len(reply.content)))
        if reply.status == HTTPStatus.SERVICE_UNAVAILABLE:
            self.send_header("Retry-After", AGAIN)
        if reply.status >= HTTPStatus.BAD_REQUEST:
            self.close_connection = True
        self.end_headers()
        self.wfile.write(reply.content)
