"""Sends one notice one way; `WITHIN` bounds it, whatever the server does.

A webhook's name is asked for once, and the connection goes to an address that was
judged. A redirect is not followed: it is an answer that says no.
"""

import http.client
import smtplib
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from email.message import EmailMessage

from edge.errors import Unreachable
from edge.web import client
from hub.alerts.telling import inward, ways
from hub.alerts.telling.ways import Email, Webhook

WITHIN = 20.0
"""Seconds for each step, and for all of them once somebody answers."""
GOOD = range(200, 300)


def post(
    way: Webhook, content: bytes, headers: Mapping[str, str], within: float = WITHIN
) -> None:
    """Post to a webhook; raise `Unreachable` unless it says that it took it."""
    parts, port = ways.address(way.url)
    host = parts.hostname or ""
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    with (
        _errors(host),
        _reached(host, port, way) as line,
        client.deadline(line, within),
    ):
        connection = http.client.HTTPConnection(host, port)
        connection.sock = _secured(line, host) if parts.scheme == "https" else line
        try:
            connection.request("POST", path, content, dict(headers))
            status = connection.getresponse().status
        finally:
            connection.close()
    if status not in GOOD:
        raise Unreachable(f"cannot tell {host}: it answered {status}")


def mail(way: Email, message: EmailMessage) -> None:
    """Hand a mail to its server; raise `Unreachable` unless it took it for all.

    Always under TLS: a server without it gets neither login nor mail.
    """
    parts, port = ways.address(way.server)
    host, context = parts.hostname or "", ssl.create_default_context()
    is_secure = parts.scheme == "smtps"
    with _errors(host):
        server = (
            smtplib.SMTP_SSL(host, port, timeout=WITHIN, context=context)
            if is_secure
            else smtplib.SMTP(host, port, timeout=WITHIN)
        )
        assert server.sock is not None  # noqa: S101 - it has just been opened
        with server, client.deadline(server.sock, WITHIN):
            if not is_secure:
                server.starttls(context=context)
            if way.user:
                server.login(way.user, way.password)
            refused = server.send_message(message)
    if refused:
        raise Unreachable(f"cannot tell {', '.join(sorted(refused))}: {host} refuses")


def _secured(line: socket.socket, host: str) -> ssl.SSLSocket:
    return ssl.create_default_context().wrap_socket(line, server_hostname=host)


@contextmanager
def _reached(host: str, port: int, way: Webhook) -> Iterator[socket.socket]:
    """Connect to the first address of a host to which a webhook may lead."""
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    addresses = dict.fromkeys(str(each[4][0]) for each in found)
    problems = {
        each: inward.problem(
            each, is_written=each == host, is_private_meant=way.private
        )
        for each in addresses
    }
    good = [each for each, problem in problems.items() if not problem]
    if not good:
        raise Unreachable(f"cannot tell {host}: {next(iter(problems.values()))}")
    with socket.create_connection((good[0], port), timeout=WITHIN) as line:
        yield line


@contextmanager
def _errors(host: str) -> Iterator[None]:
    """Say what went wrong; a server's own words may be long, and hold anything."""
    try:
        yield
    except client.NETWORK_ERRORS as error:  # SMTP errors are `OSError`s too
        said = client.describe_error(error)
        raise Unreachable(f"cannot tell {host}: {said[:200]!r}") from error
