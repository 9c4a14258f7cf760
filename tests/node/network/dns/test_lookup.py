"""Resolving a host name in the background."""

import asyncio
import socket

import pytest

from node.network.dns import lookup
from node.network.dns.lookup import CachedDnsLookup


def test_returns_an_ip_address_unchanged():
    cache = CachedDnsLookup(pytest.fail)
    for address in ("10.0.0.1", "fd00::1", ""):
        assert cache.address(address) == address


def test_keeps_the_last_address_until_a_lookup_succeeds(monkeypatch):
    answers = ["10.0.0.1", "", "fd00::2"]

    def answer(*_, **__):
        if address := answers.pop(0):
            return [(0, 0, 0, "", (address, 0))]
        raise socket.gaierror

    async def resolve():
        changed = asyncio.Event()
        cache = CachedDnsLookup(changed.set)
        assert cache.address("hub.lan") == ""
        await changed.wait()
        monkeypatch.setattr(lookup, "CACHE_TTL", -1.0)
        changed.clear()
        while answers:
            assert cache.address("hub.lan") == "10.0.0.1"
            await asyncio.sleep(0.01)
        await changed.wait()
        monkeypatch.setattr(lookup, "CACHE_TTL", 50.0)
        assert cache.address("hub.lan") == "fd00::2"
        assert cache.address("other.lan") == ""

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    asyncio.run(resolve())
