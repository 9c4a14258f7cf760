"""Home Assistant MQTT discovery: each fleet device appears as a read-only device.

The broker retains one message per device that lists its sensors and their state topics,
which are the ordinary telemetry topics. There is no command topic, so Home Assistant
cannot change the fleet.

Home Assistant executes the templates in these messages, so text from a device never
becomes part of a template.
"""

from collections.abc import Iterable, Mapping

import msgspec

from edge import topics
from edge.mqtt.messages import Versions
from edge.names import FleetName, NodeName
from edge.telemetry.keys import METRICS_BY_NAME, MetricDefinition
from edge.trust import Ledger
from hub.fleet.devices import DeviceStatus
from hub.fleet.retained import RetainedMessage

INTEGRATION_KIND = "home-assistant"
DiscoveryJson = dict[str, object]
SENSOR_NAMES: Mapping[str, str] = {
    "cpu_percent": "Processor",
    "load_1m": "Load",
    "mem_used_bytes": "Memory used",
    "mem_total_bytes": "Memory",
    "disk_free_bytes": "Disk free",
    "disk_total_bytes": "Disk",
    "inodes_free_percent": "Inodes free",
    "temp_c": "Temperature",
    "throttled_percent": "Throttled",
    "uptime_s": "Running for",
    "clock_offset_s": "Clock offset",
    "net_rx_bytes": "Received",
    "net_tx_bytes": "Sent",
    "mesh_relayed_bytes": "Relayed heartbeats",
    "disk_written_bytes": "Written to disk",
}
"""The display name of each metric in Home Assistant. Other metrics are shown by their key."""
SENSOR_FORMATS: Mapping[str, tuple[str, DiscoveryJson]] = {
    "%": ("", {"unit_of_measurement": "%", "suggested_display_precision": 1}),
    "°C": ("", {"unit_of_measurement": "°C", "device_class": "temperature"}),
    "bytes": (
        " / 1000000",
        {
            "unit_of_measurement": "MB",
            "device_class": "data_size",
            "suggested_display_precision": 0,
        },
    ),
    "seconds": ("", {"unit_of_measurement": "s", "device_class": "duration"}),
    "uptime_s": (
        " / 3600",
        {"unit_of_measurement": "h", "device_class": "duration", "suggested_display_precision": 1},
    ),
}
"""How Home Assistant scales and displays a value, by metric name or unit.

Without this, it would show raw numbers such as 270,553,174,016 B.
"""


def was_ever_enabled(ledger: Ledger) -> bool:
    """Return whether the integration was ever on; if so, the broker may retain its messages."""
    return any(each.kind == INTEGRATION_KIND for each in ledger.integrations.values())


def is_enabled(ledger: Ledger) -> bool:
    """Return whether the integration is on."""
    integrations = ledger.integrations.values()
    return any(each.kind == INTEGRATION_KIND and each.is_on for each in integrations)


def retained_messages(
    ledger: Ledger, device: DeviceStatus, metric_keys: Iterable[str], release: str
) -> tuple[RetainedMessage, ...]:
    """Return the messages that the broker should retain for a device.

    ``metric_keys`` are the metrics that the device reports; ``release`` is the hub's
    version.
    """
    fleet = FleetName(ledger.fleet)
    node = device.name
    topic_names = (topics.home_assistant(fleet, node), topics.versions(fleet, node))
    if not is_enabled(ledger) or device.is_revoked:
        return tuple(RetainedMessage(topic=each) for each in topic_names)
    payloads = (
        discovery_payload(fleet, device, metric_keys, release),
        Versions(installed_version=device.agent_version or None, latest_version=release),
    )
    return tuple(
        RetainedMessage(topic=topic, text=msgspec.json.encode(text))
        for topic, text in zip(topic_names, payloads, strict=True)
    )


def discovery_payload(
    fleet: FleetName, device: DeviceStatus, metric_keys: Iterable[str], release: str
) -> DiscoveryJson:
    """Return a device's discovery payload: its sensors and their state topics.

    https://www.home-assistant.io/integrations/mqtt/#device-discovery-payload
    """
    node = device.name
    # Without a command topic, the update entity has no install button.
    update: DiscoveryJson = {"platform": "update", "name": "edge-node"}
    components = {"update": update | {"state_topic": topics.versions(fleet, node)}}
    reported = frozenset(metric_keys)
    for key, metric in METRICS_BY_NAME.items():
        if key in reported and "device" in metric.subjects:
            components[key] = _sensor(fleet, node, metric)
    for name, component in components.items():
        component["unique_id"] = f"tutti_{fleet}_{node}_{name}"
    return {
        "device": {
            "identifiers": [f"tutti_{fleet}_{node}"],
            "name": node,
            "manufacturer": "Tutti",
            "model": f"device of fleet {fleet}",
            "suggested_area": device.site,
            "sw_version": device.agent_version,
        },
        "origin": {"name": "Tutti", "sw_version": release},
        "availability_topic": topics.status(fleet, node),
        "availability_template": "{{ value_json.state }}",
        "components": components,
    }


def _sensor(fleet: FleetName, node: NodeName, key: MetricDefinition) -> DiscoveryJson:
    """Return a metric's Home Assistant sensor.

    If a message omits the metric, the sensor keeps its value: rates are missing after each start.
    A missing temperature means that the thermometer has failed, so it becomes unknown.
    """
    missing = "None" if key.name == "temp_c" else "''"
    scale, options = SENSOR_FORMATS.get(key.name) or SENSOR_FORMATS.get(key.unit, ("", {}))
    value = f"value_json.{key.name}"
    return {
        "platform": "sensor",
        "name": SENSOR_NAMES.get(key.name, key.name),
        "state_topic": topics.telemetry_system(fleet, node),
        "value_template": f"{{{{ {value}{scale} if {value} is defined else {missing} }}}}",
        "state_class": "total_increasing" if key.kind == "counter" else "measurement",
        "entity_category": "diagnostic",
        **options,
    }
