"""Webhook and email delivery, only to servers that these tests run on loopback."""

import asyncio
import socket
import threading
from contextlib import suppress
from email.message import EmailMessage
from pathlib import Path

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword

from edge.errors import Unreachable
from hub.alerts.notifications import transports
from hub.alerts.notifications.receivers import Email, Webhook
from hub.keys import identity
from tests.support import offline_hub
from tests.support.receivers import HERE, receiving


def test_posts_to_the_path_and_query_of_the_webhook() -> None:
    with receiving() as server:
        transports.post_webhook(Webhook(url=server.url), b"{}", {"webhook-id": "1"})
        assert server.posted == [("/hook?a=1", b"{}")]


def test_does_not_follow_redirects() -> None:
    """Otherwise an external server could direct the hub into its own network."""
    with receiving() as inside, receiving(status=307, where=inside.url) as server:
        with pytest.raises(Unreachable, match="returned HTTP 307"):
            transports.post_webhook(Webhook(url=server.url), b"{}", {})
        assert (len(server.posted), inside.posted) == (1, [])


def test_refuses_a_host_name_that_resolves_to_a_private_address() -> None:
    with receiving() as server:
        named = server.url.replace(HERE, "localhost")
        with pytest.raises(Unreachable, match="in a private network"):
            transports.post_webhook(Webhook(url=named), b"{}", {})
        assert server.posted == []


def test_times_out_on_a_response_that_never_ends() -> None:
    """The server trickles bytes, so no single read times out."""
    stop = threading.Event()

    def drip(server: socket.socket) -> None:
        connection, _ = server.accept()
        with connection, suppress(OSError):
            while not stop.wait(0.01):
                connection.sendall(b"H")

    with socket.create_server((HERE, 0)) as server:
        thread = threading.Thread(target=drip, args=(server,))
        thread.start()
        receiver = Webhook(url=f"http://{HERE}:{server.getsockname()[1]}")
        try:
            with pytest.raises(Unreachable):
                transports.post_webhook(receiver, b"{}", {}, timeout=0.2)
        finally:
            stop.set()
            thread.join()


def test_refused_connection_raises_unreachable() -> None:
    with receiving() as server:
        url = server.url
    with pytest.raises(Unreachable, match=f"cannot notify {HERE}"):
        transports.post_webhook(Webhook(url=url), b"{}", {})


class Mailbox:
    """An SMTP handler that records messages and logins."""

    def __init__(self) -> None:
        self.mails: list[Envelope] = []
        self.logins: list[object] = []

    async def handle_DATA(  # noqa: N802 - what aiosmtpd calls
        self, _server: SMTP, _: object, envelope: Envelope
    ) -> str:
        self.mails.append(envelope)
        return "250 taken"

    def authenticate(self, *arguments: object) -> AuthResult:
        """Accept and record any login."""
        self.logins.append(arguments[-1])
        return AuthResult(success=True)


@pytest.mark.parametrize("scheme", ["smtps", "smtp"])
async def test_email_needs_trusted_tls_and_logs_in(
    scheme: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hub, box = offline_hub.init_hub(tmp_path), Mailbox()
    secure = identity.server_tls_context(hub)
    uses_starttls = scheme == "smtp"
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(
            box,
            hostname="localhost",
            tls_context=secure if uses_starttls else None,
            require_starttls=uses_starttls,
            authenticator=box.authenticate,
            auth_required=uses_starttls,
            auth_require_tls=uses_starttls,
        ),
        HERE,
        0,
        ssl=None if uses_starttls else secure,
    )
    async with server:
        port = server.sockets[0].getsockname()[1]
        receiver = Email(
            server=f"{scheme}://localhost:{port}",
            sender="tutti@example.org",
            to=("duty@example.org",),
            user="tutti",
            password="hunter2",
        )
        message = EmailMessage()
        message["From"], message["To"] = receiver.sender, receiver.to[0]
        message.set_content("n1 is dead")
        with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await asyncio.to_thread(transports.send_email, receiver, message)
        assert box.mails == []
        (tmp_path / "trusted.pem").write_bytes(hub.ca_pem)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "trusted.pem"))
        await asyncio.to_thread(transports.send_email, receiver, message)
    assert box.logins == [LoginPassword(b"tutti", b"hunter2")]
    (mail,) = box.mails
    assert mail.rcpt_tos == ["duty@example.org"]
    assert b"n1 is dead" in mail.content
