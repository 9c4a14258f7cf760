"""A webhook receiver for tests."""

import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

HERE = "127.0.0.1"


class Receiver(ThreadingHTTPServer):
    """Records POST requests; responds with ``status`` and the Location ``where``."""

    daemon_threads = True

    def __init__(self, status: int = 204, where: str = "", host: str = HERE) -> None:
        super().__init__((host, 0), ReceiverHandler)
        self.status, self.where = status, where
        self.posted: list[tuple[str, bytes]] = []
        self.reply = b""
        self.fails_on: bytes | None = None
        """A request whose body contains this gets `failure_status`."""
        self.failure_status = 500
        self.retry_after = ""
        self.last_headers: list[tuple[str, str]] = []

    @property
    def url(self) -> str:
        return f"http://{self.server_address[0]}:{self.server_port}/hook?a=1"


class ReceiverHandler(BaseHTTPRequestHandler):
    """One request."""

    server: Receiver

    def do_POST(self) -> None:
        size = int(self.headers["Content-Length"])
        self.server.posted.append((self.path, self.rfile.read(size)))
        fails = self.server.fails_on and self.server.fails_on in self.server.posted[-1][1]
        self.server.last_headers = self.headers.items()
        self.send_response(self.server.failure_status if fails else self.server.status)
        if self.server.retry_after:
            self.send_header("Retry-After", self.server.retry_after)
        if self.server.where:
            self.send_header("Location", self.server.where)
        self.end_headers()
        self.wfile.write(self.server.reply)

    def log_message(self, *_: object) -> None:
        """Disable logging."""


@contextmanager
def receiving(tls: ssl.SSLContext | None = None, **answer: object) -> Iterator[Receiver]:
    """A receiver on a free port, of loopback by default."""
    with Receiver(**answer) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
