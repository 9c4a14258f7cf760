from hub.dashboard.model import failures
from hub.dashboard.model.failures import DeviceFailure, ReplicaFailover
from hub.dashboard.parts import timeline
from hub.dashboard.parts.timeline import FailoverTimeline
from tests.support import corner_shops


def example_timeline() -> FailoverTimeline:
    """Return the timeline of the example fleet's device failure."""
    (failure,) = failures.find_failures(corner_shops.fault_events())
    result = timeline.build_timeline(failure, ["till"])
    assert result is not None
    return result


def test_steps_have_their_time_and_position() -> None:
    result = example_timeline()
    assert [(each.second, each.title) for each in result.steps] == [
        (0.0, "till-2 is last seen."),
        (0.9, "6 neighbours agree: it is dead."),
        (1.6, "prices/prices.7 answers on till-3."),
        (8.1, "payments/queue.7 answers on till-1."),
    ]
    assert [each.place for each in result.steps] == [16.67, 24.17, 30.0, 84.17]


def test_tracks_are_the_failed_device_then_standbys_then_others() -> None:
    result = example_timeline()
    assert [(each.name, each.lanes) for each in result.tracks] == [
        ("till-2", 3),
        ("till-3", 1),
        ("till-1", 1),
        ("4 others", 1),
    ]
    assert result.height == 3 * 24 + 8 + 3 * (24 + 8)


def test_bound_replica_is_down_until_the_device_is_back() -> None:
    (bound,) = [each for each in example_timeline().gaps if each.hop_to is None]
    assert (bound.text, bound.ends) == ("down until till-2 is back", 100.0)


def test_no_timeline_without_timings() -> None:
    """Devices of older releases report none."""
    failure = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=0.0, reason="")
    assert timeline.build_timeline(failure, ["web"]) is None


def test_replica_that_does_not_serve_yet_is_not_green() -> None:
    failure = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=1.0, reason="")
    failure.moves["web/web.1"] = ReplicaFailover(slot="web/web.1", node="n2", taken_after=1.0)
    before, after = timeline.build_timeline(failure, []).bars
    assert (before.kind, after.kind) == ("movable", "fixed")


def test_timeline_extends_to_fit_a_slow_takeover() -> None:
    failure = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=1.0, reason="")
    failure.moves["web/web.1"] = ReplicaFailover(
        slot="web/web.1", node="n2", taken_after=1.0, served_after=50.0
    )
    result = timeline.build_timeline(failure, [])
    assert result.until == 60.0
    assert max(each.place for each in result.steps) < 100
