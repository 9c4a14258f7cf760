"""The registry proxy: a subprocess that serves images to Podman on loopback.

It gets layers from neighbours, bundles, the hub or the real registry, and resumes
interrupted downloads. Each image is served below a random path. To save memory, the
daemon starts it for the first pull and closes its standard input after the last.
"""

import os
import socket
import ssl
import sys
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock, Thread

from msgspec.structs import replace

from edge.blobs import image_index
from edge.errors import EdgeError, TrustError
from edge.registry import error_responses
from edge.registry.client import RegistryClient
from edge.registry.mirrors import PullSource
from edge.services.zones import RegistryRedirectGuard
from node.images.registry_proxy import messages
from node.images.registry_proxy.image_pull import ImagePull, SourceFailedError
from node.images.registry_proxy.messages import (
    ImageReady,
    ProxyMessage,
    PullError,
    PullProgress,
    ServeImageRequest,
    ServeLayerRequest,
    StopServingRequest,
)
from node.images.registry_proxy.source import ImageSource

TLS_FIRST_BYTE = b"\x16"
HTTP_OK = 200
HTTP_PARTIAL_CONTENT = 206
HTTP_NOT_FOUND = 404
URL_PATH_PART_COUNT = 6  # /v2/NAMESPACE/RANDOM/KIND/DIGEST
LISTEN_ADDRESS = "127.0.0.1"


class RegistryProxyServer(ThreadingHTTPServer):
    """The HTTP server, and the images that it currently serves."""

    daemon_threads = True

    def __init__(self) -> None:
        """Listen on a free loopback port."""
        super().__init__((LISTEN_ADDRESS, 0), _Handler)
        self.sources: dict[str, ImagePull] = {}
        self._memory_lock = Lock()
        self._output_lock = Lock()

    def handle_line(self, line: bytes) -> None:
        """Handle one request from the daemon."""
        request = messages.decode_request(line)
        if isinstance(request, StopServingRequest):
            if source := self.sources.pop(request.id, None):
                source.close()
        elif isinstance(request, ServeLayerRequest):
            Thread(target=self._prepare, args=(request,), daemon=True).start()
        else:
            Thread(target=self._open, args=(request,), daemon=True).start()

    def send(self, message: ProxyMessage) -> None:
        """Send a message to the daemon."""
        with self._output_lock, suppress(BrokenPipeError):  # the daemon is gone, so we exit soon
            sys.stdout.buffer.write(messages.encode_message(message))
            sys.stdout.buffer.flush()

    def _open(self, request: ServeImageRequest) -> None:
        def connect(origin: PullSource) -> RegistryClient:
            check = RegistryRedirectGuard().check_redirect_target if request.is_confined else None
            return RegistryClient(
                origin.registry, origin.access, check_peer=check, device_proxy=request.http_proxy
            )

        def report(text: str) -> None:
            self.send(PullProgress(id=request.id, words=text))

        registry = ImageSource(request, connect, time.monotonic, time.sleep, report)
        source = self.sources[request.id] = ImagePull(registry, self.send, self._memory_lock)
        try:
            needed = source.open() if request.image_id else registry.open()
        except EdgeError as error:
            source.close()
            self.send(messages.exception_to_pull_error(request.id, error, _advice(request, error)))
            return
        ready = self._ready(request.id, request.image_id or registry.image_id)
        self.send(replace(ready, needed=needed, missing=source.missing))

    def _prepare(self, request: ServeLayerRequest) -> None:
        source = self.sources.get(request.id)
        if source is None:
            self.send(PullError(id=request.id, problem="the local registry proxy was restarted"))
            return
        try:
            image_id = source.prepare(request.digest, request.neighbours)
        except EdgeError as error:
            advice = _advice(source.request, error)
            self.send(messages.exception_to_pull_error(request.id, error, advice))
            return
        digest = image_index.sha256_digest(source.manifest)
        self.send(replace(self._ready(request.id, image_id), manifest=digest))

    def _ready(self, request_id: str, image_id: str) -> ImageReady:
        name = f"{LISTEN_ADDRESS}:{self.server_port}/{request_id}"
        return ImageReady(id=request_id, source=name, needed=0, image_id=image_id)


