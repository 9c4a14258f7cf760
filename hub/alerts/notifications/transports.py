"""Sends an alert notification by webhook or email, within `SEND_TIMEOUT`.

A webhook's host name is resolved once, and the connection goes to an address that
passed the address check. Redirects are not followed; they count as failures.
"""

import http.client
import smtplib
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from email.message import EmailMessage
from functools import partial

from edge.debug_log import debug
from edge.errors import Unreachable
from edge.web import client
from hub.alerts.notifications import address_policy, receivers
from hub.alerts.notifications.receivers import Email, Webhook

SEND_TIMEOUT = 20.0
"""Timeout in seconds for connecting to a webhook or mail server, and again for sending."""
SUCCESS_STATUSES = range(200, 300)


def post_webhook(
    webhook: Webhook, content: bytes, headers: Mapping[str, str], timeout: float = SEND_TIMEOUT
) -> None:
    """Post to a webhook; raise `Unreachable` unless it returns a 2xx status."""
    parts, port = receivers.split_url(webhook.url)
    host = parts.hostname or ""
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    deadline = client.connection_deadline
    with _errors(host), _connect(host, port, webhook) as sock, deadline(sock, timeout):
        connection = http.client.HTTPConnection(host, port)
        connection.sock = _wrap_tls(sock, host) if parts.scheme == "https" else sock
        try:
            connection.request("POST", path, content, dict(headers))
            status = connection.getresponse().status
        finally:
            connection.close()
    debug("alerts", "POST to %s: %s", host, status)  # the path is often the credential
    if status not in SUCCESS_STATUSES:
        raise Unreachable(f"cannot notify {host}: it returned HTTP {status}")


def send_email(receiver: Email, message: EmailMessage) -> None:
    """Send an email; raise `Unreachable` unless every recipient is accepted.

    TLS is required: a server without it receives neither credentials nor the message.
    """
    parts, port = receivers.split_url(receiver.server)
    host, context = parts.hostname or "", ssl.create_default_context()
    is_secure = parts.scheme == "smtps"
    with _errors(host):
        connect = partial(smtplib.SMTP_SSL, context=context) if is_secure else smtplib.SMTP
        server = connect(host, port, timeout=SEND_TIMEOUT)
        assert server.sock is not None  # noqa: S101 - it has just been opened
        with server, client.connection_deadline(server.sock, SEND_TIMEOUT):
            if not is_secure:
                server.starttls(context=context)
            if receiver.user:
                server.login(receiver.user, receiver.password)
            refused = server.send_message(message)
    if refused:
        raise Unreachable(f"cannot notify {', '.join(sorted(refused))}: {host} refused the email")


def _wrap_tls(sock: socket.socket, host: str) -> ssl.SSLSocket:
    return ssl.create_default_context().wrap_socket(sock, server_hostname=host)


@contextmanager
def _connect(host: str, port: int, webhook: Webhook) -> Iterator[socket.socket]:
    """Connect to the first address of a host that the webhook is allowed to reach."""
    records = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    addresses = dict.fromkeys(str(each[4][0]) for each in records)
    check = partial(address_policy.rejection_reason, allow_private=webhook.private)
    problems = {each: check(each, is_literal=each == host) for each in addresses}
    allowed = [each for each, problem in problems.items() if not problem]
    if not allowed:
        raise Unreachable(f"cannot notify {host}: {next(iter(problems.values()))}")
    with socket.create_connection((allowed[0], port), timeout=SEND_TIMEOUT) as sock:
        yield sock


@contextmanager
def _errors(host: str) -> Iterator[None]:
    """Convert delivery errors into `Unreachable`, truncating and quoting the server's text."""
    try:
        yield
    except client.NETWORK_ERRORS as error:  # SMTP errors are `OSError`s too
        reason = client.describe_error(error)
        raise Unreachable(f"cannot notify {host}: {reason[:200]!r}") from error
