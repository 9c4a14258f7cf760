"""A device that asked for a lease in vain must go on voting for its holder."""

import pytest

from node.lease.manager import LeaseManager
from node.lease.protocol import Voter
from tests.node.lease.bids import SLOT, bid


@pytest.fixture
def site():
    voters = {each: Voter(me=each, version=1, voters=frozenset("abc")) for each in "abc"}
    return {name: LeaseManager(me=name, voter=voter) for name, voter in voters.items()}


@pytest.mark.parametrize("terms", [(2,), (3,), (3, 4)])
def test_a_former_holder_renews_its_successors_lease_after_a_lost_bid(site, terms):
    assert bid(site, "a", 1, 0.0, "bc")
    assert bid(site, "b", 2, 10.0, "c")
    for term in (*terms, 0):
        assert not bid(site, "a", term, 11.0, "bc")
    bid(site, "b", 2, 15.0, "a")
    assert SLOT in site["b"].held_leases(20.0)


@pytest.mark.parametrize("winner", ["a", "c"])
def test_a_term_that_was_used_is_never_forgotten(site, winner):
    assert not bid(site, "a", 3, 0.0, "")
    assert bid(site, winner, 4, 10.0, "ac")
    assert not bid(site, "a", 5, 20.0, "")
    bid(site, "a", 0, 21.0, "")
    assert not bid(site, "b", 4, 30.0, "a")
    assert bid(site, "b", 5, 31.0, "a")


def test_a_denied_renewal_releases_no_votes_while_the_lease_is_valid(site):
    assert bid(site, "a", 1, 0.0, "bc")
    for name in "bc":
        site[name].voter.set_voters(2, "abcd", 1.0)
    assert bid(site, "a", 1, 4.0, "bc")
    assert site["a"].was_lease_recently_denied
    assert bid(site, "a", 1, 4.1, "bc")
    assert all(SLOT in each.voter.promises for each in site.values())
