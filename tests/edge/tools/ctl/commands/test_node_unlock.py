"""`edgectl node unlock` answers only a device's own request, at the address that the hub saw."""

import msgspec
import pytest

from edge import sealing
from edge.encryption import slots
from edge.encryption.protocol import Requester
from edge.encryption.slots import Unlocker
from edge.remote.unlock import LockState
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.remote import call_client
from hub.fleet.unlock_addresses import Sighting
from tests.support import builders, encrypted_devices, scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site
DISK_KEY = b"k" * 64
SHOP, ELSEWHERE = "198.51.100.7", "203.0.113.66"
OPERATOR = Unlocker(
    kind="operator", name="operator", key=builders.opening_key("operator").public, address=SHOP
)


class LockedDevice:
    """Presents ``slot`` to the operator, and keeps the replies."""

    def __init__(self, site, monkeypatch):
        self.site = site
        self.device = encrypted_devices.add_approved(site, "e1")
        self.requester = Requester(self.device.id, self.device.sign)
        self.slot = slots.create_slot(DISK_KEY, self.device.id, OPERATOR)
        self.replies = []
        monkeypatch.setattr(call_client, "open_call", self.open_call)

    def ask_hub(self, address):
        key = self.requester.request(None).reply_key
        sighting = Sighting(address=address, reply_key=key, at=builders.NOW)
        self.site.hub.writer.state.unlock_addresses.newest[self.device.id] = sighting

    def open_call(self, _fleet, _node, name, body):
        state = LockState(is_locked=True, requests=(self.requester.request(self.slot),))
        if name == "unlock":
            self.replies.append(body.reply)
            state = LockState(is_locked=False)
        return scripted_site.FakeCall(msgspec.json.encode(state))


@pytest.fixture
def locked(site, monkeypatch):
    return LockedDevice(site, monkeypatch)


def test_a_new_address_must_be_named(site, locked):
    locked.ask_hub(ELSEWHERE)
    assert site.run("node unlock e1 --yes") == ExitCode.FAILURE
    assert site.run(f"node unlock e1 --address {SHOP}") == ExitCode.FAILURE
    assert not locked.replies
    assert site.run(f"node unlock e1 --address {ELSEWHERE}") == ExitCode.OK
    assert locked.requester.unwrap(locked.slot, locked.replies[0]) == DISK_KEY


def test_yes_is_not_enough_without_an_address_that_identifies_the_site(site, locked):
    unlocker = msgspec.structs.replace(OPERATOR, address="")
    locked.slot = slots.create_slot(DISK_KEY, locked.device.id, unlocker)
    locked.ask_hub("10.0.0.9")
    assert site.run("node unlock e1 --yes") == ExitCode.FAILURE
    assert not locked.replies
    assert site.run("node unlock e1 --address 10.0.0.9") == ExitCode.OK


def test_the_address_of_an_earlier_boot_does_not_count(site, locked):
    locked.ask_hub(SHOP)
    locked.requester = Requester(locked.device.id, locked.device.sign)
    assert site.run(f"node unlock e1 --yes --address {SHOP}") == ExitCode.FAILURE
    assert not locked.replies


def test_nothing_else_is_decrypted_for_a_device(site, locked):
    locked.ask_hub(SHOP)
    other = encrypted_devices.add_approved(site, "e2")
    secret = msgspec.structs.replace(locked.slot, box=sealing.seal(OPERATOR.key, b"hunter2"))
    for locked.slot in (slots.create_slot(DISK_KEY, other.id, OPERATOR), secret):
        assert site.run("node unlock e1 --yes") == ExitCode.NOT_ALLOWED
    locked.requester = Requester(other.id, other.sign)  # both devices were stolen
    locked.slot = slots.create_slot(DISK_KEY, other.id, OPERATOR)
    assert site.run("node unlock e1 --yes") == ExitCode.NOT_ALLOWED
    assert not locked.replies
