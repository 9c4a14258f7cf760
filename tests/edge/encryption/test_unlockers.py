"""Who gets a key slot, checked against what a thief finds on the stolen disks."""

from contextlib import suppress

import pytest

from edge.documents import Scope
from edge.encryption import labels, slots
from edge.encryption.reasons import Reason
from edge.encryption.unlockers import ROOT_KEY_NAME, site_address
from edge.errors import TrustError
from edge.trust import Head, secrets
from tests.support import builders as a
from tests.support.key_slots import (
    ANYWHERE,
    DEFAULT,
    DISK_KEY,
    N1,
    N2,
    N3,
    OFFLINE,
    SHOP,
    THIEF,
    route,
    site,
    slot_for,
    slots_of,
)

WITH_N3 = labels.encryption_labels(offline_neighbour="n3")


def names(stored, kind):
    return {each.unlocker.name for each in stored.of_kind(kind)}


def readable(stolen, *, hub_route=None, other_keys=(), **chosen):
    """Return the devices that open with the stolen plain keys, and those that these then reveal."""
    disks = {each: slots_of(site(each, **chosen), hub_route) for each in stolen}
    keys = [*other_keys, *(each.sign for each in stolen)]
    keys += (e.seal for e in stolen if not labels.is_encrypted(chosen.get(e.name, DEFAULT)))
    opened = set()
    for _ in stolen:
        for device, disk in disks.items():
            if labels.is_encrypted(chosen.get(device.name, DEFAULT)) and opens(disk, keys):
                opened.add(device.name)
                keys.append(device.seal)
    return opened


def opens(disk, keys):
    for slot in disk.slots:
        for key in keys:
            with suppress(TrustError):
                return slots.recover_disk_key(slot, key) == DISK_KEY
    return False


@pytest.mark.parametrize("n3", [DEFAULT, {}])
def test_a_whole_stolen_site_stays_locked(n3):
    assert not readable([N1, N2, N3], n3=n3)


def test_devices_that_boot_offline_are_readable_only_together():
    assert not readable([N1], n1=OFFLINE, n2=OFFLINE)
    assert readable([N1, N2], n1=OFFLINE, n2=OFFLINE) == {"n1", "n2"}


def test_a_neighbour_that_boots_offline_does_not_expose_a_stricter_device():
    assert readable([N1, N2, N3], n2=OFFLINE) == {"n2"}


def test_a_neighbour_that_unlocks_anywhere_gets_no_slot_of_a_stricter_device():
    assert names(slots_of(site(N1, n2=ANYWHERE)), "neighbour") == {"n3"}
    assert names(slots_of(site(N2, n2=ANYWHERE)), "neighbour") == {"n1", "n3"}


def test_a_hidden_neighbour_protects_the_devices_that_are_stolen_without_it():
    chosen = {"n1": WITH_N3, "n2": WITH_N3, "n3": {}}
    assert not readable([N1, N2], **chosen)
    assert readable([N1, N2, N3], **chosen) == {"n1", "n2"}


@pytest.mark.parametrize(
    "hub_route",
    [
        route("192.168.1.11", hub="192.168.1.2"),
        route("192.168.1.11", hub="192.168.9.2"),  # in another VLAN
        route("192.168.1.1", hub=SHOP),  # through the router's public address
        route(SHOP, hub=SHOP),
        route("127.0.0.1", hub="127.0.0.1"),
        route("2001:db8:7:1::/64", hub="2001:db8:7:2::2"),
    ],
)
def test_a_hub_that_is_stolen_with_its_site_opens_nothing(hub_route):
    assert not readable([N1, N2, N3], hub_route=hub_route, other_keys=[a.HUB])


def test_the_key_of_a_remote_hub_opens_a_stolen_disk():
    """The threat table admits this. It shows that the previous test can fail."""
    assert readable([N1], other_keys=[a.HUB]) == {"n1"}


