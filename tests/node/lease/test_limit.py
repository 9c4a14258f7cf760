"""Devices agree on short lease extensions only if all start quickly, and never take that back."""

import pytest

from netmesh.view import MeshView
from node.failover import restarts
from node.lease.limit import ExtensionLimit
from node.lease.manager import LeaseManager
from node.lease.protocol import (
    EXTENDED_LEASE_MAX,
    SHORT_EXTENSION_MAX,
    LeaseGranted,
    LeaseRequest,
    Voter,
)
from tests.node.lease.bids import SLOT, bid

QUICK = restarts.grace_period(3.0)
SLOW = restarts.grace_period(3.1)


def new_site(voters="abc"):
    def new_voter(name):
        return Voter(me=name, version=1, voters=frozenset(voters), site_devices=frozenset("abcd"))

    return {name: LeaseManager(me=name, voter=new_voter(name)) for name in "abcd"}


def agree(site, seconds=EXTENDED_LEASE_MAX + 5, **graces):
    """Exchange gossip each second. A device whose grace is None runs release 0.6.0."""
    gossip = {}
    for now in range(int(seconds)):
        for name, manager in site.items():
            if grace := graces.get(name, QUICK):
                view = MeshView(at=now, gossip=gossip)
                body = restarts.agree_on_limit(manager.voter, grace, view, now)
                gossip[name] = {restarts.LIMIT_GOSSIP_KEY: body}
    return site


def wait_after_boot(site, version=1):
    """Boot b and c, and return the seconds until b has the lease while a is silent."""
    for name in "bc":
        old = site[name].voter
        voter = Voter(me=name, site_devices=old.site_devices, terms={SLOT: (1, "a")})
        voter.limit = ExtensionLimit(record=old.limit.record)
        voter.restore_votes(None, None, 100.0)
        voter.set_voters(version, old.voters, 100.0)
        site[name] = LeaseManager(me=name, voter=voter)
    return next(now for now in range(100, 199) if bid(site, "b", 2, now, "cd")) - 100


def test_rebooted_voters_wait_only_for_a_short_extension():
    assert wait_after_boot(agree(new_site())) == 17


@pytest.mark.parametrize("graces", [{"a": SLOW}, {"c": None}, {"d": SLOW}, {"d": None}])
def test_one_slow_or_old_device_prevents_the_limit(graces):
    site = agree(new_site(), **graces)
    assert not any(each.voter.limit.record.limited for each in site.values())
    assert wait_after_boot(site) == 62


def test_two_voters_get_no_limit():
    assert wait_after_boot(agree(new_site("bc"))) == 62


def test_the_wait_stays_long_while_an_earlier_extension_may_last():
    assert wait_after_boot(agree(new_site(), EXTENDED_LEASE_MAX - 1)) == 62


def test_the_agreement_holds_for_one_list_of_voters():
    assert wait_after_boot(agree(new_site()), version=2) == 62


def test_one_slow_start_neither_lifts_the_limit_nor_prevents_the_next_agreement():
    site = agree(new_site())
    for each in site.values():
        each.voter.set_voters(2, "abc", 0.0)
    assert wait_after_boot(agree(site, a=SLOW), version=2) == 17


@pytest.mark.parametrize(
    ("device", "lease", "is_extension", "is_granted"),
    [
        pytest.param("a", SHORT_EXTENSION_MAX, True, True, id="short extension"),
        pytest.param("a", SHORT_EXTENSION_MAX + 1, True, False, id="long extension"),
        pytest.param("e", EXTENDED_LEASE_MAX, True, True, id="device that joined later"),
        pytest.param("a", 90.0, False, True, id="lease of a revision that the voter lacks"),
        pytest.param("a", 30.0, None, True, id="lease of release 0.6.0"),
        pytest.param("a", 31.5, None, False, id="extension of release 0.6.0"),
    ],
)
def test_a_voter_refuses_only_long_extensions(device, lease, is_extension, is_granted):
    voter = agree(new_site())["b"].voter
    voter.set_manifest_lease(30.0, 100.0)
    request = LeaseRequest(SLOT, 1, lease, 1, 1, is_extension=is_extension)
    assert isinstance(voter.receive(request, device, 100.0), LeaseGranted) == is_granted


def test_a_holder_that_has_lost_its_record_asks_again_for_less():
    site = agree(new_site())
    site["a"].voter.limit = ExtensionLimit()
    assert bid(site, "a", 1, 100.0, "bc")
    site["a"].restart_grace = 60
    for now in (101.0, 101.25):
        bid(site, "a", 1, now, "bc")
    assert site["a"].held_leases(102.0)[SLOT].until == 101.25 + SHORT_EXTENSION_MAX
