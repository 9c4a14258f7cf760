"""`edgectl site remove` against a real hub in this process, with scripted devices."""

import json

import pytest

from edge.tools.ctl.actions import wipes
from edge.tools.ctl.output.exits import ExitCode
from tests.support import builders, encrypted_devices, scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site


def remove_site(site, monkeypatch, options=""):
    """Remove the site, and return the text that lists what was not erased."""
    monkeypatch.setattr(wipes, "wipe_devices", lambda *_: None)
    assert site.run(f"site remove home --yes -o json {options}") == ExitCode.OK
    return "\n".join(json.loads(site.out)["not_erased"])


def test_a_device_that_was_revoked_earlier_is_listed_as_not_erased(site, monkeypatch):
    device = encrypted_devices.add_approved(site, "e1")
    assert site.run("node revoke e1 n2 n3 --yes") == ExitCode.OK
    kept = remove_site(site, monkeypatch)
    assert device.id in kept
    assert scripted_site.DEVICES["n1"].id not in kept


def test_a_replaced_device_is_listed_although_another_has_its_name(site, monkeypatch):
    old = encrypted_devices.add_approved(site, "e1")
    assert site.run("node revoke e1 n2 n3 --yes") == ExitCode.OK
    new = builders.Device("new")
    assert not site.hub.submit(builders.voucher("v-new", replaces="e1"))
    member = builders.member(new, name="e1", voucher="v-new")
    assert not site.hub.submit(member, builders.signing_key("join v-new"), new.sign)
    kept = remove_site(site, monkeypatch, "--revoke-unwiped e1")
    assert old.id in kept
    assert new.id not in kept
