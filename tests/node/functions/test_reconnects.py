"""The delays between connection attempts."""

import pytest

from edge.mqtt.events import Disconnected
from node.functions import reconnects
from node.functions.broker_lookup import BrokerAddress


@pytest.mark.parametrize(
    ("host", "is_unreachable", "longest"),
    [("mqtt.example.com", False, 300), ("mqtt.example.com", True, 30), ("10.0.0.9", True, 1)],
)
def test_only_costly_attempts_become_rare(host, is_unreachable, longest):
    address = BrokerAddress(host, 1883)
    end = Disconnected(reason="", is_unreachable=is_unreachable)
    delay = 0.0
    for _ in range(20):
        delay = reconnects.next_delay(delay, address, end, lasted=1)
    assert delay == longest
    assert reconnects.next_delay(delay, address, Disconnected(reason=""), lasted=600) == 1
