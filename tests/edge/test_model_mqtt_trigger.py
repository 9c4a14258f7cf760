"""Parsing of ``mqtt://`` trigger URLs."""

import pytest

from edge.model import mqtt_trigger
from edge.model.mqtt_trigger import MqttTriggerSource


@pytest.mark.parametrize(
    ("text", "source"),
    [
        ("mqtt://broker/press/+/done", MqttTriggerSource("broker", 1883, "press/+/done")),
        ("mqtt://10.0.0.1:8883/a", MqttTriggerSource("10.0.0.1", 8883, "a")),
        ("mqtt://broker/a%20b/#", MqttTriggerSource("broker", 1883, "a b/#")),
        ("mqtts://broker/a@b", MqttTriggerSource("broker", 8883, "a@b", has_tls=True)),
        ("mqtt://broker/#", MqttTriggerSource("broker", 1883, "#")),
        ("mqtt://broker//a", MqttTriggerSource("broker", 1883, "/a")),
    ],
)
def test_parses_broker_and_topic_filter(text, source):
    assert mqtt_trigger.parse_trigger_url(text) == source


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("broker/press", "cannot subscribe to"),
        ("http://broker/press", "cannot subscribe to"),
        ("mqtt://broker", "the topic must have 1 to"),
        ("mqtt://broker/", "the topic must have 1 to"),
        ("mqtt://broker/a+/b", "+ must be a whole level"),
        ("mqtt://broker/a%23/b", "# must be the whole last"),
        ("mqtt://broker/a#", "# must be the whole last"),
        ("mqtt://me:secret@broker/a", "cannot use credentials"),
        ("MQTTS://broker/a", "cannot subscribe to"),
        ("mqtt://broker:x/a", "cannot read"),
        (f"mqtt://broker/{'a' * 2000}", "the topic must have 1 to"),
    ],
)
def test_rejects_an_invalid_url_with_an_example(text, expected):
    with pytest.raises(ValueError, match="mqtt://broker/press") as caught:
        mqtt_trigger.parse_trigger_url(text)
    assert expected in str(caught.value)
