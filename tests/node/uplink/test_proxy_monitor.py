"""When closed connections count as a proxy's idle timeout."""

import pytest

from edge.errors import ProxyError
from edge.mqtt.events import Disconnected
from node.device.problems import DeviceProblems
from node.uplink.proxy_monitor import ProxyMonitor

FAULT = Disconnected(reason="", proxy_error=ProxyError("proxy-unreachable", "down", "start it"))


def closed(idle):
    return Disconnected(reason="closed", idle_for=idle)


@pytest.mark.parametrize(
    ("events", "keepalive"),
    [
        ((closed(60), closed(61)), 30),
        ((closed(60), closed(200)), 0),
        ((closed(60), FAULT, closed(60)), 0),
        ((closed(4), closed(5), closed(4)), 0),
        ((closed(10),) * 4, 5),
    ],
)
def test_restarts_of_the_proxy_do_not_shorten_the_keepalive(events, keepalive):
    monitor = ProxyMonitor(problems=DeviceProblems())
    for event in events:
        monitor.record_disconnect(event, "proxy.example:3128")
    assert monitor.keepalive == keepalive