class _Handler(BaseHTTPRequestHandler):
    """Handles Podman's requests, following the OCI distribution specification."""

    server: RegistryProxyServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True  # head and body go out in two writes

    def handle(self) -> None:
        """Serve a connection; close it at once if Podman tries TLS first."""
        with suppress(OSError):  # Podman has what it wanted, or gave up
            if self.connection.recv(1, socket.MSG_PEEK) != TLS_FIRST_BYTE:
                super().handle()

    def do_GET(self) -> None:
        """Answer with a manifest or a blob."""
        parts = self.path.split("/")
        source = self.server.sources.get("/".join(parts[2:4]))
        if self.path == "/v2/":
            self._answer(b"{}", "application/json")
        elif source is None or not source.manifest or len(parts) != URL_PATH_PART_COUNT:
            self.send_error(HTTP_NOT_FOUND)
        elif parts[4] == "manifests" and parts[5] == image_index.sha256_digest(source.manifest):
            self._answer(source.manifest, image_index.MANIFEST_MEDIA_TYPE)
        else:
            self._send_blob(source, parts[5])

    do_HEAD = do_GET  # noqa: N815 - the library's name

    def log_message(self, *_: object) -> None:
        """Suppress the HTTP access log; the daemon reports pull errors itself."""

    def _answer(self, body: bytes, kind: str) -> None:
        self._begin(HTTP_OK, len(body), kind)
        if self.command == "GET":
            self.wfile.write(body)

    def _send_blob(self, source: ImagePull, digest: str) -> None:
        size = source.size(digest)
        at = self._offset()
        if size is None or at > size:
            self.send_error(HTTP_NOT_FOUND)
            return
        status = HTTP_PARTIAL_CONTENT if at else HTTP_OK
        self._begin(status, size - at, "application/octet-stream", at)
        if self.command != "GET":
            return
        self.close_connection = True  # unless all of it goes out
        try:
            with closing(source.read(digest, at)) as parts:
                for part in parts:
                    self.wfile.write(part)
                    del part  # or two pieces of a pack would be in memory
        except EdgeError as error:
            source.manifest = b""  # Podman's own retries must fail at once
            failure = messages.exception_to_pull_error(source.request.id, error)
            self.server.send(replace(failure, can_retry=isinstance(error, SourceFailedError)))
        else:
            self.close_connection = False

    def _begin(self, status: int, length: int, kind: str, at: int = 0) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(length))
        if status == HTTP_PARTIAL_CONTENT:
            whole = at + length
            self.send_header("Content-Range", f"bytes {at}-{whole - 1}/{whole}")
        self.end_headers()

    def _offset(self) -> int:
        """Return the start of the Range header, which newer Podman sends to resume."""
        start = self.headers.get("Range", "").removeprefix("bytes=").removesuffix("-")
        return int(start) if start.isdecimal() else 0


def _advice(request: ServeImageRequest, error: EdgeError) -> str:
    """Return a hint with the command that fixes a registry's TLS error."""
    command = error_responses.login_command(request.registry).removesuffix("`")
    if isinstance(error, TrustError):
        return f"; if the registry uses a private CA, run {command} --ca FILE`"
    if isinstance(error.__cause__, ssl.SSLError):
        return f"; if plain HTTP is acceptable for this registry, run {command} --plain-http`"
    return ""


def main() -> None:
    """Run the registry proxy until the daemon closes this process's standard input."""
    server = RegistryProxyServer()
    Thread(target=server.serve_forever, daemon=True).start()
    for line in sys.stdin.buffer:
        server.handle_line(line)
    os._exit(0)  # a normal exit can crash while threads are inside OpenSSL


if __name__ == "__main__":
    main()
