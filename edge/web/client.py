"""The HTTP client for hubs, registries and webhooks, built on `http.client`.

A socket timeout restarts with each read, so a server that sends a byte now and then
could block a caller for hours. There are two remedies. `HttpConnection` applies the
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
from contextlib import closing, contextmanager, suppress
from typing import Protocol

from edge.errors import TrustError, Unreachable, WireError
from edge.util.debug_log import debug
from edge.util.text_utils import format_host_for_url
lazy from edge.web.proxies import Proxy
lazy from edge.web.proxy_setting import ProxySetting

DEFAULT_PORTS = {"https": 443, "http": 80}
MIN_BYTES_PER_SECOND = 4096  # the speed of a 2G link
API_PREFIXES = ("/v1/", "/v2/")
NETWORK_ERRORS = (OSError, http.client.HTTPException)
type CertificateCheck = Callable[[Mapping[str, object]], None]
"""Inspects the server's certificate before any data is sent; may raise `TrustError`."""
RequestBody = bytes | Iterable[bytes] | None
"""An HTTP request body; an iterable must be re-readable if the request may be retried."""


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


class _DeadlineResponse(http.client.HTTPResponse):
    """A response for which the socket's timeout covers all reads together."""

    def __init__(self, sock: socket.socket, debuglevel: int = 0, method: str | None = None) -> None:
        """Start the timeout; the request has just been sent."""
        super().__init__(sock, debuglevel, method)
        self.reader = DeadlineReader(self.fp.detach(), sock.settimeout, sock.gettimeout() or 0.0)
        self.fp = io.BufferedReader(self.reader)


class HttpConnection:
    """A keep-alive HTTP connection that handles one request at a time.

    A network error closes it and raises `Unreachable`. It never reconnects, because only the caller
    knows how to reach and verify the server.
    """

    def __init__(
        self,
        sock: socket.socket,
        host: str,
        port: int,
        name: object,
        proxy: Proxy | ProxySetting | None = None,
    ) -> None:
        """Take over a connected socket; errors call the server ``name``.

        ``proxy`` is the proxy with which `connect` has opened the socket.
        """
        self.name = name
        is_secure = isinstance(sock, ssl.SSLSocket)
        self._inner = http.client.HTTPConnection(host, port)
        self._inner.default_port = DEFAULT_PORTS["https" if is_secure else "http"]  # for `Host`
        self._inner.auto_open = 0
        self._inner.response_class = _DeadlineResponse
        self._inner.sock = sock
        self._proxy_headers: Mapping[str, str] = {}
        self._url_prefix = ""
        if proxy and not is_secure:  # without a tunnel, the proxy needs the absolute URL
            self._proxy_headers = proxy.headers
            shown_port = "" if port == self._inner.default_port else f":{port}"
            self._url_prefix = f"http://{format_host_for_url(host)}{shown_port}"

    @property
    def is_open(self) -> bool:
        return self._inner.sock is not None

    @property
    def certificate(self) -> Mapping[str, object]:
        """Return the server's certificate; it is empty without TLS, and after `close`."""
        sock = self._inner.sock
        return (sock.getpeercert() or {}) if isinstance(sock, ssl.SSLSocket) else {}

    @property
    def peer_address(self) -> tuple[str, int]:
        with self.closing_on_error():
            address, port, *_ = self._inner.sock.getpeername()
        return str(address), int(port)

    def close(self) -> None:
        self._inner.close()

    def check_certificate(self, check: CertificateCheck | None) -> None:
        """Pass the server's certificate to ``check``, and close the connection if that raises."""
        if check is not None and isinstance(self._inner.sock, ssl.SSLSocket):
            try:
                check(self.certificate)
            except BaseException:
                self.close()
                raise

    def request(
        self, method: str, path: str, headers: Mapping[str, str], body: RequestBody, timeout: float
    ) -> HttpResponse:
        """Send a request and return its response once the headers have arrived.

        ``timeout`` covers the whole response, and grows as data arrives. Read the body before the
        next request.

        The debug log shows only the paths of the hub's and the registries' APIs, without the
        query. Any other path may be a credential, as in a signed download link.
        """
        shown = path.partition("?")[0] if path.startswith(API_PREFIXES) else "/..."
        request = f"{method} {self._inner.host}:{self._inner.port}{shown}"
        debug("http", "%s", request)
        with self.closing_on_error():
            if self.is_open:
                self._inner.sock.settimeout(timeout)
            headers = {**self._proxy_headers, **headers}
            self._inner.request(method, self._url_prefix + path, body, headers)
            response = self._inner.getresponse()
        debug("http", "%s: %s", request, response.status)
        assert isinstance(response, _DeadlineResponse)  # noqa: S101 - see `response_class`
        return HttpResponse(response, self)

    @contextmanager
    def closing_on_error(self) -> Iterator[None]:
        """Close the connection after any error, and raise `Unreachable` for a network error."""
        try:
            with translate_network_errors(f"cannot get a response from {self.name}", ValueError):
                yield
        except BaseException:
            self.close()
            raise


