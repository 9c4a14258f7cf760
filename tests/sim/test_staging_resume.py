"""A rollout that paused for a failure goes on when the operator says resume.

Hub and devices are the real ones; the word is what `edgectl` would sign by what the hub
shows.
"""

import msgspec
import pytest

from edge.ctl.hub.rollout_views import RolloutView
from edge.ctl.rollout import control, rollout_text
from edge.rollout.shapes import Rollout, Wave
from edge.sim import fleet
from hub.api import rollout_rows
from tests.support.shop import LIMITS, Shop

REST = Wave(share=10_000)
ALL = ("n1", "n2", "n3", "n4", "n5", "n6")
SOON = LIMITS.progress_deadline / 2
"""Seconds; what goes on only when the patience is over does not go on."""


class Desk:
    """An operator at a shop whose version 2 is bad on some devices."""

    def __init__(self, limits: Rollout, *bad: str) -> None:
        self.shop, self.words = Shop(), 0
        self.shop.deploy(2, fallback=1, limits=limits)
        self.newest = self.shop.world.monitor.signed["web", 2]
        self.shop.breaks(2, *bad)

    def stage(self) -> RolloutView:
        """Return the rollout as the API shows it."""
        state, now = self.shop.world.hub.state, self.shop.world.kernel.now
        shown = rollout_rows.take_snapshot(state, fleet.START_TIME + now)
        return msgspec.convert(
            rollout_rows.rollout_row(shown, "web"), RolloutView, from_attributes=True
        )

    def paused(self) -> None:
        """Wait until it stands still."""
        self.shop.until(lambda: self.shop.phase() == "paused")

    def say(self, action: control.RolloutAction) -> str:
        """Sign a word unless it is refused; return why it is."""
        stage = self.stage()
        is_unproved = control.lacks_health_proofs(stage, self.newest)
        refused = control.rejection_reason(stage, action, 2, is_unproved=is_unproved)
        if not refused:
            self.words += 1
            wave = control.wave_to_open(stage, action, None, is_unproved=is_unproved)
            self.shop.say(action, self.words, target=2, wave=wave)
        return refused


def pausing(*waves: Wave, **changes: object) -> Rollout:
    """Return limits under which nothing goes back without a person."""
    return msgspec.structs.replace(LIMITS, waves=waves, on_failure="pause", **changes)


@pytest.mark.parametrize(
    ("waves", "bad"),
    [
        pytest.param((Wave(nodes=("n2",)), REST), ("n2",), id="one device"),
        pytest.param((Wave(nodes=("n2", "n3")), REST), ("n2", "n3"), id="all failed"),
        pytest.param((Wave(nodes=ALL[:4]), REST), ("n1", "n2", "n4"), id="most failed"),
        pytest.param((Wave(nodes=ALL[:3]), REST), ("n1",), id="one of three failed"),
        pytest.param((Wave(nodes=("n2",)), Wave(share=1), REST), ("n2",), id="an empty wave next"),
        pytest.param(
            (Wave(nodes=("n2",)), Wave(nodes=("n3", "n4")), REST),
            ("n2", "n3", "n4"),
            id="the next wave fails, too",
        ),
        pytest.param((REST,), ("n1", "n5"), id="one wave"),
    ],
)
def test_it_goes_on_without_what_failed(waves: tuple[Wave, ...], bad: tuple[str, ...]) -> None:
    """Every resume leads to a proof or to another failure, and soon."""
    desk = Desk(pausing(*waves), *bad)
    for _ in bad:
        if desk.shop.phase() == "done":
            break
        desk.paused()
        assert desk.say("resume") == ""
        desk.shop.until(lambda: desk.shop.phase() != "paused", within=SOON)
        desk.shop.until(lambda: desk.shop.phase() in {"paused", "done"}, within=SOON)
    assert desk.shop.phase() == "done"
    desk.shop.until(
        lambda: desk.shop.versions() == {node: [1 if node in bad else 2] for node in ALL}
    )


def test_one_resume_opens_one_wave() -> None:
    """What is unproved runs on a few more, and pauses when it fails there."""
    waves = (Wave(nodes=("n2",)), Wave(nodes=("n3",)), REST)
    desk = Desk(pausing(*waves), *ALL)
    desk.paused()
    assert desk.say("resume") == ""
    desk.shop.until(lambda: desk.shop.wave() == 1, within=SOON)
    desk.paused()
    assert {unit.node for unit in desk.shop.units() if unit.bad} == {"n2", "n3"}


def test_who_is_away_after_a_resume_is_said_with_the_word_that_helps() -> None:
    """One of two failed, the other one lost its power: a promote does without."""
    desk = Desk(pausing(Wave(nodes=("n2", "n3")), REST, healthy_for=60.0), "n2")
    desk.paused()
    assert desk.say("resume") == ""
    desk.shop.until(lambda: 2 in desk.shop.versions()["n3"])
    assert rollout_text.offline_hint(desk.stage()) == ()
    desk.shop.world.nodes["n3"].kill()
    desk.shop.until(lambda: rollout_text.offline_hint(desk.stage()) != ())
    assert desk.say("promote") == ""
    desk.shop.until(lambda: desk.shop.wave() == 1, within=SOON)


def test_what_failed_during_a_pause_goes_on_by_a_promote_only() -> None:
    """Nobody may have looked at it."""
    desk = Desk(pausing(Wave(nodes=("n2",)), REST), "n2")
    desk.shop.until(lambda: any(unit.assigned == 2 for unit in desk.shop.units()))
    assert desk.say("pause") == ""
    desk.shop.until(lambda: any(unit.bad for unit in desk.shop.units()))
    assert "it failed on n2 while paused" in desk.say("resume")
    assert desk.say("promote") == ""
    desk.shop.until(lambda: desk.shop.phase() == "done")


def test_two_sets_go_on_to_the_promote_where_one_failed() -> None:
    """The others have theirs."""
    limits = pausing(REST, strategy="blue-green")
    desk = Desk(limits, "n2")
    desk.paused()
    assert desk.say("resume") == ""
    desk.shop.until(lambda: desk.shop.phase() == "promotable", within=SOON)


def test_what_failed_everywhere_does_not_go_on() -> None:
    """It is said at once, with the words that work."""
    limits = pausing(REST, strategy="blue-green")
    desk = Desk(limits, *ALL)
    desk.shop.until(lambda: all(unit.bad for unit in desk.shop.units()))
    desk.paused()
    for action in ("resume", "promote"):
        refused = desk.say(action)  # type: ignore[arg-type]
        assert "it failed everywhere; `edgectl rollout abort web`" in refused
    assert desk.say("abort") == ""
    desk.shop.until(lambda: desk.shop.phase() == "aborted")
