"""One HTTP connection to one server, perhaps through a proxy: our errors only.

A question has to be answered in time, head and body; `Answer.take_time` lets a large
body take as long as it takes, as long as something comes.
"""

import http.client
import ssl
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple, Self
from urllib.parse import urljoin, urlsplit

from edge.errors import EdgeError, Unreachable, WireError
from edge.web import client
from edge.web.proxies import Proxy

CONNECT_WITHIN = 10.0  # seconds, for each address of a name
ANSWER_WITHIN = 30.0  # seconds; what arrives buys more, see `edge.web.client`
SILENCE_MAX = 60.0  # seconds without a byte, after which a line counts as broken
PLACE_SHOWN = 200  # characters
BODY_MAX = 4 * 1024 * 1024  # bytes; distribution-spec, "pushing manifests"
Body = bytes | Iterable[bytes] | None
"""What is sent; pieces have to come anew each time that they are asked for."""


class NoTls(Unreachable):
    """Somebody answers, and does not speak TLS: perhaps it is meant to be plain."""


class Origin(NamedTuple):
    """A server: credentials for one are never shown to another."""

    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        """Return ``https://host:port``, without a port that goes without saying."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        usual = self.port == client.DEFAULT_PORTS[self.scheme]
        return f"{self.scheme}://{host}{'' if usual else f':{self.port}'}"


def origin(host: str, *, is_plain: bool) -> Origin:
    """Return the server at ``host`` or ``host:port``; raise `WireError` for no such."""
    scheme = "http" if is_plain else "https"
    return follow(Origin(scheme, "", 0), "/", f"//{host}")[0]


def follow(at: Origin, path: str, place: str) -> tuple[Origin, str]:
    """Return server and path of a place, which may be seen from another (RFC 9110).

    Raises `WireError` where it leads to no server.
    """
    try:
        parts = urlsplit(urljoin(f"{at}{path}", place))
        port = parts.port or client.DEFAULT_PORTS.get(parts.scheme, 0)
    except ValueError:
        parts, port = urlsplit(""), 0
    if not parts.hostname or not port:
        raise WireError(f"cannot go from {at} to {place[:PLACE_SHOWN]!r}")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Origin(parts.scheme, parts.hostname, port), path


class Answer:
    """What a server answers: the head is there, the body comes as it is read."""

    def __init__(self, inner: http.client.HTTPResponse, at: Origin) -> None:
        """Wrap an answer whose head was read."""
        self._inner, self._at = inner, at
        self.status = inner.status

    def header(self, name: str) -> str:
        """Return a header, "" without one."""
        return self._inner.getheader(name) or ""

    def headers(self, name: str) -> tuple[str, ...]:
        """Return every header of a name, for those that may come more than once."""
        return tuple(self._inner.headers.get_all(name) or ())

    @property
    def is_read(self) -> bool:
        """Return whether all of it was read, and the connection is good for more."""
        return self._inner.isclosed() and not self._inner.will_close

    def take_time(self) -> None:
        """Have nothing but silence end the rest of the answer."""
        client.use_idle_timeout(self._inner, SILENCE_MAX)

    def read(self, size: int) -> bytes:
        """Return up to ``size`` bytes, b"" at the end; raise `Unreachable`."""
        with _errors(self._at):
            return self._inner.read(size)

    def some(self, size: int) -> bytes:
        """Return what is there, at least a byte before the end; raise `Unreachable`."""
        with _errors(self._at):
            return self._inner.read1(size)

    def whole(self) -> bytes:
        """Return the body; raise `Unreachable`, `WireError` if it is no short one."""
        with _errors(self._at):
            return client.read_body(self._inner, BODY_MAX, self._at)


class HttpConnection:
    """A connection that is open until it is closed; one question after the other."""

    def __init__(
        self, at: Origin, context: ssl.SSLContext | None, proxy: Proxy | None
    ) -> None:
        """Connect; raise `TrustError` for a wrong certificate, else `Unreachable`."""
        self.at = at
        self._headers: Mapping[str, str] = {}
        self._prefix = ""
        if proxy and context is None:  # a plain proxy is sent the absolute URL
            self._headers, self._prefix = proxy.headers, str(at)
        self._inner = client.new_connection(
            at.host, at.port, context, proxy, CONNECT_WITHIN
        )
        self._inner.response_class = client.TimedResponse
        via = f" through the proxy {proxy.host}:{proxy.port}" if proxy else ""
        with self._closing_on_error(f"cannot reach {at}{via}"):
            try:
                with client.as_trust_error(at):
                    self._inner.connect()
            except ssl.SSLError as error:
                problem = f"cannot connect to {at}: it does not use TLS"
                raise NoTls(f"{problem} ({error.reason or error})") from error

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close it."""
        self.close()

    @property
    def peer(self) -> tuple[str, int]:
        """Return the address and port it is connected to; raise `Unreachable`."""
        with _errors(self.at):
            address, port, *_ = self._inner.sock.getpeername()
        return str(address), int(port)

    def close(self) -> None:
        """Close it; a second time is fine."""
        self._inner.close()

    def ask(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str],
        body: Body = None,
    ) -> Answer:
        """Return the answer to a question; read its body before the next."""
        said = {"User-Agent": "tutti", **self._headers, **headers}
        with self._closing_on_error(f"cannot get a response from {self.at}"):
            if self._inner.sock is not None:
                self._inner.sock.settimeout(ANSWER_WITHIN)
            self._inner.request(method, self._prefix + path, body=body, headers=said)
            return Answer(self._inner.getresponse(), self.at)

    @contextmanager
    def _closing_on_error(self, problem: str) -> Iterator[None]:
        try:
            with client.as_unreachable(problem, ValueError):
                yield
        except EdgeError:
            self.close()
            raise


def _errors(at: Origin) -> AbstractContextManager[None]:
    return client.as_unreachable(f"cannot get a response from {at}", ValueError)
