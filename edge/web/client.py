"""The HTTP client for hubs, registries and webhooks, built on `http.client`.

A socket timeout restarts with each read, so a server that sends a byte now and then
could block a caller for hours. There are two remedies. `DeadlineHttpResponse` applies the
timeout to the whole response and extends it as data arrives, so that a long response
may come over a slow link. `connection_deadline` puts a fixed limit on a whole connection.
"""

import http.client
import io
import math
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Protocol

from edge.errors import TrustError, Unreachable, WireError
from edge.util.debug_log import debug

if TYPE_CHECKING:
    from edge.web.proxies import Proxy

DEFAULT_PORTS = {"https": 443, "http": 80}
MIN_BYTES_PER_SECOND = 4096  # the speed of a 2G link
API_PREFIXES = ("/v1/", "/v2/")
NETWORK_ERRORS = (OSError, http.client.HTTPException)
CertificateCheck = Callable[[Mapping[str, object]], None]
"""Inspects the server's certificate before any data is sent; may raise `TrustError`."""


class ByteSource(Protocol):
    """A readable stream, such as a socket's raw file."""

    def readinto(self, buffer: memoryview, /) -> int | None:
        """Read available data into the buffer; return the number of bytes."""

    def close(self) -> None:
        """Release the socket."""


class DeadlineReader(io.RawIOBase):
    """Reads from a stream, and raises `TimeoutError` once its deadline has passed."""

    def __init__(
        self,
        source: ByteSource,
        set_timeout: Callable[[float], None],
        timeout: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Wrap a stream; ``set_timeout`` limits the seconds that one read may take."""
        super().__init__()
        self._source = source
        self._set_timeout = set_timeout
        self._clock = clock
        self._deadline = clock() + timeout
        self._idle_timeout = math.inf

    def use_idle_timeout(self, seconds: float) -> None:
        """Drop the deadline, and limit only the duration of each read."""
        self._deadline = math.inf
        self._idle_timeout = seconds

    def readable(self) -> bool:
        """Return True, as `io.BufferedReader` requires."""
        return True

    def readinto(self, buffer: memoryview, /) -> int | None:  # type: ignore[override]
        """Read once before the deadline; the data received extends the deadline."""
        remaining = self._deadline - self._clock()
        if remaining <= 0:
            raise TimeoutError
        self._set_timeout(min(remaining, self._idle_timeout))
        count = self._source.readinto(buffer)
        self._deadline += (count or 0) / MIN_BYTES_PER_SECOND
        return count

    def close(self) -> None:
        """Close this reader and the underlying stream."""
        self._source.close()
        super().close()


class DeadlineHttpResponse(http.client.HTTPResponse):
    """An HTTP response whose timeout covers the whole response, not each read."""

    def __init__(self, sock: socket.socket, debuglevel: int = 0, method: str | None = None) -> None:
        """Start the timeout; the request has just been sent."""
        super().__init__(sock, debuglevel, method)
        self.reader: DeadlineReader | None = None
        if (timeout := sock.gettimeout()) is not None:
            self.reader = DeadlineReader(self.fp.detach(), sock.settimeout, timeout)
            self.fp = io.BufferedReader(self.reader)


def use_idle_timeout(response: http.client.HTTPResponse, seconds: float) -> None:
    """Replace a response's overall deadline with a timeout of ``seconds`` for each read."""
    if isinstance(response, DeadlineHttpResponse) and response.reader is not None:
        response.reader.use_idle_timeout(seconds)


def new_connection(
    host: str, port: int, context: ssl.SSLContext | None, proxy: "Proxy | None", timeout: float
) -> http.client.HTTPConnection:
    """Return an unopened connection; with TLS it is tunnelled through the proxy."""
    peer = (proxy.host, proxy.port) if proxy else (host, port)
    debug("http", "connecting to %s:%s%s", host, port, " through a proxy" if proxy else "")
    if context is None:
        return http.client.HTTPConnection(*peer, timeout)
    connection = http.client.HTTPSConnection(*peer, timeout=timeout, context=context)
    if proxy:
        connection.set_tunnel(host, port, dict(proxy.headers))
    return connection


def send_request(
    connection: http.client.HTTPConnection,
    method: str,
    path: str,
    body: bytes | Iterable[bytes] | None,
    headers: Mapping[str, str],
) -> http.client.HTTPResponse:
    """Send a request and return its response once the headers have arrived.

    The debug log shows only the paths of the hub's and the registries' APIs, without the
    query. Any other path may be a credential, as in a signed download link.
    """
    shown = path.partition("?")[0] if path.startswith(API_PREFIXES) else "/..."
    request = f"{method} {connection.host}:{connection.port}{shown}"
    debug("http", "%s", request)
    connection.request(method, path, body, dict(headers))
    response = connection.getresponse()
    debug("http", "%s: %s", request, response.status)
    return response


def read_body(response: http.client.HTTPResponse, limit: int, server: object) -> bytes:
    """Return the complete body; raise `WireError` if it exceeds ``limit`` bytes.

    When asked for a number of bytes, `http.client` returns a truncated body without an
    error if the server dies mid-response. This raises `http.client.IncompleteRead`.
    """
    body = response.read(limit + 1)
    if len(body) > limit:
        raise WireError(f"cannot read the response from {server}: over {limit} bytes")
    if response.length:
        raise http.client.IncompleteRead(body, response.length)
    return body


@contextmanager
def connection_deadline(sock: socket.socket, seconds: float) -> Iterator[None]:
    """Shut a connection down after ``seconds``, even if data is still arriving."""
    expired = threading.Event()
    # A duplicate: TLS takes over the original, and its `shutdown` drops to plain text.
    with socket.socket(fileno=os.dup(sock.fileno())) as duplicate:

        def expire() -> None:
            expired.set()
            with suppress(OSError):  # already disconnected
                duplicate.shutdown(socket.SHUT_RDWR)

        timer = threading.Timer(seconds, expire)
        timer.daemon = True
        timer.start()
        try:
            yield
        except NETWORK_ERRORS as error:
            if expired.is_set():
                raise TimeoutError from error
            raise
        finally:
            timer.cancel()
            timer.join()


@contextmanager
def translate_certificate_errors(server: object) -> Iterator[None]:
    """Raise `TrustError` if the server's certificate fails verification."""
    try:
        yield
    except ssl.SSLCertVerificationError as error:
        problem = f"cannot trust {server}: {error.verify_message}"
        raise TrustError("certificate-chain", problem) from error


@contextmanager
def translate_network_errors(problem: str, *also: type[Exception]) -> Iterator[None]:
    """Raise `Unreachable` for network errors, and for the error types in ``also``."""
    caught: tuple[type[Exception], ...] = (*NETWORK_ERRORS, *also)
    try:
        yield
    except caught as error:
        # The text of other errors may quote a URL.
        reason = describe_error(error) if isinstance(error, OSError) else type(error).__name__
        debug("http", "%s: %s", problem, reason)
        raise Unreachable(f"{problem}: {describe_error(error)}") from error


def describe_error(error: Exception) -> str:
    """Return a short reason for a network error, without its errno."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__
