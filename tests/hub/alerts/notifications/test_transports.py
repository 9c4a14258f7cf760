"""Webhook and email delivery, only to servers that these tests run on loopback."""

import asyncio
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from email.message import EmailMessage
from pathlib import Path

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.errors import Unreachable
from hub.alerts.notifications import delivery, transports
from hub.alerts.notifications.outbox import Notification
from hub.alerts.notifications.receivers import Email, Webhook
from hub.alerts.notifications.transports import RejectedError
from hub.alerts.notifications.webhook_formats import WebhookRequest
from hub.keys import identity
from tests.support import offline_hub
from tests.support.proxy import FakeProxy, fake_proxy
from tests.support.receivers import HERE, receiving

REQUEST = WebhookRequest(target="/hook?a=1", body=b"{}", headers={})


def test_posts_to_the_path_and_query_of_the_webhook() -> None:
    with receiving() as server:
        transports.post_webhook(Webhook(url=server.url), REQUEST)
        assert server.posted == [("/hook?a=1", b"{}")]


def test_does_not_follow_redirects() -> None:
    """Otherwise an external server could direct the hub into its own network."""
    with receiving() as inside, receiving(status=307, where=inside.url) as server:
        with pytest.raises(Unreachable, match="returned HTTP 307"):
            transports.post_webhook(Webhook(url=server.url), REQUEST)
        assert (len(server.posted), inside.posted) == (1, [])


def test_refuses_a_host_name_that_resolves_to_a_private_address() -> None:
    with receiving() as server:
        named = server.url.replace(HERE, "localhost")
        with pytest.raises(Unreachable, match="in a private network"):
            transports.post_webhook(Webhook(url=named), REQUEST)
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
                transports.post_webhook(receiver, REQUEST, timeout=0.2)
        finally:
            stop.set()
            thread.join()


def test_refused_connection_raises_unreachable() -> None:
    with receiving() as server:
        url = server.url
    with pytest.raises(Unreachable, match=f"cannot notify {HERE}"):
        transports.post_webhook(Webhook(url=url), REQUEST)


def test_tries_each_allowed_address_of_a_host(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve = socket.getaddrinfo

    def two_addresses(host: str, *arguments: object, **options: object) -> list[object]:
        hosts = ("127.0.0.2", HERE) if host == "localhost" else (host,)
        return [record for each in hosts for record in resolve(each, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", two_addresses)
    with receiving() as server:
        webhook = Webhook(url=server.url.replace(HERE, "localhost"), private=True)
        transports.post_webhook(webhook, REQUEST)
        assert len(server.posted) == 1


@pytest.mark.parametrize(
    ("status", "error"),
    [(400, RejectedError), (404, RejectedError), (408, Unreachable), (429, Unreachable)],
)
def test_error_has_the_receivers_text_without_credentials(status: int, error: type) -> None:
    with receiving(status=status) as server:
        server.reply = b"no_text in /secret-path for secret-token\n\x1b[31m" + b"x" * 9000
        url = server.url.replace("/hook", "/secret-path")
        webhook = Webhook(url=url, headers={"Authorization": "Bearer secret-token"})
        with pytest.raises(error, match="no_text") as caught:
            transports.post_webhook(webhook, REQUEST)
    text = str(caught.value)
    assert "secret" not in text
    assert text.isprintable()
    assert len(text) < 300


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

    async def handle_RCPT(  # noqa: N802 - what aiosmtpd calls
        self, _server: SMTP, _: object, envelope: Envelope, address: str, _options: object
    ) -> str:
        refusals = {"left": "550 no such user", "busy": "450 try later"}
        refusal = refusals.get(address.partition("@")[0])
        envelope.rcpt_tos += [] if refusal else [address]
        return refusal or "250 accepted"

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


@pytest.fixture
def secure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ssl.SSLContext:
    """A server's TLS context that the hub trusts."""
    hub = offline_hub.init_hub(tmp_path)
    (tmp_path / "trusted.pem").write_bytes(hub.ca_pem)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "trusted.pem"))
    return identity.server_tls_context(hub)


@asynccontextmanager
async def mail_server(
    box: Mailbox, secure: ssl.SSLContext | None, **options: object
) -> AsyncIterator[Email]:
    """Run a mail server, and yield the settings that reach it."""
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(
            box, hostname="localhost", tls_context=secure, authenticator=box.authenticate, **options
        ),
        HERE,
        0,
    )
    async with server:
        url = f"smtp://localhost:{server.sockets[0].getsockname()[1]}"
        yield Email(server=url, sender="tutti@example.org", to=("duty@example.org",))


