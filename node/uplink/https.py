"""A device's HTTPS client for the hub: fetches the fleet's key list and submits documents.

Enrolment and certificate renewal use it in a separate process, so the daemon does not keep
`http.client` in memory unless it needs the hub's time. Responses are limited in size. Their content
is trusted only if it is signed, or is a certificate that no one else could use.
"""

import socket
import ssl
from collections.abc import Mapping
from contextlib import closing
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

import msgspec

from edge import envelope
from edge.errors import RequestError, Unreachable, WireError
from edge.util import decoding
from edge.util.debug_log import debug
from edge.web import addresses, client
from edge.web.client import HttpConnection
from edge.web.proxy_setting import ProxySetting
lazy from edge.encryption.protocol import UnlockReply, UnlockRequest
lazy from edge.web import tunnel

IDLE_TIMEOUT = 10.0
"""Seconds without data until a request fails; a small board's TLS handshake takes about 1 s."""
REQUEST_TIMEOUT = 60.0
"""The total seconds allowed for one HTTPS request to the hub.

The two requests of an enrolment must fit into the systemd watchdog's three minutes.
"""
MAX_RESPONSE_BYTES = 2 * envelope.BUNDLE_MAX
DEFAULT_PORT = 8443


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    result: str
    reason: str = ""
    problem: str = ""
    certificate: str = ""
    envelope: str = ""


class _Response(msgspec.Struct, frozen=True, kw_only=True):
    results: tuple[_Result, ...] = ()
    error: dict[str, Any] = {}


class _Reply(msgspec.Struct, frozen=True):
    status: int
    body: bytes
    date: str


