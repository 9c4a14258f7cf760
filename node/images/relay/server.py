"""A small registry on this device, in a process of its own: Podman reads from it.

It asks the real one with the fleet's login, authority and proxy, and goes on when a
line breaks. It listens on the loopback alone, and an image is below a random path. The
daemon starts it with the first pull and closes its standard input after the last:
memory on devices is short.
"""

import os
import socket
import ssl
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock, Thread

from edge.errors import EdgeError, TrustError
from edge.registry import refusals
from edge.registry.client import Client
from edge.services.zones import RedirectGuard
from node.images.relay import messages
from node.images.relay.messages import Close, Fetch, Heard, Offer, Reached
from node.images.relay.source import Source

TLS_BEGINS = b"\x16"
OK, PARTIAL, NOT_FOUND = 200, 206, 404
PARTS = 6  # of the paths that mean something: /v2/FOLDER/RANDOM/KIND/DIGEST
HOST = "127.0.0.1"


class RelayServer(ThreadingHTTPServer):
    """What is offered to Podman at this moment."""

    daemon_threads = True

    def __init__(self) -> None:
        """Listen where only this device reaches."""
        super().__init__((HOST, 0), _Question)
        self.sources: dict[str, Source] = {}
        self._saying = Lock()

    def obey(self, line: bytes) -> None:
        """Do what the daemon says."""
        told = messages.told(line)
        if isinstance(told, Close):
            if source := self.sources.pop(told.id, None):
                source.close()
        else:
            Thread(target=self._open, args=(told,), daemon=True).start()

    def say(self, message: Heard) -> None:
        """Tell the daemon."""
        with self._saying, suppress(BrokenPipeError):  # it is gone, and so are we
            sys.stdout.buffer.write(messages.write(message))
            sys.stdout.buffer.flush()

    def _open(self, order: Fetch) -> None:
        source = Source(
            order,
            lambda place: Client(
                place.registry,
                place.access,
                check_peer=RedirectGuard().check if order.is_confined else None,
            ),
            time.monotonic,
            time.sleep,
            lambda words: self.say(Reached(id=order.id, words=words)),
        )
        try:
            needed = source.open()
        except EdgeError as error:
            source.close()
            self.say(messages.trouble(order.id, error, _advice(order, error)))
            return
        self.sources[order.id] = source
        name = f"{HOST}:{self.server_port}/{order.id}"
        offer = Offer(id=order.id, source=name, needed=needed, image_id=source.image_id)
        self.say(offer)


class _Question(BaseHTTPRequestHandler):
    """What Podman asks, as the distribution specification has it."""

    server: RelayServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True  # head and body go out in two writes

    def handle(self) -> None:
        """Answer, unless TLS is tried first: nobody would answer to that for long."""
        with suppress(OSError):  # Podman has what it wanted, or gave up
            if self.connection.recv(1, socket.MSG_PEEK) != TLS_BEGINS:
                super().handle()

    def do_GET(self) -> None:
        """Answer with a manifest or a blob."""
        parts = self.path.split("/")
        source = self.server.sources.get("/".join(parts[2:4]))
        if self.path == "/v2/":
            self._answer(b"{}", "application/json")
        elif source is None or len(parts) != PARTS:
            self.send_error(NOT_FOUND)
        elif parts[4] == "manifests" and parts[5] == source.order.manifest:
            self._answer(source.body, source.media_type)
        else:
            self._send_blob(source, parts[5])

    do_HEAD = do_GET  # noqa: N815 - the library's name

    def log_message(self, *_: object) -> None:
        """Say nothing: the daemon tells what matters."""

    def _answer(self, body: bytes, kind: str) -> None:
        self._begin(OK, len(body), kind)
        if self.command == "GET":
            self.wfile.write(body)

    def _send_blob(self, source: Source, digest: str) -> None:
        size, at = source.size(digest), self._offset()
        if size is None or at > size:
            self.send_error(NOT_FOUND)
            return
        self._begin(PARTIAL if at else OK, size - at, "application/octet-stream", at)
        if self.command != "GET":
            return
        self.close_connection = True  # unless all of it goes out
        try:
            for part in source.read(digest, at):
                self.wfile.write(part)
                if words := source.progress.add(len(part), time.monotonic()):
                    self.server.say(Reached(id=source.order.id, words=words))
                if source.order.id not in self.server.sources:
                    return  # nobody needs it any more
        except EdgeError as error:
            self.server.sources.pop(source.order.id, None)
            self.server.say(messages.trouble(source.order.id, error))
        else:
            self.close_connection = False

    def _begin(self, status: int, length: int, kind: str, at: int = 0) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(length))
        if status == PARTIAL:
            whole = at + length
            self.send_header("Content-Range", f"bytes {at}-{whole - 1}/{whole}")
        self.end_headers()

    def _offset(self) -> int:
        """Return where Podman wants to go on; newer ones do when we break off."""
        asked = self.headers.get("Range", "").removeprefix("bytes=").removesuffix("-")
        return int(asked) if asked.isdecimal() else 0


def _advice(order: Fetch, error: EdgeError) -> str:
    """Return what an operator may type where a registry's TLS is not the usual one."""
    command = refusals.command(order.registry).removesuffix("`")
    if isinstance(error, TrustError):
        return f"; if it has an authority of its own, run {command} --ca FILE`"
    if isinstance(error.__cause__, ssl.SSLError):
        return f"; if it has no TLS, and may do without, run {command} --plain-http`"
    return ""


def main() -> None:
    """Serve until the daemon closes our input."""
    relay = RelayServer()
    Thread(target=relay.serve_forever, daemon=True).start()
    for line in sys.stdin.buffer:
        relay.obey(line)
    os._exit(0)  # threads may be inside of OpenSSL, which ends badly with them


if __name__ == "__main__":
    main()
