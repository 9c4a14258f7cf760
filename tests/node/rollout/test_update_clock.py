"""When a device's clock counts as set for an update window."""

import pytest

from node.rollout.update_clock import HUB_TIME_MAX_AGE, HubTime, UpdateClock
from tests.support.builders import NOW


@pytest.mark.parametrize(
    ("has_ntp", "hub_time", "floor", "expected"),
    [
        (True, None, 0.0, NOW),
        (True, NOW + 3600, 0.0, NOW),
        (False, None, 0.0, None),
        (False, NOW + 240, 0.0, None),
        (False, NOW - 240, 0.0, None),
        (False, NOW + 30, 0.0, NOW + 30),
        (True, None, NOW + 1, None),
        (True, NOW, NOW + 3600, NOW),  # an operator's clock is ahead
    ],
)
def test_clock_is_set_by_ntp_or_confirmed_by_the_hub(has_ntp, hub_time, floor, expected):
    clock = UpdateClock(has_ntp_time=lambda: has_ntp, hub_time=lambda: hub_time)
    assert clock.verified_time(NOW, floor) == expected


def test_hub_time_advances_with_the_uptime_until_it_expires():
    uptime = 100.0
    hub_time = HubTime(lambda: uptime)
    assert hub_time.read() is None
    assert hub_time.is_wanted
    hub_time.record(NOW)
    assert not hub_time.is_wanted
    uptime += 50
    assert hub_time.read() == NOW + 50
    uptime += HUB_TIME_MAX_AGE
    assert hub_time.read() is None
