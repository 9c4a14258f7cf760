"""After a boot, voters wait for an extension that they may have forgotten, but no longer."""

import pytest

from node.lease.manager import LeaseManager
from node.lease.protocol import EXTENDED_LEASE_MAX, LeaseReport, Voter
from tests.node.lease.bids import bid


def boot(name, now):
    voter = Voter(me=name, version=1, voters=frozenset("abc"), site_devices=frozenset("abcd"))
    voter.restore_votes(None, None, now)
    return LeaseManager(me=name, voter=voter)


@pytest.fixture
def site():
    return {name: boot(name, 0.0) for name in "abcd"}


def first_lease_at(site, start, reachable):
    return next(now for now in range(start, start + 99) if bid(site, "b", 2, now, reachable))


def test_a_complete_site_waits_only_one_lease(site):
    assert first_lease_at(site, 0, "acd") == 8


@pytest.mark.parametrize("reachable", ["cd", "ac"])
def test_a_silent_device_may_hold_an_extension_even_if_it_is_no_voter(site, reachable):
    assert first_lease_at(site, 0, reachable) == 62


def test_a_device_that_fails_after_its_answer_delays_nothing(site):
    bid(site, "c", 0, 1.0, "abd")
    assert first_lease_at(site, 1, "c") == 8


def test_one_voter_that_stayed_up_ends_the_wait(site):
    site["b"] = boot("b", 100.0)
    assert first_lease_at(site, 100, "c") == 108


def test_restored_voters_wait_for_the_reported_extension(site):
    assert bid(site, "a", 1, 99.0, "bc")
    site["a"].restart_grace = 20
    assert bid(site, "a", 1, 100.0, "bc")
    site.update({name: boot(name, 101.0) for name in "bc"})
    bid(site, "c", 0, 101.0, "abd")
    assert first_lease_at(site, 101, "c") == 122


def test_answers_to_an_earlier_survey_do_not_count(site):
    earlier = site["b"].voter.survey.number
    site["b"] = boot("b", 1.0)
    site["b"].receive("a", LeaseReport(earlier, 0.0), 1.0)
    assert first_lease_at(site, 1, "cd") == 62


def test_queries_end_with_the_last_answer_or_the_longest_extension(site):
    bid(site, "a", 0, 1.0, "bcd")
    bid(site, "b", 0, 1.0, "cd")
    assert site["a"].next_request_time(1.0) is None
    assert site["b"].next_request_time(1.0) is not None
    assert site["b"].next_request_time(EXTENDED_LEASE_MAX) is None
