from hub.dashboard.model import failures
from hub.dashboard.model.failures import DeviceFailure, ReplicaTakeover
from hub.dashboard.parts import timeline
from hub.dashboard.parts.timeline import FailoverTimeline
from tests.support import corner_shops


def drawn() -> FailoverTimeline:
    """The score of the loss in the design."""
    (loss,) = failures.find_failures(corner_shops.happened())
    found = timeline.build_timeline(loss, ["till"])
    assert found is not None
    return found


def test_a_score_tells_each_step_at_its_second() -> None:
    """A tenth of the width is more than a second."""
    found = drawn()
    assert [(each.second, each.title) for each in found.steps] == [
        (0.0, "till-2 is last seen."),
        (0.9, "6 neighbours agree: it is dead."),
        (1.6, "prices.7 answers on till-3."),
        (8.1, "queue.7 answers on till-1."),
    ]
    assert [each.place for each in found.steps] == [16.67, 24.17, 30.0, 84.17]


def test_every_device_has_its_stave() -> None:
    """The lost one first, then who took its work, then everybody else."""
    found = drawn()
    assert [(each.name, each.lanes) for each in found.tracks] == [
        ("till-2", 3),
        ("till-3", 1),
        ("till-1", 1),
        ("4 others", 1),
    ]
    assert found.height == 3 * 24 + 8 + 3 * (24 + 8)


def test_what_cannot_move_is_down_until_the_device_is_back() -> None:
    """It has no hop to anywhere."""
    (bound,) = [each for each in drawn().gaps if each.hop_to is None]
    assert (bound.text, bound.ends) == ("down until till-2 is back", 100.0)


def test_without_seconds_there_is_no_score() -> None:
    """Devices of older releases tell none, and nothing is guessed."""
    loss = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=0.0, reason="")
    assert timeline.build_timeline(loss, ["web"]) is None


def test_what_does_not_answer_yet_is_not_green() -> None:
    """Its new device may have taken it over in vain."""
    loss = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=1.0, reason="")
    loss.moves["web/web.1"] = ReplicaTakeover(slot="web/web.1", node="n2", taken_after=1.0)
    before, after = timeline.build_timeline(loss, []).bars
    assert (before.kind, after.kind) == ("movable", "fixed")


def test_a_slow_takeover_fits() -> None:
    """The score is as long as it has to be."""
    loss = DeviceFailure(peer="n1", site="home", at=1.0, dead_after=1.0, reason="")
    loss.moves["web/web.1"] = ReplicaTakeover(
        slot="web/web.1", node="n2", taken_after=1.0, served_after=50.0
    )
    found = timeline.build_timeline(loss, [])
    assert found.until == 60.0
    assert max(each.place for each in found.steps) < 100
