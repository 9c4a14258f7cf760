"""An HTTP connection to a registry, optionally through a proxy.

The timeout covers a response's headers and body together. For a large body,
`RegistryResponse.use_idle_timeout` allows any duration while data keeps arriving.
"""

import http.client
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

from edge.errors import EdgeError, Unreachable, WireError
from edge.util.text_utils import format_host_for_url
from edge.web import client
from edge.web.proxies import Proxy

CONNECT_TIMEOUT = 10.0  # seconds, for each address of a name
RESPONSE_TIMEOUT = 30.0  # seconds; extended as data arrives, see `edge.web.client`
IDLE_TIMEOUT = 60.0  # seconds without data after which a download fails
URL_DISPLAY_LENGTH_MAX = 200  # characters
BODY_MAX = 4 * 1024 * 1024  # bytes; distribution-spec, "pushing manifests"
RequestBody = bytes | Iterable[bytes] | None
"""An HTTP request body; an iterable must be re-readable, since the request may be retried."""


class ServerLacksTlsError(Unreachable):
    """The server responded without TLS; it may be a plain HTTP registry."""


class Origin(NamedTuple):
    """A scheme, host and port; credentials are never sent to another origin."""

    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        """Return ``https://host:port``, omitting a default port."""
        host = format_host_for_url(self.host)
        is_default = self.port == client.DEFAULT_PORTS[self.scheme]
        return f"{self.scheme}://{host}{'' if is_default else f':{self.port}'}"


def parse_origin(host: str, *, is_plain: bool) -> Origin:
    """Parse ``host`` or ``host:port``; raise `WireError` if it is invalid."""
    scheme = "http" if is_plain else "https"
    return resolve_url(Origin(scheme, "", 0), "/", f"//{host}")[0]


def resolve_url(at: Origin, path: str, location: str) -> tuple[Origin, str]:
    """Resolve a possibly relative URL into origin and path (RFC 9110).

    Raises `WireError` if it names no server.
    """
    try:
        parts = urlsplit(urljoin(f"{at}{path}", location))
        port = parts.port or client.DEFAULT_PORTS.get(parts.scheme, 0)
    except ValueError:
        parts = urlsplit("")
        port = 0
    if not parts.hostname or not port:
        raise WireError(f"cannot follow {at} to {location[:URL_DISPLAY_LENGTH_MAX]!r}")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Origin(parts.scheme, parts.hostname, port), path


class RegistryResponse:
    """An HTTP response whose headers have arrived and whose body is streamed."""

    def __init__(self, inner: http.client.HTTPResponse, at: Origin) -> None:
        """Wrap a response whose headers have been read."""
        self._inner = inner
        self._at = at
        self.status = inner.status

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is absent."""
        return self._inner.getheader(name) or ""

    def headers(self, name: str) -> tuple[str, ...]:
        """Return all values of a header that may be repeated."""
        return tuple(self._inner.headers.get_all(name) or ())

    @property
    def is_reusable(self) -> bool:
        """Return whether the body is fully read and the connection can be reused."""
        return self._inner.isclosed() and not self._inner.will_close

    def use_idle_timeout(self) -> None:
        """Replace the response's overall deadline with a timeout for each read."""
        client.use_idle_timeout(self._inner, IDLE_TIMEOUT)

    def read_chunk(self, size: int) -> bytes:
        """Read up to ``size`` available bytes, b"" at the end; raise `Unreachable`."""
        with _errors(self._at):
            return self._inner.read1(size)

    def read_body(self) -> bytes:
        """Read the whole body; raise `Unreachable`, or `WireError` if too large."""
        with _errors(self._at):
            return client.read_body(self._inner, BODY_MAX, self._at)


class HttpConnection:
    """A keep-alive HTTP connection that handles one request at a time."""

    def __init__(self, at: Origin, context: ssl.SSLContext | None, proxy: Proxy | None) -> None:
        """Connect; raise `TrustError` for a wrong certificate, else `Unreachable`."""
        self.at = at
        self._headers: Mapping[str, str] = {}
        self._prefix = ""
        if proxy and context is None:  # a plain proxy is sent the absolute URL
            self._headers = proxy.headers
            self._prefix = str(at)
        self._inner = client.new_connection(at.host, at.port, context, proxy, CONNECT_TIMEOUT)
        self._inner.response_class = client.DeadlineHttpResponse
        via = f" through the proxy {proxy.host}:{proxy.port}" if proxy else ""
        with self._closing_on_error(f"cannot reach {at}{via}"):
            try:
                with client.translate_certificate_errors(at):
                    self._inner.connect()
            except ssl.SSLError as error:
                problem = f"cannot connect to {at}: it does not use TLS"
                raise ServerLacksTlsError(f"{problem} ({error.reason or error})") from error

    @property
    def peer_address(self) -> tuple[str, int]:
        """Return the remote address and port; raise `Unreachable` if disconnected."""
        with _errors(self.at):
            address, port, *_ = self._inner.sock.getpeername()
        return str(address), int(port)

    def close(self) -> None:
        """Close the connection; this is idempotent."""
        self._inner.close()

    def request(
        self, method: str, path: str, headers: Mapping[str, str], body: RequestBody = None
    ) -> RegistryResponse:
        """Send a request; read the response's body before sending the next."""
        merged = {"User-Agent": "tutti", **self._headers, **headers}
        with self._closing_on_error(f"cannot get a response from {self.at}"):
            if self._inner.sock is not None:
                self._inner.sock.settimeout(RESPONSE_TIMEOUT)
            response = client.send_request(self._inner, method, self._prefix + path, body, merged)
            return RegistryResponse(response, self.at)

    @contextmanager
    def _closing_on_error(self, problem: str) -> Iterator[None]:
        try:
            with client.translate_network_errors(problem, ValueError):
                yield
        except EdgeError:
            self.close()
            raise


def _errors(at: Origin) -> AbstractContextManager[None]:
    return client.translate_network_errors(f"cannot get a response from {at}", ValueError)
