"""Sends an alert notification by webhook or email, within `SEND_TIMEOUT`.

A webhook's host name is resolved once, and the connection goes to an address that
passed the address check. Redirects are not followed; they count as failures.
An HTTP proxy resolves the name again, so its own rules decide what it may reach.
"""

import base64
import copy
import http.client
import os
import smtplib
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from email.message import EmailMessage
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from edge import tls
from edge.errors import ConfigError, EdgeError, Unreachable
from edge.util.debug_log import debug
from edge.util.text_utils import to_single_line
from edge.web import client, proxies
from edge.web.proxies import Proxy
from hub.alerts.notifications import address_policy, receivers
from hub.alerts.notifications.receivers import Email, Webhook
from hub.alerts.notifications.webhook_formats import WebhookRequest

SEND_TIMEOUT = 20.0
"""Timeout in seconds for connecting to a webhook or mail server, and again for sending."""
CONNECT_TIMEOUT_MIN = 5.0
"""The least that each of a host's addresses gets of the connect timeout, in seconds."""
SUCCESS_STATUSES = range(200, 300)
PERMANENT_STATUSES = frozenset(range(400, 500)) - {
    HTTPStatus.PROXY_AUTHENTICATION_REQUIRED,
    HTTPStatus.REQUEST_TIMEOUT,
    HTTPStatus.TOO_MANY_REQUESTS,
}
SMTP_AUTHENTICATED = 235
SMTP_CONTINUE = 334
SMTP_PERMANENT_MIN = 500
ERROR_BODY_MAX_BYTES = 4096
ERROR_TEXT_MAX_CHARS = 200
CREDENTIAL_MIN_CHARS = 8
"""Shorter parts of a URL or header are not hidden in errors; they would match ordinary words."""


class RejectedError(EdgeError):
    """The notification must not be sent again: it was refused for good, or partly delivered."""


class ServerError(Unreachable):
    """The receiver returned HTTP 5xx: it is down, or fails on this notification."""


class WebhookResponse(NamedTuple):
    """The HTTP response of a webhook receiver."""

    host: str
    status: int
    error_text: str
    retry_after: str

    @property
    def summary(self) -> str:
        text = to_single_line(self.error_text, ERROR_TEXT_MAX_CHARS)
        reason = f": {text!r}" if self.error_text.strip() else ""
        return f"{self.host}: it returned HTTP {self.status}{reason}"


def post_webhook(webhook: Webhook, request: WebhookRequest, timeout: float = SEND_TIMEOUT) -> None:
    """Post to a webhook; raise `RejectedError` or `Unreachable` unless it returns a 2xx status."""
    response = send_request(webhook, request, timeout)
    if response.status not in SUCCESS_STATUSES:
        problem = f"cannot notify {response.summary}"
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise ServerError(problem)
        if response.status in PERMANENT_STATUSES:
            raise RejectedError(problem)
        raise Unreachable(problem)


def send_request(
    webhook: Webhook, request: WebhookRequest, timeout: float = SEND_TIMEOUT
) -> WebhookResponse:
    """POST to a webhook and return any HTTP response; raise `Unreachable` if there is none."""
    parts, port = receivers.split_url(webhook.url)
    host = parts.hostname or ""
    proxy = _choose_proxy(webhook)
    target = request.target
    headers = dict(request.headers)
    authority = f"[{host}]:{port}" if ":" in host else f"{host.encode('idna').decode()}:{port}"
    with (
        _errors(f"{host} through the proxy {proxy.host}" if proxy else host),
        _connect(host, port, webhook, proxy) as sock,
        client.connection_deadline(sock, timeout),
        closing(http.client.HTTPConnection(host, port)) as connection,
    ):
        connection.default_port = receivers.DEFAULT_PORTS[parts.scheme]  # left out of `Host`
        sock.settimeout(timeout)
        connection.sock = sock
        if parts.scheme == "https":
            if proxy:
                _open_tunnel(sock, authority, proxy)
            connection.sock = _tls_context(webhook.ca_file).wrap_socket(sock, server_hostname=host)
        elif proxy:
            target = f"http://{authority}{target}"
            headers.update(proxy.headers)
        connection.request("POST", target, request.body, headers)
        with connection.getresponse() as response:
            status = response.status
            text = "" if status in SUCCESS_STATUSES else _read_error_text(response, webhook)
    debug("alerts", "POST to %s: %s", host, status)  # the path is often the credential
    return WebhookResponse(host, status, text, response.getheader("Retry-After", ""))