class HubApi:
    """The API of the hub at one address; every request opens a new connection."""

    def __init__(
        self,
        url: str,
        context: ssl.SSLContext,
        check_certificate: client.CertificateCheck | None = None,
        name: str = "",
        proxy: ProxySetting | None = None,
    ) -> None:
        """Set up the client; ``check_certificate`` runs before any data is sent.

        That callback may raise `TrustError`.

        ``name`` is the host name expected in the certificate if it differs from the
        URL's, as when a neighbour proxies the connection.
        """
        parts = urlsplit(url)
        self.url = url
        self._host = parts.hostname or ""
        self._port = parts.port or DEFAULT_PORT
        self._name = name or self._host
        self._context = context
        self._check_certificate = check_certificate
        self.proxy = proxy if proxy and proxy.is_used_for(self._host, self._port) else None

    def fetch_trusted_key_lists(self, since: int) -> tuple[bytes, ...]:
        """Return the versions of the fleet's signed key list after ``since``, oldest first."""
        reply = self._request("GET", f"/v1/trust?since={since}", None)
        if reply.status != HTTPStatus.OK:
            raise _request_error(reply, f"cannot fetch the fleet's keys from {self.url}")
        return envelope.unbundle(reply.body)

    def fetch_time(self) -> float:
        """Return the hub's Unix time, from the ``Date`` header of a response."""
        try:
            return parsedate_to_datetime(self._request("GET", "/v1/hub", None).date).timestamp()
        except (ValueError, OverflowError) as error:
            raise WireError(f"cannot read the time of the hub at {self.url}") from error

    def fetch_revocation_list(self) -> tuple[bytes, ...]:
        """Return the fleet's newest signed revocation list, if there is one."""
        reply = self._request("GET", "/v1/revocation", None)
        return envelope.unbundle(reply.body) if reply.status == HTTPStatus.OK else ()

    def fetch_token_copy(self, token: bytes) -> bytes:
        """Submit a signed join token; return the hub's copy of it, or b"" if it had none.

        The hub's copy may have a countersignature that the device's lacks.
        """
        reply = self._request("POST", "/v1/documents", envelope.bundle([token]))
        return next((each.envelope.encode() for each in _decode(reply.body).results), b"")

    def request_unlock(self, request: UnlockRequest) -> UnlockReply:
        """Send an encrypted device's unlock request; a refusal is part of the reply."""
        reply = self._request("POST", "/v1/unlock", msgspec.json.encode(request))
        if reply.status != HTTPStatus.OK:
            raise _request_error(reply, f"cannot use {self.url} for an encrypted device")
        problem = f"cannot read the reply of {self.url}"
        return decoding.decode(reply.body, UnlockReply, problem, raises=WireError)

    def submit(self, *documents: bytes, certificate: str = "") -> str:
        """Submit signed documents to the hub; return the TLS certificate issued for the last.

        ``certificate`` (DER, base64url) proves membership to a hub that has lost this
        device's record. Raises `RequestError` with the hub's reason code on rejection.
        """
        headers = {"Tutti-Certificate": certificate} if certificate else {}
        body = envelope.bundle(documents)
        reply = self._request("POST", "/v1/documents", body, headers)
        results = _decode(reply.body).results
        if not results or results[-1].result not in {"accepted", "known"}:
            raise _request_error(reply, f"cannot submit a document to {self.url}")
        return results[-1].certificate

    def _request(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str] | None = None
    ) -> _Reply:
        def attempt(address: str) -> _Reply:
            debug("http", "connecting to %s:%s", address, self._port)
            raw = socket.create_connection((address, self._port), IDLE_TIMEOUT)
            with raw, client.connection_deadline(raw, REQUEST_TIMEOUT):
                return self._exchange(raw, method, path, body, headers or {})

        network_errors = client.translate_network_errors(f"cannot reach the hub at {self.url}")
        with network_errors, client.translate_certificate_errors(self.url):
            if self.proxy is not None:
                return self._request_through(self.proxy, method, path, body, headers or {})
            *others, last = addresses.resolve(self._host, self._port)
            for address in others:  # a frozen hub accepts connections but never responds
                try:
                    return attempt(address)
                except ssl.SSLCertVerificationError:
                    raise
                except (*client.NETWORK_ERRORS, Unreachable):
                    continue
            return attempt(last)

    def _request_through(
        self,
        proxy: ProxySetting,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
    ) -> _Reply:
        with (
            tunnel.connect(proxy, self._host, self._port, IDLE_TIMEOUT) as raw,
            client.connection_deadline(raw, REQUEST_TIMEOUT),
            tunnel.detect_inspection(proxy, self._host),
        ):
            reply = self._exchange(raw, method, path, body, headers)
        # The first request of an enrolment verifies no certificate, so it may get an error page.
        if reply.body.lstrip().startswith(b"<"):
            raise tunnel.inspection_error(proxy, self._host)
        return reply

    def _exchange(
        self,
        raw: socket.socket,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str],
    ) -> _Reply:
        secure = self._context.wrap_socket(raw, server_hostname=self._name)
        with closing(HttpConnection(secure, self._host, self._port, self.url)) as connection:
            connection.check_certificate(self._check_certificate)
            headers = {"Content-Type": "application/json", **headers} if body else headers
            response = connection.request(method, path, headers, body, IDLE_TIMEOUT)
            response.use_idle_timeout(IDLE_TIMEOUT)  # `REQUEST_TIMEOUT` limits the total
            content = response.read_body(MAX_RESPONSE_BYTES)
            return _Reply(response.status, content, response.header("Date"))


def _decode(body: bytes) -> _Response:
    return decoding.try_decode(body, _Response) or _Response()


def _request_error(reply: _Reply, summary: str) -> RequestError:
    response = _decode(reply.body)
    if response.results:
        reason = response.results[-1].reason
        problem = response.results[-1].problem
    else:
        reason = str(response.error.get("reason", ""))
        problem = str(response.error.get("problem", ""))
    detail = problem or f"the hub returned HTTP {reply.status}"
    return RequestError(reply.status, reason or "refused", f"{summary}: {detail}")
