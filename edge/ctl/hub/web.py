"""One HTTP connection, kept open: bytes out, capped bytes back, our errors only.

Over `http.client`, which writes head and body at once and turns Nagle's algorithm off;
either one alone would cost 40 ms for each request. What a kept connection lost is asked
once more, if asking twice changes nothing.
"""

import http.client
import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Self
from urllib.parse import urlsplit

import msgspec

from edge.errors import ConfigError, Unreachable
from edge.web import addresses, client, proxies

CONNECT_WITHIN = 5.0  # seconds
LEADER_WITHIN = 20.0
"""Seconds for one of several hubs to answer: callers wait while none of them leads."""
ANSWER_WITHIN = 30.0  # seconds; a long poll adds what it asks for, size adds more
BODY_MAX = 128 * 1024 * 1024  # bytes; 10,000 replicas have about 4 million
RESTS_FOR = 30.0
"""Seconds after which a connection is not used again. The hub closes one that rests for
75 s, while a person is asked perhaps, and what is posted is sent once only."""
FRESH_FOR = 5.0
"""Seconds after which nothing that was asked ahead is used: a person may have typed a
passphrase meanwhile. The hub closes a connection that never asked anything after 10 s,
and its answers get old."""
AHEAD_MAX = 16  # questions
READ_MAX = 64 * 1024  # bytes of an answer without an end, at once


class Address(msgspec.Struct, frozen=True, kw_only=True):
    """Where to connect; ``port`` is explicit."""

    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        """Return ``https://host:port``."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.scheme}://{host}:{self.port}"


class Reply(msgspec.Struct, frozen=True, kw_only=True):
    """What a server answered, all of it."""

    status: int
    body: bytes
    headers: Mapping[str, str] = msgspec.field(default_factory=dict)
    """By lower-case name."""


def address(url: str, *, port: int = 0) -> Address:
    """Return the parts of ``https://host:port``; ``port`` when none is written."""
    try:
        parts = urlsplit(url)
        number = parts.port or port or client.DEFAULT_PORTS.get(parts.scheme, 0)
    except ValueError as error:
        raise ConfigError(f"cannot use the address {url!r}: {error}") from error
    is_bare = parts.path in {"", "/"} and not parts.query and not parts.fragment
    if parts.scheme not in client.DEFAULT_PORTS or not parts.hostname or not is_bare:
        problem = f"cannot use the address {url!r}: write https://host:port"
        raise ConfigError(problem)
    return Address(scheme=parts.scheme, host=parts.hostname, port=number)


