"""A hub moves to a new address as documented, and devices that were off find it.

One device uses mDNS. Another, restored from an old disk image, learns the address from a neighbour
while the hub is down.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from edge import envelope
from tests.support import lan, recipes
from tests.support.lan import Fleet, Hub, wait

OLD, NEW, STAYS, USES_MDNS, USES_GOSSIP = (
    f"tutti-{name}-{os.getpid()}" for name in ("old", "new", "a", "b", "c")
)
DEVICES = (STAYS, USES_MDNS, USES_GOSSIP)
ADDRESSES = {
    OLD: "10.0.0.5",
    NEW: "10.0.0.7",  # as the page has it
    **{name: f"10.0.0.{number}" for number, name in enumerate(DEVICES, start=11)},
}
BLOCK_UDP_PORT = """
nft add table inet test
nft add chain inet test input '{ type filter hook input priority 0; }'
nft add rule inet test input udp dport PORT drop
"""
MDNS, NEIGHBOURS = "5353", "8445"

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture
def fleet(tmp_path) -> Iterator[Fleet]:
    """Two machines for a hub, and three for devices."""
    with lan.switch(ADDRESSES):
        yield Fleet(tmp_path)


def manual_args(fleet: Fleet, line: str) -> list[str]:
    """Return the words of a documented command, with /root replaced by the test folder."""
    return line.replace("/root/", f"{fleet.folder}/").split()


def device_states(fleet: Fleet, hub: str) -> dict[str, str]:
    """Return each device's state on the hub. The devices have no Podman here."""
    nodes = fleet.ask(hub, "edgectl", "get", "nodes")
    return {each["name"]: each["state"] for each in nodes}


def wait_for_devices(fleet: Fleet, *names: str) -> dict[str, str]:
    """Wait until the new hub accepts reports from these devices."""
    wanted = dict.fromkeys(names, "not ready")
    wait(lambda: wanted.items() <= device_states(fleet, NEW).items(), f"it hears {names}")
    return wanted


def knows_new_address(fleet: Fleet, device: str) -> bool:
    """Return whether a device has a trust document with the hub's new address."""
    signed = Path(fleet.state(device), "documents").glob("trust.*.json")
    sealed = [envelope.decode(each.read_bytes()) for each in signed]
    return any(f"https://{ADDRESSES[NEW]}".encode() in each.body for each in sealed)


def test_devices_that_were_off_find_a_hub_that_moved(fleet):
    old, new, daemons = Hub(fleet, OLD), Hub(fleet, NEW), ExitStack()
    with daemons, ExitStack() as on:
        daemons.callback(new.stop)
        daemons.callback(old.stop)
        join = create_fleet(fleet, old)
        words = {each: fleet.device(each, join) for each in DEVICES}
        daemons.enter_context(fleet.running(STAYS, "edge-node", *words[STAYS]))
        for each in (USES_MDNS, USES_GOSSIP):
            on.enter_context(fleet.running(each, "edge-node", *words[each]))
        others = lambda me: {e: ADDRESSES[e] for e in DEVICES if e != me}  # noqa: E731
        for me in DEVICES:
            wait(lambda me=me: fleet.neighbours(me) == others(me), f"{me} sees all")
        on.close()
        card = fleet.folder / "card"
        shutil.copytree(fleet.state(USES_GOSSIP), card)
        with fleet.running(USES_GOSSIP, "edge-node", *words[USES_GOSSIP]):  # a week of work
            wait(lambda: fleet.neighbours(USES_GOSSIP) == {STAYS: ADDRESSES[STAYS]}, "again")

        move(fleet, old, new)

        new.stop()
        shutil.rmtree(fleet.state(USES_GOSSIP))
        card.rename(fleet.state(USES_GOSSIP))
        fleet.said(USES_GOSSIP, "sh", "-ec", BLOCK_UDP_PORT.replace("PORT", MDNS))
        assert not knows_new_address(fleet, USES_GOSSIP)
        daemons.enter_context(fleet.running(USES_GOSSIP, "edge-node", *words[USES_GOSSIP]))
        wait(lambda: knows_new_address(fleet, USES_GOSSIP), "the new address to arrive by gossip")
        new.start()
        wait_for_devices(fleet, STAYS, USES_GOSSIP)

        fleet.said(USES_MDNS, "sh", "-ec", BLOCK_UDP_PORT.replace("PORT", NEIGHBOURS))
        assert not knows_new_address(fleet, USES_MDNS)
        daemons.enter_context(fleet.running(USES_MDNS, "edge-node", *words[USES_MDNS]))
        wait_for_devices(fleet, *DEVICES)


def create_fleet(fleet: Fleet, hub: Hub) -> str:
    """Begin a fleet; return a join file for its devices."""
    hub_info = fleet.ask(OLD, "edge-hub", "init", *hub.state)
    hub.start()
    fleet.ask(OLD, "edgectl", "fleet", "init", "shop", "--no-passphrase")
    adopt = ("hub", "adopt", hub_info["url"], "--fingerprint", hub_info["fingerprint"])
    fleet.ask(OLD, "edgectl", *adopt)
    token = ("token", "create", "--site", "home", "--uses", "3", "--expires", "1h")
    return fleet.said(OLD, "edgectl", *token)


def move(fleet: Fleet, old: Hub, new: Hub) -> None:
    """Run the documented steps, with the test acting as systemd."""
    stop, backup, restore, start, pass_on, adopt = recipes.lines("guides/backup.md#move-the-hub")
    assert stop == "systemctl stop edge-hub"
    old.stop()
    fleet.said(OLD, *manual_args(fleet, backup), *old.state)
    fleet.said(NEW, *manual_args(fleet, restore), *new.state)
    assert start == "systemctl start edge-hub"
    new.start()
    with fleet.running(OLD, *manual_args(fleet, pass_on), *old.state):
        proof = fleet.ask(NEW, "edge-hub", "status", *new.state)["fingerprint"]
        fleet.said(NEW, *manual_args(fleet, adopt.replace("FINGERPRINT", proof)))
        wait(lambda: knows_new_address(fleet, STAYS), "the online device to learn the new address")
    wait_for_devices(fleet, STAYS)
