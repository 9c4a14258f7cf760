"""A client for one container registry: manifests and resumable blob downloads.

::

    with RegistryClient("registry.example:5000", access) as registry:
        manifest = registry.manifest("shop/till", "sha256:…")   # or a tag
        with registry.blob("shop/till", "sha256:…", offset=4096) as blob:
            while chunk := blob.read(65536):
                …

Several threads may share a client. It does not verify digests; the caller does.
Every failure is one of:

* `RequestError` if the registry rejects the request, with ``status``, and a ``reason``
  of ``not-found``, ``login-needed`` (no credentials), ``login-refused`` (wrong
  credentials), ``wants-tls`` or ``refused``;
* `TemporaryError`, to retry after ``retry_after`` seconds: a rate limit, a server
  error, or `Unreachable` for a broken connection (`ServerLacksTlsError` for a server without TLS);
* `TrustError` for its certificate, `WireError` for an invalid response, and
  `ConfigError` for an unusable proxy or CA certificate.

Source: OCI distribution-spec v1.1; token authentication of distribution.
"""

import base64
import os
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Self
from urllib.parse import quote, urlencode

import msgspec

from edge import tls
from edge.errors import ConfigError, Unreachable, WireError
from edge.registry import challenges, error_responses
from edge.registry.access import ANONYMOUS_ACCESS, RegistryAccess, api_host
from edge.registry.challenges import BASIC, AuthChallenge
from edge.registry.connection import Origin, connect, parse_origin, resolve_url
from edge.util import decoding
from edge.web import proxies
from edge.web.client import HttpConnection, HttpResponse, RequestBody
from edge.web.proxy_setting import ProxySetting

