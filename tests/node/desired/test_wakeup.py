"""The bell: rung twice is once, and silence wants a look."""

from node.desired.wakeup import Wakeup


async def test_ringing_ends_the_wait():
    """A plan on what was seen needs no look."""
    bell = Wakeup(needs_observation=False)
    bell.request_plan()
    await bell.wait(60.0)
    assert not bell.needs_observation


async def test_a_look_is_remembered():
    """The stronger wish wins."""
    bell = Wakeup(needs_observation=False)
    bell.request_plan()
    bell.request_observation()
    await bell.wait(60.0)
    assert bell.needs_observation


async def test_silence_wants_a_look():
    """Now and then everything is looked at."""
    bell = Wakeup(needs_observation=False)
    await bell.wait(0.0)
    assert bell.needs_observation


async def test_what_is_rung_during_a_turn_is_for_the_next():
    """Nothing is lost between two turns."""
    bell = Wakeup(needs_observation=False)
    bell.clear()
    bell.request_observation()
    await bell.wait(0.0)
    assert bell.needs_observation