def _choose_proxy(webhook: Webhook) -> Proxy | None:
    if webhook.private:
        return None
    parts, port = receivers.split_url(webhook.url)
    try:
        return proxies.choose_proxy(parts.scheme, parts.hostname or "", port, os.environ)
    except ConfigError as error:  # the notification stays queued until the variable is fixed
        raise Unreachable(str(error)) from error


def _open_tunnel(sock: socket.socket, authority: str, proxy: Proxy) -> None:
    """Ask a proxy for a tunnel. `set_tunnel` would do that outside the connection's deadline."""
    headers = "".join(f"{name}: {value}\r\n" for name, value in proxy.headers.items())
    sock.sendall(f"CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n{headers}\r\n".encode())
    with http.client.HTTPResponse(sock, method="CONNECT") as response:
        response.begin()
    if response.status not in SUCCESS_STATUSES:
        problem = f"the proxy {proxy.host} returned HTTP {response.status}"
        raise Unreachable(f"cannot notify {authority}: {problem}")


def _tls_context(ca_file: str) -> ssl.SSLContext:
    """Return a context that trusts the CAs in ``ca_file``, or else the system's."""
    if not ca_file:
        return tls.third_party_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate CA is enough
    try:
        context.load_verify_locations(ca_file)
    except (OSError, ValueError) as error:
        advice = "it must be a file of PEM certificates that the hub's account can read"
        raise Unreachable(f"cannot use ca_file {ca_file}: {advice}") from error
    return context


def _read_error_text(response: http.client.HTTPResponse, webhook: Webhook) -> str:
    """Return the start of an error response, without the credentials that it may repeat."""
    try:
        text = response.read(ERROR_BODY_MAX_BYTES).decode(errors="replace")
    except client.NETWORK_ERRORS:
        return ""
    for credential in receivers.possible_credentials(webhook):
        if len(credential) >= CREDENTIAL_MIN_CHARS:
            text = text.replace(credential, "***")
    return text


def send_email(receiver: Email, message: EmailMessage) -> None:
    """Send an email; raise `RejectedError` or `Unreachable` unless every recipient is accepted.

    Unless TLS is turned off, a server without it receives neither credentials nor the message.
    """
    parts, port = receivers.split_url(receiver.server)
    host = parts.hostname or ""
    context = _tls_context(receiver.ca_file)
    is_secure = parts.scheme == "smtps"
    with _errors(host):
        connect = partial(smtplib.SMTP_SSL, context=context) if is_secure else smtplib.SMTP
        server = connect(host, port, timeout=SEND_TIMEOUT)
        assert server.sock is not None  # noqa: S101 - it has just been opened
        with closing(server), client.connection_deadline(server.sock, SEND_TIMEOUT):
            if receiver.tls and not is_secure:
                _start_tls(server, host, context)
            server.ehlo_or_helo_if_needed()
            if receiver.user:
                _log_in(server, receiver.user, receiver.password)
            refused = _submit(server, receiver, message)
            with suppress(OSError):  # the email is sent, whatever the reply
                server.quit()
    if refused:
        replies = (f"{to}: {_format_reply(*reply)}" for to, reply in sorted(refused.items()))
        problem = f"{host} refused the email to {'; '.join(replies)}"
        can_retry = any(code < SMTP_PERMANENT_MIN for code, _ in refused.values())
        is_unsent = refused.keys() >= set(receiver.to)
        raise Unreachable(problem) if can_retry and is_unsent else RejectedError(problem)


def _start_tls(server: smtplib.SMTP, host: str, context: ssl.SSLContext) -> None:
    try:
        server.starttls(context=context)
    except smtplib.SMTPNotSupportedError as error:
        advice = "for a trusted relay that needs no login, set `tls = false`"
        raise Unreachable(f"cannot notify {host}: it does not offer STARTTLS; {advice}") from error