class Connection:
    """A connection to one server, opened when first used and again when it broke."""

    def __init__(
        self,
        at: Address,
        context: ssl.SSLContext | None,
        judge: client.CertificateCheck | None = None,
    ) -> None:
        """``judge`` sees the server's certificate before a byte of ours is sent."""
        self.at = at
        self.has_others = False
        """Whether its name has several addresses, as far as is known."""
        self._context = context
        self._judge = judge
        self._inner: http.client.HTTPConnection | None = None
        self._used_at = 0.0
        self._ahead: Ahead | None = None
        self._early: dict[str, Reply] = {}

    def __enter__(self) -> Self:
        """Return itself; nothing is opened yet."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close what is open."""
        self.close()

    def close(self) -> None:
        """Close the connection; the next request opens it again."""
        self._ahead = None  # nobody waits for it: it ends with the program
        if self._inner is not None:
            self._inner.close()
            self._inner = None

    @property
    def certificate(self) -> Mapping[str, object]:
        """Return the server's certificate, empty before a connection is open."""
        sock = self._inner.sock if self._inner is not None else None
        return (sock.getpeercert() or {}) if isinstance(sock, ssl.SSLSocket) else {}

    def ask_ahead(self, paths: Iterable[str], headers: Mapping[str, str]) -> None:
        """Connect in the background, and ask there what `get` will be asked soon.

        What goes wrong is raised where somebody first needs the connection.
        """
        twin = Connection(self.at, self._context, self._judge)
        self._ahead = Ahead(twin, paths, headers)

    def go_on_from(self, ahead: "Ahead") -> None:
        """Use the connection that somebody else opened ahead, and its answers."""
        self._ahead = ahead

    def open(self) -> None:
        """Connect and judge the server's certificate, if that was not done yet."""
        if self._inner is None or self._inner.sock is None:  # the server closed it
            problem = f"cannot reach {self.at}"
            with client.as_unreachable(problem), client.as_trust_error(self.at):
                self._inner = self._opened()
            self._inner.response_class = client.TimedResponse
            self._used_at = time.monotonic()

    def get(
        self,
        path: str,
        headers: Mapping[str, str] | None = None,
        *,
        wait: float = 0.0,
    ) -> Reply:
        """Return the answer to a GET; ``wait`` seconds are added to the deadline."""
        self._take_over()
        if (early := self._early.pop(path, None)) is not None:
            return early
        was_open = self._inner is not None
        self.open()
        try:
            return self._ask("GET", path, None, headers or {}, wait)
        except Unreachable:
            if not was_open and not self.has_others:
                raise
        return self._ask("GET", path, None, headers or {}, wait)

    def post(
        self, path: str, body: bytes, headers: Mapping[str, str] | None = None
    ) -> Reply:
        """Return the answer to a POST of JSON, which is sent once only."""
        return self.send("POST", path, body, headers or {})

    def send(
        self,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
        wait: float = 0.0,
    ) -> Reply:
        """Return the answer to what may change something, which is sent once only."""
        kind = {"Content-Type": "application/json"} if body is not None else {}
        return self._ask(method, path, body, {**kind, **headers}, wait)

    def stream(
        self, path: str, headers: Mapping[str, str], *, silence: float
    ) -> tuple[Reply, Iterator[bytes]]:
        """Return the head of an answer without an end, and its bytes as they come.

        They end when the server ends them, or with `Unreachable` after ``silence``
        seconds without any. What is no success has an end, and is all in the reply.
        """
        answer = self._answer("GET", path, None, headers, 0.0)
        if answer.status != http.HTTPStatus.OK:
            return self._reply(answer), iter(())
        client.use_idle_timeout(answer, silence)
        return Reply(status=answer.status, body=b""), self._told(answer)

    def _take_over(self) -> None:
        """Go on with the connection that was opened ahead, and with its answers."""
        if (ahead := self._ahead) is None:
            return
        ahead.join()
        self._ahead = None
        if ahead.trouble is not None:
            raise ahead.trouble
        twin = ahead.connection
        self.has_others = twin.has_others
        if time.monotonic() - twin._used_at > FRESH_FOR:  # noqa: SLF001 - ours
            twin.close()
            return
        self._inner, self._used_at = twin._inner, twin._used_at  # noqa: SLF001
        self._early = ahead.replies

    def _told(self, answer: http.client.HTTPResponse) -> Iterator[bytes]:
        try:
            with client.as_unreachable(f"lost the connection to {self.at}"):
                while part := answer.read1(READ_MAX):
                    yield part
        finally:
            self.close()

    def _ask(
        self,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
        wait: float,
    ) -> Reply:
        answer = self._answer(method, path, body, headers, wait)
        with self._errors():
            reply = self._reply(answer)
        self._used_at = time.monotonic()
        return reply

    def _answer(
        self,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
        wait: float,
    ) -> http.client.HTTPResponse:
        """Return an answer of which the head has come."""
        self._take_over()
        if time.monotonic() - self._used_at > RESTS_FOR:
            self.close()
        self.open()
        assert self._inner is not None  # noqa: S101 - `open` returned
        with self._errors():
            if self._inner.sock is not None:
                self._inner.sock.settimeout(ANSWER_WITHIN + wait)
            self._inner.request(method, path, body=body, headers=dict(headers))
            return self._inner.getresponse()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            with client.as_unreachable(f"cannot get a response from {self.at}"):
                yield
        except Unreachable:
            self.close()
            raise

    def _opened(self) -> http.client.HTTPConnection:
        host, port, context = self.at.host, self.at.port, self._context
        proxy = context and proxies.choose(self.at.scheme, host, port, os.environ)
        inner = client.new_connection(host, port, context, proxy, CONNECT_WITHIN)
        found = addresses.of(host, port) if context and not proxy else ()
        self.has_others = len(found) > 1
        try:
            if context and self.has_others:
                inner.sock = addresses.first(found, partial(self._secured, context))
            else:
                inner.connect()
            _notice_a_death(inner.sock)
            if self._judge is not None and isinstance(inner.sock, ssl.SSLSocket):
                self._judge(inner.sock.getpeercert() or {})
        except BaseException:
            inner.close()
            raise
        return inner

    def _secured(self, context: ssl.SSLContext, address: str) -> socket.socket:
        with socket.create_connection((address, self.at.port), CONNECT_WITHIN) as plain:
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            plain.settimeout(LEADER_WITHIN)
            return context.wrap_socket(plain, server_hostname=self.at.host)

    def _reply(self, answer: http.client.HTTPResponse) -> Reply:
        body = client.read_body(answer, BODY_MAX, self.at)
        headers = {name.lower(): value for name, value in answer.getheaders()}
        return Reply(status=answer.status, body=body, headers=headers)


class Ahead(threading.Thread):
    """Opens a connection and asks some questions while the program still loads."""

    def __init__(
        self,
        connection: Connection,
        paths: Iterable[str],
        headers: Mapping[str, str],
        then: Callable[[Reply], str] = lambda _: "",
    ) -> None:
        """Begin at once; nobody else uses the connection until it is done.

        ``then`` names what to ask because of an answer, "" for nothing.
        """
        super().__init__(name="ahead", daemon=True)
        self.connection = connection
        self.replies: dict[str, Reply] = {}
        """By path; a refusal is left out: who asks again may ask in another way."""
        self.trouble: Exception | None = None
        self._paths = list(paths)
        self._then = then
        self._headers = headers
        self.start()

    def run(self) -> None:
        """Ask, and keep the answers, or why there are none."""
        try:
            self.connection.open()
            for path in self._paths:
                reply = self.connection.get(path, self._headers)
                if reply.status == http.HTTPStatus.OK:
                    self.replies[path] = reply
                    if len(self._paths) < AHEAD_MAX and (more := self._then(reply)):
                        self._paths.append(more)
        except Exception as error:  # noqa: BLE001 - raised where somebody waits for it
            self.trouble = error


def _notice_a_death(sock: socket.socket) -> None:
    """Have the kernel ask a silent hub whether it is there, see tcp(7).

    One that lost its power closes nothing: a question that may wait for half a minute
    would wait in vain for longer than that. So it fails after about nine seconds.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 3)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)
