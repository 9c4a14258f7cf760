"""The reconciler's wake-up event."""

from node.desired.wakeup import Wakeup


async def test_plan_request_wakes_without_an_observation():
    wakeup = Wakeup(needs_observation=False)
    wakeup.request_replan()
    await wakeup.wait(60.0)
    assert not wakeup.needs_observation


async def test_observation_request_overrides_a_plan_request():
    wakeup = Wakeup(needs_observation=False)
    wakeup.request_replan()
    wakeup.request_container_refresh()
    await wakeup.wait(60.0)
    assert wakeup.needs_observation


async def test_timeout_requests_an_observation():
    wakeup = Wakeup(needs_observation=False)
    await wakeup.wait(0.0)
    assert wakeup.needs_observation


async def test_request_during_a_pass_applies_to_the_next():
    wakeup = Wakeup(needs_observation=False)
    wakeup.clear()
    wakeup.request_container_refresh()
    await wakeup.wait(0.0)
    assert wakeup.needs_observation
