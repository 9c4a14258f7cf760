"""Ask one registry of images: manifests, and blobs from wherever reading stopped.

::

    with Client("registry.example:5000", access) as registry:
        found = registry.manifest("shop/till", "sha256:…")   # or a tag
        with registry.blob("shop/till", "sha256:…", offset=4096) as blob:
            while part := blob.read(65536):
                …

Several threads may share a client. Nothing is checked against its digest here: the
caller knows what it may believe. Every failure is one of

* `RequestError`, the registry said no: ``status``, and ``reason`` among ``not-found``,
  ``login-needed`` (we said no name), ``login-refused`` (it does not take ours),
  ``wants-tls`` and ``refused``;
* `TemporaryError`, try again after ``retry_after`` seconds: too many questions, a
  trouble of the registry, and as `Unreachable` a line that broke (`NoTls` of
  `edge.registry.connection` where somebody answers without TLS);
* `TrustError` for its certificate, `WireError` for an answer that means nothing,
  `ConfigError` for a proxy or authority that cannot be used.

Source: OCI distribution-spec v1.1; token authentication of distribution.
"""

import base64
import os
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Self
from urllib.parse import quote, urlencode

import msgspec

from edge.errors import ConfigError, Unreachable, WireError
from edge.registry import access as accesses
from edge.registry import challenges, refusals
from edge.registry.access import ANYBODY, Access
from edge.registry.challenges import BASIC, AuthChallenge
from edge.registry.connection import (
    Answer,
    Body,
    HttpConnection,
    Origin,
    follow,
    origin,
)
from edge.web import proxies