async def send(receiver: Email) -> None:
    row = AlertRow(id="1", kind="flapping", text="n1 flaps", began_at=1.0)
    notification = Notification(number=1, at=1.0, row=row)
    await asyncio.to_thread(delivery.send_alert, receiver, notification, "shop", 1.0)


@pytest.mark.parametrize(
    ("names", "error", "mails"),
    [
        (("duty", "left"), RejectedError, 1),
        (("duty", "busy"), RejectedError, 1),
        (("duty", "jürgen"), RejectedError, 1),
        (("left",), RejectedError, 0),
        (("left", "busy"), Unreachable, 0),
    ],
)
async def test_email_is_retried_only_if_nobody_got_it_and_somebody_may(
    names: tuple[str, ...], error: type, mails: int, secure: ssl.SSLContext
) -> None:
    box = Mailbox()
    async with mail_server(box, secure) as receiver:
        with pytest.raises(error, match=names[-1]):
            await send(replace(receiver, to=tuple(f"{name}@example.org" for name in names)))
    assert [each.rcpt_tos for each in box.mails] == [["duty@example.org"]] * mails


@pytest.mark.parametrize("excluded", ["PLAIN", "LOGIN"])
async def test_password_is_sent_as_utf8(excluded: str, secure: ssl.SSLContext) -> None:
    box = Mailbox()
    async with mail_server(box, secure, auth_exclude_mechanism=[excluded]) as receiver:
        await send(replace(receiver, user="tutti", password="grün"))
    assert (box.logins, len(box.mails)) == ([LoginPassword(b"tutti", "grün".encode())], 1)


async def test_email_trusts_its_ca_file(tmp_path: Path) -> None:
    hub, box, ca_file = offline_hub.init_hub(tmp_path), Mailbox(), tmp_path / "mail.pem"
    async with mail_server(box, identity.server_tls_context(hub)) as receiver:
        with pytest.raises(Unreachable, match=ca_file.name):
            await send(replace(receiver, ca_file=str(ca_file)))
        ca_file.write_bytes(hub.ca_pem)
        await send(replace(receiver, ca_file=str(ca_file)))
    assert len(box.mails) == 1


async def test_relay_without_tls_gets_email_only_by_choice() -> None:
    box = Mailbox()
    async with mail_server(box, None) as receiver:
        with pytest.raises(Unreachable, match="tls = false"):
            await send(receiver)
        await send(replace(receiver, tls=False))
    assert len(box.mails) == 1


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeProxy]:
    """A network in which only the proxy can resolve public names."""
    resolve = socket.getaddrinfo

    def resolve_locally(host: str, *arguments: object, **options: object) -> list[object]:
        if host not in {HERE, "inside.example"}:
            raise socket.gaierror
        return resolve(HERE, *arguments, **options)

    with fake_proxy() as running:
        monkeypatch.setattr(socket, "getaddrinfo", resolve_locally)
        monkeypatch.setenv("https_proxy", running.url)
        monkeypatch.setenv("http_proxy", running.url)
        monkeypatch.setenv("no_proxy", "other.example")
        yield running


def test_https_webhook_is_tunnelled_through_the_proxy(proxy: FakeProxy, tmp_path: Path) -> None:
    hub = identity.renew_server_certificate(
        offline_hub.init_hub(tmp_path), ["chat.example"], time.time()
    )
    (tmp_path / "trusted").write_bytes(hub.ca_pem)
    with receiving(tls=identity.server_tls_context(hub)) as server:
        address = f"chat.example:{server.server_port}"
        webhook = Webhook(url=f"https://{address}/", ca_file=str(tmp_path / "trusted"))
        transports.post_webhook(webhook, REQUEST)
        assert server.posted == [("/hook?a=1", b"{}")]
    assert proxy.asked == [(address, "Basic bWU6eW91")]


def test_http_webhook_is_posted_to_the_proxy(proxy: FakeProxy) -> None:
    transports.post_webhook(Webhook(url="http://chat.example:81/"), REQUEST)
    assert proxy.asked == [("http://chat.example:81/hook?a=1", "Basic bWU6eW91")]


def test_proxy_changes_nothing_for_private_hosts(proxy: FakeProxy) -> None:
    with receiving() as server:
        url = server.url.replace(HERE, "inside.example")
        with pytest.raises(Unreachable, match="private network"):
            transports.post_webhook(Webhook(url=url), REQUEST)
        transports.post_webhook(Webhook(url=url, private=True), REQUEST)
        assert (len(server.posted), proxy.asked) == (1, [])