RESPONSE_TIMEOUT = 30.0  # seconds; extended as data arrives, see `edge.web.client`
IDLE_TIMEOUT = 60.0  # seconds without data after which a download fails
BODY_MAX = 4 * 1024 * 1024  # bytes; distribution-spec, "pushing manifests"
READ_STATUSES = (
    HTTPStatus.OK,
    HTTPStatus.PARTIAL_CONTENT,
    HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE,
)
WRITE_STATUSES = (HTTPStatus.CREATED, HTTPStatus.ACCEPTED)
WRITE_METHODS = ("POST", "PUT")
REDIRECT_STATUSES = frozenset({301, 302, 303, 307, 308})
ATTEMPTS_MAX = 6  # requests per operation: a login and a few redirects
INDEX_MEDIA_TYPES = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
)
MANIFEST_TYPES = (
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
ACCEPT_HEADER = ", ".join((*INDEX_MEDIA_TYPES, *MANIFEST_TYPES))
BLOB_SKIP_CHUNK_BYTES = 65536  # per read when skipping ahead, if a registry ignores Range


class RawManifest(msgspec.Struct, frozen=True, kw_only=True):
    """An image manifest or index, exactly as received."""

    body: bytes
    media_type: str


class _Token(msgspec.Struct, frozen=True):
    token: str = ""
    access_token: str = ""


class BlobReader:
    """Streams a blob from an offset."""

    def __init__(self, response: HttpResponse, at: int, size: int | None) -> None:
        """Wrap a response; ``at`` is the offset of its next byte, ``size`` the blob's size."""
        self._response = response
        self.at = at
        self.size = size

    def read(self, size: int) -> bytes:
        """Read up to ``size`` available bytes; return b"" at the end of the blob.

        Raises `Unreachable` if the connection breaks; request the blob again from `at`.
        """
        if self.size is not None:
            size = min(size, self.size - self.at)
        chunk = self._response.read_chunk(size) if size > 0 else b""
        if not chunk and self.size is not None and self.at < self.size:
            problem = f"connection lost after {self.at} of {self.size} bytes"
            raise Unreachable(f"cannot read a layer: {problem}")
        self.at += len(chunk)
        return chunk


class RegistryClient:
    """A client for one container registry, such as ``registry.example:5000``."""

    def __init__(
        self,
        name: str,
        access: RegistryAccess = ANONYMOUS_ACCESS,
        environment: Mapping[str, str] = os.environ,
        check_peer: Callable[[str, int], None] | None = None,
        device_proxy: ProxySetting | None = None,
    ) -> None:
        """Store the settings; connections open on first use.

        ``environment`` selects the proxy, and ``device_proxy`` applies if it names none.
        ``check_peer`` gets the address and port of each direct connection before any request is
        sent, and raises to deny it.
        """
        self._check_peer = check_peer
        self.name = name
        self._login_name = access.registry or name  # for `edgectl registry login`
        self._access = access
        self._environment = environment
        self._device_proxy = device_proxy
        self._at = parse_origin(api_host(name), is_plain=access.is_plain)
        self._context: ssl.SSLContext | None = None
        self._idle: dict[Origin, HttpConnection] = {}
        self._logins: dict[str, str] = {}  # repository → Authorization

    def __enter__(self) -> Self:
        """Return the client."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close all connections."""
        self.close()

    def close(self) -> None:
        """Close all connections; the next request opens a new one."""
        while self._idle:
            self._idle.popitem()[1].close()

    def check_login(self) -> None:
        """Raise unless the registry accepts the credentials, or needs none."""
        with self._request("GET", "/v2/", "", {}) as response:
            response.read_body(BODY_MAX)

    def digest(self, repository: str, tag: str) -> str:
        """Resolve a tag to its digest; return "" if the registry does not send it.

        Registries do not count this request as a pull.
        """
        path = _api_path(repository, "manifests", tag)
        with self._request("HEAD", path, repository, {"Accept": ACCEPT_HEADER}) as response:
            response.read_body(BODY_MAX)
            return response.header("Docker-Content-Digest")

    def manifest(self, repository: str, reference: str) -> RawManifest:
        """Fetch the manifest or index for a tag or digest."""
        path = _api_path(repository, "manifests", reference)
        with self._request("GET", path, repository, {"Accept": ACCEPT_HEADER}) as response:
            media_type = response.header("Content-Type").partition(";")[0].strip()
            return RawManifest(body=response.read_body(BODY_MAX), media_type=media_type)

    def fetch_small_blob(self, repository: str, digest: str) -> bytes:
        """Fetch a small blob, such as an image's configuration, into memory."""
        path = _api_path(repository, "blobs", digest)
        with self._request("GET", path, repository, {}) as response:
            return response.read_body(BODY_MAX)

    @contextmanager
    def open_blob(self, repository: str, digest: str, offset: int = 0) -> Iterator[BlobReader]:
        """Open a blob for reading, starting at a byte offset."""
        path = _api_path(repository, "blobs", digest)
        headers = {"Range": f"bytes={offset}-"} if offset else {}
        with self._request("GET", path, repository, headers) as response:
            response.use_idle_timeout(IDLE_TIMEOUT)
            yield _blob_reader(response, offset)

    def put_blob(self, repository: str, digest: str, body: RequestBody, size: int) -> None:
        """Upload a blob of ``size`` bytes in one request."""
        path = f"/v2/{repository}/blobs/uploads/"
        with self._request("POST", path, repository, {}) as response:
            response.read_body(BODY_MAX)
            at, target = resolve_url(self._at, path, response.header("Location"))
        target += f"{'&' if '?' in target else '?'}digest={digest}"
        headers = {"Content-Type": "application/octet-stream", "Content-Length": str(size)}
        headers |= self._authorization(at, repository)
        with self._exchange(at, "PUT", target, headers, body) as response:
            if response.status != HTTPStatus.CREATED:
                raise self._error(response, path)
            response.read_body(BODY_MAX)

    def put_manifest(self, repository: str, reference: str, manifest: RawManifest) -> None:
        """Upload a manifest or index under a tag or digest."""
        path = _api_path(repository, "manifests", reference)
        headers = {"Content-Type": manifest.media_type}
        with self._request("PUT", path, repository, headers, manifest.body) as response:
            response.read_body(BODY_MAX)

    @contextmanager
    def _request(
        self,
        method: str,
        path: str,
        repository: str,
        headers: Mapping[str, str],
        body: RequestBody = None,
    ) -> Iterator[HttpResponse]:
        """Send a request, logging in and following redirects as needed."""
        at = self._at
        target = path
        is_new_login = False
        expected = WRITE_STATUSES if method in WRITE_METHODS else READ_STATUSES
        for _ in range(ATTEMPTS_MAX):
            sent_headers = {**headers, **self._authorization(at, repository)}
            with self._exchange(at, method, target, sent_headers, body) as response:
                needs_login = response.status == HTTPStatus.UNAUTHORIZED and at == self._at
                if needs_login and not is_new_login:
                    is_new_login = True
                    response.read_body(BODY_MAX)
                    self._log_in(response.headers("WWW-Authenticate"), repository)
                    continue
                if response.status in REDIRECT_STATUSES:
                    at, target = resolve_url(at, target, response.header("Location"))
                    continue
                if response.status not in expected:
                    raise self._error(response, path)
                yield response
                return
        raise WireError(f"cannot reach {self.name}: too many redirects")

    @contextmanager
    def _exchange(
        self, at: Origin, method: str, path: str, headers: Mapping[str, str], body: RequestBody
    ) -> Iterator[HttpResponse]:
        """Send one request; the connection is reused if the response is fully read."""
        headers = {"User-Agent": "tutti", **headers}
        connection = self._idle.pop(at, None)
        response = None
        if connection is not None:
            with suppress(Unreachable):  # closed while idle
                response = connection.request(method, path, headers, body, RESPONSE_TIMEOUT)
        if response is None or connection is None:
            connection = self._connect(at)
            response = connection.request(method, path, headers, body, RESPONSE_TIMEOUT)
        try:
            yield response
        finally:
            if response.is_reusable and at not in self._idle:
                self._idle[at] = connection
            else:
                connection.close()

    def _authorization(self, at: Origin, repository: str) -> dict[str, str]:
        """Return the login header. Another host, such as a blob store, never gets credentials."""
        if at == self._at and repository in self._logins:
            return {"Authorization": self._logins[repository]}
        return {}

    def _choose_proxy(self, at: Origin) -> proxies.Proxy | ProxySetting | None:
        setting = self._device_proxy
        if setting is None or proxies.proxy_variable(at.scheme, self._environment):
            return proxies.choose_proxy(at.scheme, at.host, at.port, self._environment)
        return setting if setting.is_used_for(at.host, at.port) else None

    def _connect(self, at: Origin) -> HttpConnection:
        proxy = self._choose_proxy(at)
        if at.scheme == "http":
            if not self._access.is_plain:
                raise WireError(f"cannot use {at} for {self.name}: the connection is not encrypted")
            connection = connect(at, None, proxy)
        else:
            self._context = self._context or _context(self._access.ca)
            connection = connect(at, self._context, proxy)
        if self._check_peer and not proxy:
            try:
                self._check_peer(*connection.peer_address)
            except BaseException:
                connection.close()
                raise
        return connection

    def _log_in(self, headers: tuple[str, ...], repository: str) -> None:
        """Answer a ``WWW-Authenticate`` challenge, and store the Authorization header to send."""
        has_login = self._access.has_login
        challenge = challenges.choose_challenge(
            challenges.parse_auth_challenges(headers), has_login=has_login
        )
        self._logins.pop(repository, None)
        if challenge is None:
            raise error_responses.login_error(self._login_name, has_login=has_login)
        if challenge.scheme == BASIC:
            self._logins[repository] = self._basic()
        else:
            self._logins[repository] = f"Bearer {self._token(challenge, repository)}"

    def _token(self, challenge: AuthChallenge, repository: str) -> str:
        """Fetch a bearer token from the challenge's realm, anonymously if need be."""
        parameters = challenge.parameters
        query = {name: parameters[name] for name in ("service", "scope") if parameters.get(name)}
        if repository:
            query.setdefault("scope", f"repository:{repository}:pull")
        at, path = resolve_url(self._at, "/", parameters["realm"])
        method = "GET"
        headers = dict[str, str]()
        body = None
        if self._access.identity_token:
            form = {"grant_type": "refresh_token", "client_id": "tutti", **query}
            form["refresh_token"] = self._access.identity_token
            method = "POST"
            body = urlencode(form).encode()
            headers["Content-Type"] = "application/x-www-form-urlencoded"
        else:
            path += f"{'&' if '?' in path else '?'}{urlencode(query)}"
            if self._access.username:
                headers["Authorization"] = self._basic()
        with self._exchange(at, method, path, headers, body) as response:
            if response.status != HTTPStatus.OK:
                raise self._error(response, "")
            content = response.read_body(BODY_MAX)
        token = decoding.decode(content, _Token, f"cannot read the registry login token from {at}")
        return token.token or token.access_token

    def _basic(self) -> str:
        login = f"{self._access.username}:{self._access.password}"
        return f"Basic {base64.b64encode(login.encode()).decode()}"

    def _error(self, response: HttpResponse, path: str) -> Exception:
        details = error_responses.RegistryErrorResponse(
            registry=self._login_name,
            path=path,
            status=response.status,
            body=response.read_body(BODY_MAX),
            retry_after=response.header("Retry-After"),
            has_login=self._access.has_login,
        )
        return error_responses.to_exception(details, time.time())


def _api_path(repository: str, collection: str, reference: str) -> str:
    return f"/v2/{repository}/{collection}/{quote(reference, safe=':')}"


def _blob_reader(response: HttpResponse, offset: int) -> BlobReader:
    """Return a reader at ``offset``, even if the registry sends the whole blob."""
    length = response.header("Content-Length")
    if response.status == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:  # nothing is left of it
        return BlobReader(response, offset, offset)
    if response.status == HTTPStatus.PARTIAL_CONTENT:
        byte_range, _, total = response.header("Content-Range").partition("/")
        if byte_range.split("-")[0].strip() != f"bytes {offset}":
            raise WireError("cannot download an image blob: the registry sent the wrong byte range")
        return BlobReader(response, offset, int(total) if total.isdecimal() else None)
    blob = BlobReader(response, 0, int(length) if length.isdecimal() else None)
    while blob.at < offset and blob.read(min(BLOB_SKIP_CHUNK_BYTES, offset - blob.at)):
        continue
    return blob


def _context(ca: str) -> ssl.SSLContext:
    context = tls.third_party_context()
    if ca:
        try:
            context.load_verify_locations(cadata=ca)
        except (ssl.SSLError, ValueError) as error:
            problem = f"cannot use the registry's CA certificate: {error}"
            raise ConfigError(f"{problem}; give the CA certificate as PEM") from error
    return context