@pytest.mark.parametrize(
    ("hub_route", "default", "anywhere"),
    [
        (route(), "", ""),
        (route("2001:db8:7:1::/64", hub="2001:db8:8::1"), "", ""),
        (route(hub="192.168.1.2"), Reason.HUB_AT_SITE, Reason.HUB_AT_SITE),
        (route(hub=SHOP), Reason.HUB_AT_SITE, Reason.HUB_AT_SITE),
        (route("10.0.0.9"), Reason.PRIVATE_ADDRESS, ""),
        (route("100.64.0.9"), Reason.PRIVATE_ADDRESS, ""),
        (route(is_portable=True), Reason.PROXY, ""),
        (route(is_shared=True), Reason.SHARED_ADDRESS, ""),
    ],
)
def test_the_hub_has_a_slot_unless_there_is_a_reason(hub_route, default, anywhere):
    for chosen, problem in ((DEFAULT, default), (ANYWHERE, anywhere)):
        stored = slots_of(site(N1, n1=chosen), hub_route)
        assert stored.hub_problem == problem
        assert bool(stored.of_kind("hub")) == (not problem)


def test_a_new_address_replaces_the_slots_of_the_hub_and_the_operators():
    before = slots_of(site(N1))
    after = slots_of(site(N1), route(THIEF), before)
    assert slots.open_box(slot_for(after, "hub").box, a.HUB).address == THIEF
    assert slots.open_box(slot_for(after, "operator").box, a.OPERATOR_SEAL).address == THIEF
    assert after.of_kind("neighbour") == before.of_kind("neighbour")


@pytest.mark.parametrize("chosen", [DEFAULT, ANYWHERE])
@pytest.mark.parametrize(
    "hub_route",
    [
        route("10.0.0.9"),
        route("192.168.1.11", hub="192.168.1.2"),
        route(is_portable=True),
        route(is_shared=True),
    ],
)
def test_an_operator_is_not_shown_an_address_that_a_thief_can_have(hub_route, chosen):
    stored = slots_of(site(N1, n1=chosen), hub_route)
    assert not slots.open_box(slot_for(stored, "operator").box, a.OPERATOR_SEAL).address


@pytest.mark.parametrize(
    ("own", "neighbours", "has_slot"),
    [
        ({"", "shop"}, {"shop"}, False),
        ({"bank", "shop"}, {"shop"}, False),
        (set(), {"shop"}, False),
        ({"shop"}, {"shop"}, True),
        ({"bank", "shop"}, {""}, True),
    ],
)
def test_a_neighbours_approvals_must_cover_the_devices(monkeypatch, own, neighbours, has_slot):
    ledger = site(N1)
    monkeypatch.setattr(secrets, "approvers", lambda _, e: own if e == N1.id else neighbours)
    assert bool(slots_of(ledger).of_kind("neighbour")) == has_slot


def test_a_fallback_route_keeps_the_hubs_slot():
    before = slots_of(site(N1))
    assert slots_of(site(N1), route(THIEF, is_portable=True), before) == before


def test_an_address_stays_shared_until_the_hub_knows_better():
    shared = slots_of(site(N1), route(is_shared=True), slots_of(site(N1)))
    assert not shared.of_kind("hub")
    assert not slots_of(site(N1), route(is_shared=None), shared).of_kind("hub")
    assert slots_of(site(N1), route(is_shared=False), shared).of_kind("hub")


@pytest.mark.parametrize("own", [DEFAULT, OFFLINE])
def test_unapproved_and_revoked_neighbours_have_no_slot(own):
    before = slots_of(site(N1, n1=own))
    assert names(before, "neighbour") == {"n2", "n3"}
    revoked = a.signed(a.revocation(devices=(N3.id,)))
    assert not slots_of(site(N1, revoked, n1=own, n2=None), stored=before).of_kind("neighbour")


def test_the_slots_follow_the_fleet_wide_operators_and_the_root_key():
    scoped = a.operator("scoped", scope=Scope(name="scoped", sites=("home",)))
    expired = a.operator("new", expires_at=1.0)
    changed = a.signed(a.trusted(2, operators=(expired, scoped)))
    stored = slots_of(site(N1, changed), stored=slots_of(site(N1)))
    assert names(stored, "operator") == {"new", ROOT_KEY_NAME}
    assert slots.recover_disk_key(slot_for(stored, ROOT_KEY_NAME), a.ROOT) == DISK_KEY


def test_a_lost_key_list_removes_no_slot():
    ledger = site(N1)
    before = slots_of(ledger)
    ledger.heads["trust"] = Head(counter=(2,), digest="lost")
    assert slots_of(ledger, stored=before) == before


def test_an_ipv6_address_counts_by_its_subnet():
    assert site_address("2001:db8::1") == site_address("2001:db8::2") != site_address("2001:db9::1")
    assert site_address(f"::ffff:{SHOP}") == SHOP
