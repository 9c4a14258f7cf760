"""The reconciler's wake-up event."""

from node.desired.wakeup import Wakeup


async def test_plan_request_wakes_without_an_observation():
    wakeup = Wakeup(needs_observation=False)
    wakeup.request_plan()
    await wakeup.wait(60.0)
    assert not wakeup.needs_observation


async def test_observation_request_overrides_a_plan_request():
    wakeup = Wakeup(needs_observation=False)
    wakeup.request_plan()
    wakeup.request_observation()
    await wakeup.wait(60.0)
    assert wakeup.needs_observation


async def test_timeout_requests_an_observation():
    wakeup = Wakeup(needs_observation=False)
    await wakeup.wait(0.0)
    assert wakeup.needs_observation


async def test_request_during_a_pass_applies_to_the_next():
    wakeup = Wakeup(needs_observation=False)
    wakeup.clear()
    wakeup.request_observation()
    await wakeup.wait(0.0)
    assert wakeup.needs_observation
