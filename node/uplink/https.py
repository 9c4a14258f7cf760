"""The few HTTPS calls a device makes: fetch trust, hand in documents.

Used at enrolment and to renew a certificate, in a process of its own: what http.client
costs in memory is gone again when the daemon runs. Answers are size-capped; nothing in
them is believed unless it is signed or, for a certificate, useless to anyone else.
"""

import http.client
import socket
import ssl
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec

from edge import envelope
from edge.errors import RequestError
from edge.web import addresses, client

TIMEOUT = 10.0
"""Seconds of silence; a small board needs about one for the TLS handshake."""
CALL_MAX = 60.0
"""Seconds for one call, however busy the other side is: enrolment makes two, and a
supervisor waits three minutes for a sign of life."""
ANSWER_MAX = 2 * envelope.BUNDLE_MAX
PORT = 8443


class _Result(msgspec.Struct, frozen=True, kw_only=True):
    result: str
    reason: str = ""
    problem: str = ""
    certificate: str = ""


class _Answer(msgspec.Struct, frozen=True, kw_only=True):
    results: tuple[_Result, ...] = ()
    error: dict[str, Any] = {}


class HubApi:
    """One hub at one address; every call opens its own connection."""

    def __init__(
        self,
        url: str,
        context: ssl.SSLContext,
        judge: client.CertificateCheck | None = None,
        name: str = "",
    ) -> None:
        """``judge`` sees the server's certificate first and may raise `TrustError`.

        ``name`` is whose certificate that has to be, if not that of the address: a
        neighbour may pass us on.
        """
        parts = urlsplit(url)
        self.url = url
        self._host = parts.hostname or ""
        self._port = parts.port or PORT
        self._name = name or self._host
        self._context = context
        self._judge = judge

    def trust(self, since: int) -> tuple[bytes, ...]:
        """Return trust documents newer than version ``since``, oldest first."""
        status, body = self._call("GET", f"/v1/trust?since={since}", None)
        if status != http.client.OK:
            raise _refused(status, body, f"cannot fetch trust from {self.url}")
        return envelope.unbundle(body)

    def revocation(self) -> tuple[bytes, ...]:
        """Return the newest revocation, if there is one."""
        status, body = self._call("GET", "/v1/revocation", None)
        return envelope.unbundle(body) if status == http.client.OK else ()

    def submit(self, *documents: bytes, certificate: str = "") -> str:
        """Hand in documents; return the certificate the last one is answered with.

        ``certificate`` (DER, base64url) tells a hub that forgot us that we are members.
        Raises `RequestError` with the hub's named reason when one was refused.
        """
        headers = {"Tutti-Certificate": certificate} if certificate else {}
        body = envelope.bundle(documents)
        status, answer = self._call("POST", "/v1/documents", body, headers)
        results = _decode(answer).results
        if not results or results[-1].result not in {"accepted", "known"}:
            raise _refused(status, answer, f"cannot hand in a document at {self.url}")
        return results[-1].certificate

    def _call(
        self,
        method: str,
        path: str,
        body: bytes | None,
        headers: Mapping[str, str] | None = None,
    ) -> tuple[int, bytes]:
        def ask(address: str) -> tuple[int, bytes]:
            raw = socket.create_connection((address, self._port), TIMEOUT)
            with raw, client.deadline(raw, CALL_MAX):
                return self._exchange(raw, method, path, body, headers or {})

        problem = f"cannot reach the hub at {self.url}"
        with client.as_unreachable(problem), client.as_trust_error(self.url):
            *others, last = addresses.of(self._host, self._port)
            for each in others:  # a frozen hub takes connections, and says nothing
                try:
                    return ask(each)
                except ssl.SSLCertVerificationError:
                    raise
                except client.NETWORK_ERRORS:
                    continue
            return ask(last)

    def _exchange(
        self,
        raw: socket.socket,
        method: str,
        path: str,
        body: bytes | None,
        more: Mapping[str, str],
    ) -> tuple[int, bytes]:
        with self._context.wrap_socket(raw, server_hostname=self._name) as secure:
            if self._judge is not None:
                self._judge(secure.getpeercert() or {})
            connection = http.client.HTTPConnection(self._host, self._port)
            connection.sock = secure
            kind = {"Content-Type": "application/json"} if body else {}
            connection.request(method, path, body=body, headers={**kind, **more})
            response = connection.getresponse()
            return response.status, client.read_body(response, ANSWER_MAX, self.url)


def _decode(body: bytes) -> _Answer:
    try:
        return msgspec.json.decode(body, type=_Answer)
    except (msgspec.MsgspecError, RecursionError):
        return _Answer()


def _refused(status: int, body: bytes, sentence: str) -> RequestError:
    answer = _decode(body)
    last = answer.results[-1] if answer.results else None
    reason = last.reason if last else str(answer.error.get("reason", ""))
    problem = last.problem if last else str(answer.error.get("problem", ""))
    said = problem or f"the hub answered {status}"
    return RequestError(status, reason or "refused", f"{sentence}: {said}")
