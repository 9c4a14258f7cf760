"""A login that the proxy has rejected is not repeated, because that could lock the account."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from socketserver import BaseRequestHandler, TCPServer
from threading import Thread
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge.errors import ProxyError, Unreachable
from edge.mqtt.client import MqttClient
from edge.mqtt.connection import MqttSettings
from edge.registry.access import ANONYMOUS_ACCESS
from edge.registry.client import RegistryClient
from edge.web import tunnel
from edge.web.proxy_setting import ProxySetting
from node.images.registry_proxy.messages import exception_to_pull_error


@contextmanager
def rejecting_proxy() -> Iterator[tuple[ProxySetting, list[bytes]]]:
    """Yield the setting for a proxy that answers 407, and the requests that it receives."""
    requests: list[bytes] = []

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            if request := self.request.recv(4096):
                requests.append(request)
                self.request.sendall(b"HTTP/1.1 407 Login\r\nProxy-Authenticate: Basic\r\n\r\n")

    with TCPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        port = server.server_address[1]
        try:
            yield ProxySetting(host="127.0.0.1", port=port, user="till", password="old"), requests
        finally:
            server.shutdown()


async def test_broker_connection_sends_a_rejected_login_once():
    with rejecting_proxy() as (proxy, requests):
        routes = (("hub.example", 443), ("hub.example", 8883))
        settings = MqttSettings(
            host="hub.example",
            port=8883,
            client_id="n1",
            addresses=routes,
            proxy=proxy,
            retry_first=0.01,
        )
        async with MqttClient(settings, rng=Random(1)) as client, asyncio.timeout(20):
            while client.counters["failed"] < 3:  # noqa: ASYNC110 - it emits only the first
                await asyncio.sleep(0.01)
    assert len(requests) == 1


def test_login_is_repeated_ever_more_rarely_but_a_new_one_is_sent(monkeypatch):
    def try_to_connect(setting: ProxySetting) -> None:
        with pytest.raises(ProxyError, match="407"):
            tunnel.connect(setting, "hub.example", 443, 20)

    minute = 0
    monkeypatch.setattr(tunnel, "time", SimpleNamespace(monotonic=lambda: 60.0 * minute))
    with rejecting_proxy() as (proxy, requests):
        for minute in range(60):  # noqa: B007 - the clock reads it
            try_to_connect(proxy)
        assert len(requests) == 4
        try_to_connect(replace(proxy, password="new"))
        tunnel.resume_logins()
        try_to_connect(proxy)
        assert len(requests) == 6


def test_pull_does_not_repeat_a_rejected_login():
    with rejecting_proxy() as (proxy, requests):
        client = RegistryClient("registry.example", ANONYMOUS_ACCESS, {}, device_proxy=proxy)
        for _ in range(3):
            with pytest.raises(Unreachable) as caught:
                client.check_login()
    assert len(requests) == 1
    assert exception_to_pull_error("pull", caught.value).retry_after >= 600
