from hypothesis import given
from hypothesis import strategies as st

from netmesh import failure_detector
from netmesh.failure_detector import LinkQualityEstimate, PeerFailureCheck


def failure_check(
    loss: float = failure_detector.LOSS_RATE_MIN, **unanswered: int
) -> PeerFailureCheck:
    """Return a failure check that began at 0, with these unanswered probes."""
    check = PeerFailureCheck(began_at=0.0, probing_since=0.0, loss=loss, gap=0.06)
    for via, count in unanswered.items():
        check.unanswered[via] = count
    return check


@given(st.floats(0.05, 0.75), st.integers(0, 40), st.integers(0, 40))
def test_a_lossy_network_needs_more_missed_probes(loss, direct, peer):
    here = failure_check(loss, direct=direct, peer=peer).suspicion_score
    assert (
        here
        <= failure_check(failure_detector.LOSS_RATE_MIN, direct=direct, peer=peer).suspicion_score
        + 1e-9
    )
    assert here <= failure_check(loss, direct=direct + 1, peer=peer).suspicion_score


def test_silence_without_missed_probes_is_not_death():
    """This device may have been asleep."""
    assert not failure_detector.is_dead(failure_check(), 1e6, 1e6, 0.0)
    assert failure_detector.is_dead(failure_check(direct=10), 1.3, 1.3, 0.0)


def test_missed_probes_without_enough_time_are_not_death():
    """A busy device replies late."""
    hasty = failure_check(direct=100)
    hasty.confirmed_by.update({"a", "b", "c", "d"})
    assert not failure_detector.is_dead(hasty, failure_detector.DEAD_TIMEOUT_MIN - 0.01, 2.0, 0.0)
    assert not failure_detector.is_dead(
        hasty, 2.0, failure_detector.MIN_PROBE_TIME_BEFORE_DEAD - 0.01, 0.0
    )


def test_confirmations_shorten_the_silence_down_to_the_minimum():
    waits = [failure_detector.dead_peer_timeout(count) for count in range(20)]
    assert waits == sorted(waits, reverse=True)
    assert waits[0] == failure_detector.DEAD_TIMEOUT_MAX
    assert waits[-1] == failure_detector.DEAD_TIMEOUT_MIN


def test_the_estimate_tracks_round_trip_time_and_loss():
    estimate = LinkQualityEstimate()
    assert estimate.timeout() == failure_detector.INITIAL_PROBE_TIMEOUT
    for _ in range(100):
        estimate.record_reply(0.001)
    assert estimate.timeout() == failure_detector.TIMEOUT_MIN
    for number in range(400):
        if number % 2:
            estimate.record_missed_probe()
        else:
            estimate.record_reply(0.2 if number % 4 else 0.4)
    assert 0.35 < estimate.loss < 0.65
    assert 0.5 < estimate.timeout() < 1.2


def test_reset_clears_the_score():
    answered = failure_check(direct=9, peer=9)
    answered.reset(5.0)
    assert answered.suspicion_score == 0.0
    assert not failure_detector.is_dead(answered, 0.0, 5.1, 0.0)


def test_every_available_path_must_be_probed():
    probed = failure_check(direct=9)
    assert failure_detector.has_enough_missed_probes(probed, frozenset({"direct"}))
    assert not failure_detector.has_enough_missed_probes(probed, frozenset({"direct", "broker"}))
    assert "9 directly" in failure_detector.describe_missed_probes(probed, 1.0)
