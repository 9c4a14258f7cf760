"""One HTTP connection to one server, perhaps through a proxy: our errors only.

A question has to be answered in time, head and body; `Answer.take_time` lets a large
body take as long as it takes, as long as something comes.
"""

import http.client
import ssl
from collections.abc import Iterable, Mapping
from typing import NamedTuple, Self
from urllib.parse import urljoin, urlsplit

from edge.errors import TrustError, Unreachable, WireError
from edge.web.patience import TimedAnswer, whole
from edge.web.proxies import Proxy

CONNECT_WITHIN = 10.0  # seconds, for each address of a name
ANSWER_WITHIN = 30.0  # seconds; what arrives buys more, see `edge.web.patience`
SILENCE_MAX = 60.0  # seconds without a byte, after which a line counts as broken
PLACE_SHOWN = 200  # characters
BODY_MAX = 4 * 1024 * 1024  # bytes; distribution-spec, "pushing manifests"
PORTS = {"https": 443, "http": 80}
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
        usual = self.port == PORTS[self.scheme]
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
        port = parts.port or PORTS.get(parts.scheme, 0)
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
        if isinstance(self._inner, TimedAnswer) and self._inner.timed is not None:
            self._inner.timed.only_silence(SILENCE_MAX)

    def read(self, size: int) -> bytes:
        """Return up to ``size`` bytes, b"" at the end; raise `Unreachable`."""
        try:
            return self._inner.read(size)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise _broken(self._at, error) from error

    def some(self, size: int) -> bytes:
        """Return what is there, at least a byte before the end; raise `Unreachable`."""
        try:
            return self._inner.read1(size)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise _broken(self._at, error) from error

    def whole(self) -> bytes:
        """Return the body; raise `Unreachable`, `WireError` if it is no short one."""
        try:
            found = whole(self._inner, BODY_MAX)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise _broken(self._at, error) from error
        if len(found) > BODY_MAX:
            raise WireError(
                f"cannot read an answer of {self._at}: over {BODY_MAX} bytes"
            )
        return found


class HttpConnection:
    """A connection that is open until it is closed; one question after the other."""

    def __init__(
        self, at: Origin, context: ssl.SSLContext | None, proxy: Proxy | None
    ) -> None:
        """Connect; raise `TrustError` for a wrong certificate, else `Unreachable`."""
        self.at = at
        self._headers: Mapping[str, str] = {}
        self._prefix = ""
        host, port = (proxy.host, proxy.port) if proxy else (at.host, at.port)
        if context is None:
            self._inner = http.client.HTTPConnection(host, port, CONNECT_WITHIN)
            if proxy:  # it is asked for the whole address
                self._headers, self._prefix = proxy.headers, str(at)
        else:
            self._inner = http.client.HTTPSConnection(
                host, port, timeout=CONNECT_WITHIN, context=context
            )
            if proxy:
                self._inner.set_tunnel(at.host, at.port, dict(proxy.headers))
        self._inner.response_class = TimedAnswer
        try:
            self._inner.connect()
        except ssl.SSLCertVerificationError as error:
            self.close()
            problem = f"cannot trust {at}: {error.verify_message}"
            raise TrustError("certificate-chain", problem) from error
        except ssl.SSLError as error:
            self.close()
            problem = f"cannot talk to {at}: no TLS there ({error.reason or error})"
            raise NoTls(problem) from error
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.close()
            via = f" through the proxy {proxy.host}:{proxy.port}" if proxy else ""
            raise Unreachable(f"cannot reach {at}{via}: {_said(error)}") from error

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close it."""
        self.close()

    @property
    def peer(self) -> tuple[str, int]:
        """Return the address and port it is connected to; raise `Unreachable`."""
        try:
            address, port, *_ = self._inner.sock.getpeername()
        except OSError as error:
            raise _broken(self.at, error) from error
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
        try:
            if self._inner.sock is not None:
                self._inner.sock.settimeout(ANSWER_WITHIN)
            self._inner.request(method, self._prefix + path, body=body, headers=said)
            return Answer(self._inner.getresponse(), self.at)
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.close()
            raise _broken(self.at, error) from error


def _broken(at: Origin, error: Exception) -> Unreachable:
    return Unreachable(f"cannot get an answer from {at}: {_said(error)}")


def _said(error: Exception) -> str:
    """Return what went wrong as a person would say it."""
    if isinstance(error, TimeoutError):
        return "no whole answer in time"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) or type(error).__name__
