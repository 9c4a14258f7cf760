"""Resolution of a function's MQTT broker."""

import pytest

from edge.model import Serve
from edge.model.mqtt_trigger import MqttTriggerSource
from edge.services.policy import Service, ServiceRecord
from node.functions import broker_lookup
from node.network.nft_table import TEST_CONNECTION_MARK

SERVICE = Service(
    deployment="site", workload="broker", address="10.9.8.7", serves=(Serve(port=1883),)
)
REACHED = (ServiceRecord(name="broker", address=SERVICE.address, service=SERVICE),)
TABLE = {"replicas": {"10.9.8.7 . tcp . 1883 . 5": "240.0.5.2 . 1883"}}


@pytest.mark.parametrize(
    ("source", "table", "expected"),
    [
        (
            MqttTriggerSource("broker", 1883, "a"),
            TABLE,
            broker_lookup.BrokerAddress("240.0.5.2", 1883, TEST_CONNECTION_MARK),
        ),
        (MqttTriggerSource("broker", 1883, "a"), {}, "waiting for site/broker"),
        (MqttTriggerSource("broker", 8883, "a"), TABLE, "site/broker does not serve port 8883"),
        (MqttTriggerSource("10.0.0.1", 1, "a"), TABLE, broker_lookup.BrokerAddress("10.0.0.1", 1)),
        (MqttTriggerSource("mqtt.lan", 1, "a"), TABLE, broker_lookup.BrokerAddress("mqtt.lan", 1)),
        (
            MqttTriggerSource("other", 1, "a"),
            TABLE,
            "the workload may not call the MQTT broker other: add `serves`",
        ),
    ],
)
def test_returns_the_address_or_the_reason(source, table, expected):
    result = broker_lookup.find_broker(source, REACHED, table)
    assert result.startswith(expected) if isinstance(expected, str) else result == expected
