"""Voters that may have missed an extended lease must not begin another one on their own."""

import pytest

from node.lease.manager import LeaseManager
from node.lease.protocol import EXTENDED_LEASE_MAX, Voter
from tests.node.lease.bids import SLOT, bid


@pytest.fixture
def site():
    voters = {each: Voter(me=each, version=1, voters=frozenset("a")) for each in "abc"}
    return {name: LeaseManager(me=name, voter=voter) for name, voter in voters.items()}


def add_voters(site):
    for each in site.values():
        each.voter.set_voters(2, "ab", 2.0)
        each.voter.set_voters(3, "abc", 2.0)


def test_a_majority_of_new_voters_waits_for_an_extended_lease(site):
    assert bid(site, "a", 1, 0.0, "")
    site["a"].restart_grace = 60
    assert bid(site, "a", 1, 1.0, "")
    add_voters(site)
    for now in range(2, 61):
        assert SLOT in site["a"].held_leases(now)
        assert not bid(site, "b", 2, now, "c")
    assert bid(site, "b", 2, 5 + EXTENDED_LEASE_MAX, "c")


def test_one_old_voter_ends_the_wait_and_is_not_needed_for_renewals(site):
    add_voters(site)
    assert bid(site, "b", 1, 10.0, "a")
    assert all(bid(site, "b", 1, now, "c") for now in range(11, 40))


@pytest.mark.parametrize(
    ("lists", "has_voted", "is_uninformed"),
    [
        pytest.param({1: "abc"}, False, False, id="first deploy"),
        pytest.param({4: "abc"}, True, False, id="reboot"),
        pytest.param({4: "abc"}, False, True, id="enrolled late"),
        pytest.param({1: "a", 3: "abc"}, True, False, id="missed another voter's joining"),
        pytest.param({1: "abc", 3: "abc"}, True, True, id="may have missed its own removal"),
    ],
)
def test_only_a_voter_that_may_be_new_is_uninformed(lists, has_voted, is_uninformed):
    voter = Voter(me="a", terms={SLOT: (1, "b")} if has_voted else {})
    for version, members in lists.items():
        voter.set_voters(version, members, 0.0)
    assert voter.is_uninformed(10.0) == is_uninformed
