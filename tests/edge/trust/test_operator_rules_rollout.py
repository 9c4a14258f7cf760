"""Verification of a deployment's rollout settings."""

import pytest

from edge.rollout.shapes import Limit, Wave, Window
from edge.trust import Refused
from tests.support import builders as a
from tests.support.verification import reason, sign_and_verify

FLEET = (a.signed(a.trusted()),)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"waves": (Wave(nodes=("n1",)),)}, "the last wave is not the whole fleet"),
        ({"max_unavailable": Limit(), "order": "stop-first"}, "max_unavailable is 0"),
        ({"window": Window(opens="0 0 30 2 *", lasts=60.0)}, "never opens"),
        ({"window": Window(opens="0 2 * *", lasts=60.0)}, "it has 4 fields"),
    ],
)
def test_rejects_a_rollout_that_could_never_finish(changes, expected):
    verdict = sign_and_verify(
        a.deployment(version=2, rollout=a.rollout(**changes), fallback=1), a.ledger_of(FLEET)
    )
    assert isinstance(verdict, Refused)
    assert verdict.reason == "malformed"
    assert expected in verdict.problem


def test_accepts_a_time_zone_that_is_unknown_here():
    """Another machine may know it; here the window stays closed."""
    window = Window(opens="0 2 * * *", lasts=60.0, zone="Mars/Base")
    staged = a.deployment(rollout=a.rollout(window=window))
    assert reason(staged, a.ledger_of(FLEET)) == "accepted"


@pytest.mark.parametrize("fallback", [2, 3])
def test_the_fallback_must_be_an_earlier_revision(fallback):
    forward = a.deployment(version=2, rollout=a.rollout(), fallback=fallback)
    assert reason(forward, a.ledger_of(FLEET)) == "malformed"
