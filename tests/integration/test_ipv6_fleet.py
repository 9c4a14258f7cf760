"""A fleet whose LAN has IPv6 alone: hub, broker, mDNS, enrolment and neighbours."""

import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support import lan
from tests.support.lan import Fleet, wait

HUB, ONE, OTHER = (f"tutti-{name}-{os.getpid()}" for name in ("v6h", "v6a", "v6b"))
ADDRESSES = {HUB: "fd00:9::1", ONE: "fd00:9::2", OTHER: "fd00:9::3"}

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def switch() -> Iterator[None]:
    """Three machines."""
    with lan.switch(ADDRESSES):
        yield


def test_a_fleet_needs_no_ipv4(tmp_path):
    """One device has the hub's address; the other finds it by mDNS."""
    fleet, state = Fleet(tmp_path), ("--state", str(tmp_path / "hub"))
    url = f"https://[{ADDRESSES[HUB]}]:8443"
    hub_info = fleet.ask(HUB, "edge-hub", "init", *state)
    assert hub_info["url"] == url
    with ExitStack() as daemons:
        daemons.enter_context(fleet.running(HUB, "edge-hub", "run", *state))
        wait(lambda: fleet.listens(HUB), "the hub listens")
        fleet.ask(HUB, "edgectl", "fleet", "init", "shop", "--no-passphrase")
        adopt = ("hub", "adopt", url, "--fingerprint", hub_info["fingerprint"])
        fleet.ask(HUB, "edgectl", *adopt)
        token = ("token", "create", "--site", "home", "--uses", "2", "--expires", "1h")
        join = fleet.said(HUB, "edgectl", *token)
        assert f'hubs = ["{url}"]' in join
        nowhere = join.replace(f'"{url}"', "")
        for machine, text in ((ONE, join), (OTHER, nowhere)):
            words = fleet.device(machine, text)
            daemons.enter_context(fleet.running(machine, "edge-node", *words))
        for machine, other in ((ONE, OTHER), (OTHER, ONE)):
            wait(
                lambda m=machine, o=other: fleet.neighbours(m) == {o: ADDRESSES[o]},
                f"{machine} sees {other}",
            )
        nodes = fleet.ask(HUB, "edgectl", "get", "nodes")
        assert {n["name"]: n["address"] for n in nodes} == {
            name: ADDRESSES[name] for name in (ONE, OTHER)
        }