class HttpResponse:
    """An HTTP response whose headers have arrived. Reading its body may raise `Unreachable`."""

    def __init__(self, inner: _DeadlineResponse, connection: HttpConnection) -> None:
        self.status = inner.status
        self._inner = inner
        self._connection = connection

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is absent."""
        return self._inner.getheader(name) or ""

    def headers(self, name: str) -> tuple[str, ...]:
        """Return all values of a header that may be repeated."""
        return tuple(self._inner.headers.get_all(name) or ())

    @property
    def all_headers(self) -> dict[str, str]:
        """Return the headers by their lower-case names."""
        return {name.lower(): value for name, value in self._inner.getheaders()}

    @property
    def is_reusable(self) -> bool:
        """Return whether the body is fully read and the connection can be reused."""
        return self._inner.isclosed() and self._connection.is_open

    def use_idle_timeout(self, seconds: float) -> None:
        """Replace the response's overall deadline with a timeout for each read."""
        self._inner.reader.use_idle_timeout(seconds)

    def read(self, size: int, /) -> bytes:
        """Read ``size`` bytes, or fewer at the end."""
        with self._connection.closing_on_error():
            return self._inner.read(size)

    def read_chunk(self, size: int) -> bytes:
        """Read up to ``size`` bytes that have arrived; return b"" at the end."""
        with self._connection.closing_on_error():
            return self._inner.read1(size)

    def read_body(self, limit: int) -> bytes:
        """Return the complete body; raise `WireError` if it exceeds ``limit`` bytes."""
        with self._connection.closing_on_error(), closing(self._inner):
            body = self._inner.read(limit + 1)
            if len(body) > limit:
                server = self._connection.name
                raise WireError(f"cannot read the response from {server}: over {limit} bytes")
            if self._inner.length:  # `read` reports no error if the server dies in between
                raise http.client.IncompleteRead(body, self._inner.length)
        return body

    def close(self) -> None:
        """Discard an unread body, which makes the connection unusable."""
        if not self._inner.isclosed():
            self._inner.close()
            self._connection.close()


def connect(
    host: str,
    port: int,
    context: ssl.SSLContext | None,
    proxy: Proxy | ProxySetting | None,
    timeout: float,
) -> socket.socket:
    """Return a socket for `HttpConnection`; with TLS it is tunnelled through the proxy.

    Raises `NETWORK_ERRORS`.
    """
    peer = (proxy.host, proxy.port) if proxy else (host, port)
    debug("http", "connecting to %s:%s%s", host, port, " through a proxy" if proxy else "")
    if context is None:
        opener = http.client.HTTPConnection(*peer, timeout)
    else:
        opener = http.client.HTTPSConnection(*peer, timeout=timeout, context=context)
        if proxy:
            opener.set_tunnel(host, port, dict(proxy.headers))
    try:
        opener.connect()
    except BaseException:
        opener.close()
        raise
    sock: socket.socket = opener.sock
    return sock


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
        except (*NETWORK_ERRORS, Unreachable) as error:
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