def _log_in(server: smtplib.SMTP, user: str, password: str) -> None:
    """Log in, using UTF-8 (RFC 4616) for credentials that `smtplib` cannot encode."""
    if (user + password).isascii():
        server.login(user, password)
        return
    if "PLAIN" in server.esmtp_features.get("auth", "").upper().split():
        method = "PLAIN"
        answers = [f"\0{user}\0{password}"]
    else:
        method = "LOGIN"
        answers = [user, password]
    code, reply = server.docmd("AUTH", method)
    while code == SMTP_CONTINUE and answers:
        code, reply = server.docmd(base64.b64encode(answers.pop(0).encode()).decode())
    if code != SMTP_AUTHENTICATED:
        raise smtplib.SMTPAuthenticationError(code, reply)


def _submit(
    server: smtplib.SMTP, receiver: Email, message: EmailMessage
) -> Mapping[str, tuple[int, bytes | str]]:
    """Submit an email; return the server's reply for each recipient who does not get it."""
    usable = [each for each in receiver.to if each.isascii() or server.has_extn("smtputf8")]
    refused: dict[str, tuple[int, bytes | str]] = {
        each: (553, "the server accepts only ASCII addresses")
        for each in receiver.to
        if each not in usable
    }
    if refused and usable:  # without SMTPUTF8, the header cannot contain a non-ASCII address
        message = copy.deepcopy(message)
        message.replace_header("To", ", ".join(usable))
    try:
        refused.update(server.send_message(message, receiver.sender, usable) if usable else {})
    except smtplib.SMTPRecipientsRefused as error:
        # After a 421 the server closes the connection, and nobody gets the email.
        refused.update(dict.fromkeys(usable, min(error.recipients.values())), **error.recipients)
    except smtplib.SMTPDataError as error:
        refused.update(dict.fromkeys(usable, (error.smtp_code, error.smtp_error)))
    return refused


def _format_reply(code: int, reply: bytes | str) -> str:
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else reply
    return f"{code} {to_single_line(text, ERROR_TEXT_MAX_CHARS)!r}"


def _allowed_addresses(host: str, port: int, webhook: Webhook) -> list[str]:
    """Return the addresses of a host that the webhook may reach; raise if there are none."""
    records = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    addresses = dict.fromkeys(str(each[4][0]) for each in records)
    check = partial(address_policy.rejection_reason, allow_private=webhook.private)
    problems = {each: check(each, is_literal=each == host) for each in addresses}
    allowed = [each for each, problem in problems.items() if not problem]
    if not allowed:
        raise Unreachable(f"cannot notify {host}: {next(iter(problems.values()))}")
    return allowed


def _connect(host: str, port: int, webhook: Webhook, proxy: Proxy | None) -> socket.socket:
    """Connect to the proxy, or else to the first allowed address of the host that answers."""
    if proxy:
        with suppress(socket.gaierror):  # often only the proxy can resolve public names
            _allowed_addresses(host, port, webhook)
        return socket.create_connection((proxy.host, proxy.port), SEND_TIMEOUT)
    allowed = _allowed_addresses(host, port, webhook)
    timeout = max(SEND_TIMEOUT / len(allowed), CONNECT_TIMEOUT_MIN)
    for address in allowed[:-1]:
        with suppress(OSError):
            return socket.create_connection((address, port), timeout)
    return socket.create_connection((allowed[-1], port), timeout)


@contextmanager
def _errors(host: str) -> Iterator[None]:
    """Convert delivery errors into `Unreachable`, truncating and quoting the server's text."""
    try:
        yield
    except smtplib.SMTPResponseException as error:
        reply = _format_reply(error.smtp_code, error.smtp_error)
        raise Unreachable(f"cannot notify {host}: it replied {reply}") from error
    except client.NETWORK_ERRORS as error:  # other SMTP errors are `OSError`s too
        reason = client.describe_error(error)
        raise Unreachable(f"cannot notify {host}: {reason[:ERROR_TEXT_MAX_CHARS]!r}") from error
