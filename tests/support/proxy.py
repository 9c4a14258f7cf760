"""A fake HTTP proxy that records requests and their credentials."""

import http.server
import select
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field


@dataclass(slots=True)
class FakeProxy:
    """A running proxy."""

    url: str
    asked: list[tuple[str, str]] = field(default_factory=list)
    """The target and Proxy-Authorization header of each request."""


@contextmanager
def fake_proxy() -> Iterator[FakeProxy]:
    """Run a proxy on loopback; it connects every host name to 127.0.0.1."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def note(self) -> None:
            proxy.asked.append((self.path, self.headers["Proxy-Authorization"]))

        def do_CONNECT(self) -> None:
            self.note()
            port = int(self.path.rpartition(":")[2])
            with socket.create_connection(("127.0.0.1", port)) as other:
                self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
                _pipe(self.connection, other)

        def do_GET(self) -> None:
            self.note()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"passed on")

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.do_GET()

        def log_message(self, *_: object) -> None:
            """Keep quiet."""

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    proxy = FakeProxy(url=f"http://me:you@127.0.0.1:{server.server_port}")
    thread = threading.Thread(target=server.serve_forever, args=(0.05,))
    thread.start()
    try:
        yield proxy
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def _pipe(one: socket.socket, other: socket.socket) -> None:
    """Copy data in both directions until one socket closes."""
    ends = {one: other, other: one}
    while True:
        for each in select.select(list(ends), [], [])[0]:
            content = each.recv(65536)
            if not content:
                return
            ends[each].sendall(content)
