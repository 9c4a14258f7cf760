"""Real connections, to servers of this test on loopback and to nothing else."""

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
from tests.support import desks
from tests.support.receivers import HERE, receiving


def test_a_webhook_gets_what_is_posted() -> None:
    """At its path, with its query."""
    with receiving() as server:
        transports.post_webhook(Webhook(url=server.url), b"{}", {"webhook-id": "1"})
        assert server.posted == [("/hook?a=1", b"{}")]


def test_a_redirect_is_not_followed() -> None:
    """Else a stranger's server would choose what in the hub's network is called."""
    with receiving() as inside, receiving(status=307, where=inside.url) as server:
        with pytest.raises(Unreachable, match="returned HTTP 307"):
            transports.post_webhook(Webhook(url=server.url), b"{}", {})
        assert (len(server.posted), inside.posted) == (1, [])


def test_a_name_that_leads_inside_is_not_called() -> None:
    """Unless the file says that it may."""
    with receiving() as server:
        named = server.url.replace(HERE, "localhost")
        with pytest.raises(Unreachable, match="in a private network"):
            transports.post_webhook(Webhook(url=named), b"{}", {})
        assert server.posted == []


def test_a_webhook_that_never_ends_its_answer_is_left() -> None:
    """It sends a byte now and then, so that no read takes long."""
    left = threading.Event()

    def drip(server: socket.socket) -> None:
        connection, _ = server.accept()
        with connection, suppress(OSError):
            while not left.wait(0.01):
                connection.sendall(b"H")

    with socket.create_server((HERE, 0)) as server:
        thread = threading.Thread(target=drip, args=(server,))
        thread.start()
        way = Webhook(url=f"http://{HERE}:{server.getsockname()[1]}")
        try:
            with pytest.raises(Unreachable):
                transports.post_webhook(way, b"{}", {}, timeout=0.2)
        finally:
            left.set()
            thread.join()


def test_nobody_there_is_a_sentence() -> None:
    """It is tried again."""
    with receiving() as server:
        url = server.url
    with pytest.raises(Unreachable, match=f"cannot notify {HERE}"):
        transports.post_webhook(Webhook(url=url), b"{}", {})


class Mailbox:
    """A mail server's other end."""

    def __init__(self) -> None:
        self.mails: list[Envelope] = []
        self.logins: list[object] = []

    async def handle_DATA(  # noqa: N802 - what aiosmtpd calls
        self, _server: SMTP, _: object, envelope: Envelope
    ) -> str:
        self.mails.append(envelope)
        return "250 taken"

    def knows(self, *said: object) -> AuthResult:
        """Take anybody, and remember the login."""
        self.logins.append(said[-1])
        return AuthResult(success=True)


@pytest.mark.parametrize("scheme", ["smtps", "smtp"])
async def test_mail_goes_under_tls_with_a_login(
    scheme: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """From the start, or after STARTTLS; a certificate of strangers gets nothing."""
    me, box = desks.make(tmp_path), Mailbox()
    secure = identity.server_context(me)
    is_late = scheme == "smtp"
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(
            box,
            hostname="localhost",
            tls_context=secure if is_late else None,
            require_starttls=is_late,
            authenticator=box.knows,
            auth_required=is_late,
            auth_require_tls=is_late,
        ),
        HERE,
        0,
        ssl=None if is_late else secure,
    )
    async with server:
        port = server.sockets[0].getsockname()[1]
        way = Email(
            server=f"{scheme}://localhost:{port}",
            sender="tutti@example.org",
            to=("duty@example.org",),
            user="tutti",
            password="hunter2",
        )
        message = EmailMessage()
        message["From"], message["To"] = way.sender, way.to[0]
        message.set_content("n1 is dead")
        with pytest.raises(Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            await asyncio.to_thread(transports.send_email, way, message)
        assert box.mails == []
        (tmp_path / "trusted.pem").write_bytes(me.ca_pem)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "trusted.pem"))
        await asyncio.to_thread(transports.send_email, way, message)
    assert box.logins == [LoginPassword(b"tutti", b"hunter2")]
    (mail,) = box.mails
    assert mail.rcpt_tos == ["duty@example.org"]
    assert b"n1 is dead" in mail.content
