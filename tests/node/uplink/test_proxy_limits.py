"""The notices of a device whose proxy carries no UDP."""

from unittest.mock import MagicMock

import pytest

from node.device.problems import DeviceProblems
from node.uplink.proxy_limits import ProxyLimitsService


@pytest.mark.parametrize(
    ("uptime", "has_ntp", "gateway", "expected"),
    [
        (10, False, "other", []),
        (400, True, "other", []),
        (400, False, "other", ["proxy-ntp"]),
        (400, True, "me", ["proxy-udp"]),
    ],
)
def test_a_notice_lasts_while_the_device_has_a_proxy(uptime, has_ntp, gateway, expected):
    agent = MagicMock(problems=DeviceProblems())
    agent.ledger.me = "me"
    agent.ledger.plan.doors = [MagicMock(by=gateway)]
    service = ProxyLimitsService(agent, lambda: uptime, lambda: has_ntp)
    service.wake()
    assert [each.kind for each in agent.problems.current() if each.is_limitation] == expected
    agent.device.proxy = None
    service.wake()
    assert not agent.problems.current()


def test_a_stored_exception_that_never_matches_is_reported():
    agent = MagicMock(problems=DeviceProblems())
    agent.device.proxy.no_proxy = ("192.168.1.*",)
    ProxyLimitsService(agent, lambda: 0, lambda: True).wake()
    (problem,) = agent.problems.current()
    assert "192.168.1.0/24" in problem.summary
