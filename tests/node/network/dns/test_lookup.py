"""Names of a hub: nobody waits for DNS."""

import asyncio
import socket

import pytest

from node.network.dns import lookup
from node.network.dns.lookup import CachedLookup


def test_an_address_is_itself():
    """There is nothing to ask."""
    found = CachedLookup(pytest.fail)
    for address in ("10.0.0.1", "fd00::1", ""):
        assert found.address(address) == address


def test_a_name_is_known_once_somebody_answered(monkeypatch):
    """The last answer holds while there is none, and is asked for again."""
    answers = ["10.0.0.1", "", "fd00::2"]

    def answer(*_, **__):
        if said := answers.pop(0):
            return [(0, 0, 0, "", (said, 0))]
        raise socket.gaierror

    async def scene():
        woken = asyncio.Event()
        known = CachedLookup(woken.set)
        assert known.address("hub.lan") == ""
        await woken.wait()
        monkeypatch.setattr(lookup, "CACHE_TTL", -1.0)
        woken.clear()
        while answers:
            assert known.address("hub.lan") == "10.0.0.1"
            await asyncio.sleep(0.01)
        await woken.wait()
        monkeypatch.setattr(lookup, "CACHE_TTL", 50.0)
        assert known.address("hub.lan") == "fd00::2"
        assert known.address("other.lan") == ""

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    asyncio.run(scene())