OK, PARTIAL, UNAUTHORISED, OUT_OF_RANGE = 200, 206, 401, 416
CREATED, ACCEPTED = 201, 202
READ, WRITTEN = (OK, PARTIAL, OUT_OF_RANGE), (CREATED, ACCEPTED)
WRITES = ("POST", "PUT")
REDIRECTS = frozenset({301, 302, 303, 307, 308})
ROUNDS_MAX = 6  # questions for one answer: a login, and a few redirects
INDEX_TYPES = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
)
MANIFEST_TYPES = (
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
ACCEPT = ", ".join((*INDEX_TYPES, *MANIFEST_TYPES))
SKIP = 65536  # bytes read at once of what a registry sends although nobody asked


class RawManifest(msgspec.Struct, frozen=True, kw_only=True):
    """A manifest or an index, as it came."""

    body: bytes
    media_type: str


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class Blob:
    """The bytes of a blob from an offset on, as they come."""

    def __init__(self, answer: Answer, at: int, size: int | None) -> None:
        """``at`` is the next byte's place, ``size`` that of the whole blob."""
        self._answer = answer
        self.at = at
        self.size = size

    def read(self, size: int) -> bytes:
        """Return what is there, up to ``size`` bytes; b"" at the end of the blob.

        Raises `Unreachable` when the line breaks: ask for the blob anew from `at`.
        """
        if self.size is not None:
            size = min(size, self.size - self.at)
        part = self._answer.some(size) if size > 0 else b""
        if not part and self.size is not None and self.at < self.size:
            problem = f"the line broke after {self.at} of {self.size} bytes"
            raise Unreachable(f"cannot read a layer: {problem}")
        self.at += len(part)
        return part


class Client:
    """One registry, by the name that images give it."""

    def __init__(
        self,
        name: str,
        access: Access = ANYBODY,
        environment: Mapping[str, str] = os.environ,
        check_peer: Callable[[str, int], None] | None = None,
    ) -> None:
        """Connect to nobody yet; ``environment`` says which proxy is used.

        ``check_peer`` gets the address and port of each direct connection before any
        request is sent, and raises to deny it.
        """
        self._check_peer = check_peer
        self.name = name
        self._place = access.registry or name  # what `edgectl registry login` renews
        self._access = access
        self._environment = environment
        self._at = origin(accesses.host(name), is_plain=access.is_plain)
        self._context: ssl.SSLContext | None = None
        self._idle: dict[Origin, HttpConnection] = {}
        self._logins: dict[str, str] = {}  # repository → Authorization

    def __enter__(self) -> Self:
        """Return itself."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close what is open."""
        self.close()

    def close(self) -> None:
        """Close what is open; the next question opens it again."""
        while self._idle:
            self._idle.popitem()[1].close()

    def check(self) -> None:
        """Raise unless the registry takes our login, or needs none."""
        with self._asked("GET", "/v2/", "", {}) as answer:
            answer.whole()

    def digest(self, repository: str, tag: str) -> str:
        """Return what a tag stands for now, "" where the registry does not say.

        Registries do not count this question as a pull.
        """
        path = f"/v2/{repository}/manifests/{quote(tag, safe=':')}"
        with self._asked("HEAD", path, repository, {"Accept": ACCEPT}) as answer:
            answer.whole()
            return answer.header("Docker-Content-Digest")

    def manifest(self, repository: str, reference: str) -> RawManifest:
        """Return what a tag or digest stands for."""
        path = f"/v2/{repository}/manifests/{quote(reference, safe=':')}"
        with self._asked("GET", path, repository, {"Accept": ACCEPT}) as answer:
            kind = answer.header("Content-Type").partition(";")[0].strip()
            return RawManifest(body=answer.whole(), media_type=kind)

    def small_blob(self, repository: str, digest: str) -> bytes:
        """Return a blob that is no layer, such as an image's configuration."""
        path = f"/v2/{repository}/blobs/{quote(digest, safe=':')}"
        with self._asked("GET", path, repository, {}) as answer:
            return answer.whole()

    @contextmanager
    def blob(self, repository: str, digest: str, offset: int = 0) -> Iterator[Blob]:
        """Open a blob from an offset on; one that is read to its end is empty."""
        path = f"/v2/{repository}/blobs/{quote(digest, safe=':')}"
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        with self._asked("GET", path, repository, headers) as answer:
            answer.take_time()
            yield _opened(answer, offset)

    def put_blob(self, repository: str, digest: str, body: Body, size: int) -> None:
        """Upload a blob of ``size`` bytes, in one piece."""
        path = f"/v2/{repository}/blobs/uploads/"
        with self._asked("POST", path, repository, {}) as answer:
            answer.whole()
            at, place = follow(self._at, path, answer.header("Location"))
        place += f"{'&' if '?' in place else '?'}digest={digest}"
        said = {"Content-Type": "application/octet-stream", "Content-Length": str(size)}
        if at == self._at and repository in self._logins:
            said["Authorization"] = self._logins[repository]
        with self._exchange(at, "PUT", place, said, body) as answer:
            if answer.status != CREATED:
                raise self._refused(answer, path)
            answer.whole()

    def put_manifest(self, repository: str, reference: str, made: RawManifest) -> None:
        """Have a tag or digest stand for a manifest, or for an index."""
        path = f"/v2/{repository}/manifests/{quote(reference, safe=':')}"
        said = {"Content-Type": made.media_type}
        with self._asked("PUT", path, repository, said, made.body) as answer:
            answer.whole()

    @contextmanager
    def _asked(
        self,
        method: str,
        path: str,
        repository: str,
        headers: Mapping[str, str],
        body: Body = None,
    ) -> Iterator[Answer]:
        """Ask, log in where that is wanted, and follow where the registry points."""
        at, place, said = self._at, path, dict(headers)
        is_new_login = False
        for _ in range(ROUNDS_MAX):
            login = self._logins.get(repository, "") if at == self._at else ""
            if login:
                said["Authorization"] = login
            else:  # another host gets no login of ours: blobs often live there
                said.pop("Authorization", None)
            with self._exchange(at, method, place, said, body) as answer:
                if (
                    answer.status == UNAUTHORISED
                    and at == self._at
                    and not is_new_login
                ):
                    is_new_login = True
                    answer.whole()
                    self._log_in(answer.headers("WWW-Authenticate"), repository)
                    continue
                if answer.status in REDIRECTS:
                    at, place = follow(at, place, answer.header("Location"))
                    continue
                if answer.status not in (WRITTEN if method in WRITES else READ):
                    raise self._refused(answer, path)
                yield answer
                return
        raise WireError(f"cannot ask {self.name}: it points from place to place")

    @contextmanager
    def _exchange(
        self,
        at: Origin,
        method: str,
        path: str,
        headers: Mapping[str, str],
        body: Body = None,
    ) -> Iterator[Answer]:
        """Ask one server; its connection is kept if the answer was read to its end."""
        connection, answer = self._idle.pop(at, None), None
        if connection is not None:
            try:
                answer = connection.ask(method, path, headers, body)
            except Unreachable:  # closed while it rested
                connection.close()
        if answer is None or connection is None:
            connection = self._connected(at)
            try:
                answer = connection.ask(method, path, headers, body)
            except BaseException:
                connection.close()
                raise
        try:
            yield answer
        finally:
            if answer.is_read and at not in self._idle:
                self._idle[at] = connection
            else:
                connection.close()

    def _connected(self, at: Origin) -> HttpConnection:
        proxy = proxies.choose(at.scheme, at.host, at.port, self._environment)
        if at.scheme == "http":
            if not self._access.is_plain:
                raise WireError(f"cannot ask {at} for {self.name}: it is not encrypted")
            connection = HttpConnection(at, None, proxy)
        else:
            self._context = self._context or _context(self._access.ca)
            connection = HttpConnection(at, self._context, proxy)
        if self._check_peer and not proxy:
            try:
                self._check_peer(*connection.peer)
            except BaseException:
                connection.close()
                raise
        return connection

    def _log_in(self, headers: tuple[str, ...], repository: str) -> None:
        """Keep what the registry wants to be told with each question."""
        has_login = self._access.has_login
        chosen = challenges.choose(challenges.parse(headers), has_login=has_login)
        self._logins.pop(repository, None)
        if chosen is None:
            raise refusals.login(self._place, has_login=has_login)
        if chosen.scheme == BASIC:
            self._logins[repository] = self._basic()
        else:
            self._logins[repository] = f"Bearer {self._token(chosen, repository)}"

    def _token(self, challenge: AuthChallenge, repository: str) -> str:
        """Return a token from where the registry says; strangers may get one too."""
        asked = {
            name: value
            for name in ("service", "scope")
            if (value := challenge.parameters.get(name, ""))
        }
        if repository:
            asked.setdefault("scope", f"repository:{repository}:pull")
        at, path = follow(self._at, "/", challenge.parameters["realm"])
        method, headers, body = "GET", dict[str, str](), None
        if self._access.identity_token:
            form = {"grant_type": "refresh_token", "client_id": "tutti", **asked}
            form["refresh_token"] = self._access.identity_token
            method, body = "POST", urlencode(form).encode()
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        else:
            path += f"{'&' if '?' in path else '?'}{urlencode(asked)}"
            if self._access.username:
                headers["Authorization"] = self._basic()
        with self._exchange(at, method, path, headers, body) as answer:
            if answer.status != OK:
                raise self._refused(answer, "")
            content = answer.whole()
        try:
            found = msgspec.json.decode(content, type=_Token)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise WireError(f"cannot read the token of {at}: {error}") from error
        return found.token or found.access_token

    def _basic(self) -> str:
        login = f"{self._access.username}:{self._access.password}"
        return f"Basic {base64.b64encode(login.encode()).decode()}"

    def _refused(self, answer: Answer, path: str) -> Exception:
        return refusals.error(
            refusals.Refusal(
                registry=self._place,
                path=path,
                status=answer.status,
                said=answer.whole(),
                retry_after=answer.header("Retry-After"),
                has_login=self._access.has_login,
            ),
            time.time(),
        )


def _opened(answer: Answer, offset: int) -> Blob:
    """Return a blob that begins at ``offset``, also where a registry sends it all."""
    length = answer.header("Content-Length")
    if answer.status == OUT_OF_RANGE:  # nothing is left of it
        return Blob(answer, offset, offset)
    if answer.status == PARTIAL:
        said, _, total = answer.header("Content-Range").partition("/")
        if said.split("-")[0].strip() != f"bytes {offset}":
            raise WireError("cannot read a blob: another part came than was asked for")
        return Blob(answer, offset, int(total) if total.isdecimal() else None)
    blob = Blob(answer, 0, int(length) if length.isdecimal() else None)
    while blob.at < offset and blob.read(min(SKIP, offset - blob.at)):
        continue
    return blob


def _context(ca: str) -> ssl.SSLContext:
    context = ssl.create_default_context()
    if ca:
        try:
            context.load_verify_locations(cadata=ca)
        except (ssl.SSLError, ValueError) as error:
            problem = f"cannot use the registry's own authority: {error}"
            raise ConfigError(f"{problem}; give its certificate as PEM") from error
    return context
