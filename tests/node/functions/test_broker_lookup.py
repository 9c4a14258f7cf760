"""Where a function's broker is."""

import pytest

from edge.model import Serve
from edge.runs.mqtt_trigger import MessageSource
from edge.services.policy import Service, ServiceRecord
from node.functions import broker_lookup
from node.network.nft_table import PROBE_MARK

SERVICE = Service(
    deployment="site", workload="broker", address="10.9.8.7", serves=(Serve(port=1883),)
)
REACHED = (ServiceRecord(name="broker", address=SERVICE.address, service=SERVICE),)
HELD = {"replicas": {"10.9.8.7 . tcp . 1883 . 5": "240.0.5.2 . 1883"}}


@pytest.mark.parametrize(
    ("source", "held", "found"),
    [
        (
            MessageSource("broker", 1883, "a"),
            HELD,
            broker_lookup.BrokerAddress("240.0.5.2", 1883, PROBE_MARK),
        ),
        (MessageSource("broker", 1883, "a"), {}, "waiting for site/broker"),
        (MessageSource("broker", 8883, "a"), HELD, "site/broker does not serve port 8883"),
        (MessageSource("10.0.0.1", 1, "a"), HELD, broker_lookup.BrokerAddress("10.0.0.1", 1)),
        (MessageSource("mqtt.lan", 1, "a"), HELD, broker_lookup.BrokerAddress("mqtt.lan", 1)),
        (MessageSource("other", 1, "a"), HELD, "may not call other: add `serves` there, or"),
    ],
)
def test_a_broker_is_found_or_it_is_said_why_not(source, held, found):
    """By the name that a container of the function would use."""
    told = broker_lookup.find_broker(source, REACHED, held)
    assert told.startswith(found) if isinstance(found, str) else told == found
