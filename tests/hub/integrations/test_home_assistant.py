from typing import Any

import msgspec
from jinja2 import Template

from edge.documents import Integration, schemas
from edge.trust import Accepted, Ledger, judge
from hub.fleet import devices
from hub.fleet.devices import DeviceStatus
from hub.integrations import home_assistant
from tests.support import builders
from tests.support.builders import NOW, Device, signed

N1 = Device("n1")
DISCOVERY = "homeassistant/device/shop-n1/config"
VERSIONS = "edge/v1/shop/nodes/n1/versions"
HOME = builders.integration("home", kind="home-assistant", token="")


def ledger(*integrations: Integration) -> Ledger:
    """Return a fleet with n1 and these integrations."""
    return builders.ledger_of([*builders.enrolled(N1), *(signed(each) for each in integrations)])


def n1(fleet: Ledger, release: str = "0.1.0") -> DeviceStatus:
    """Return a device that reports this release."""
    payload = schemas.encode_capabilities(schemas.newest_schema(), release)
    latest = devices.to_received_report(builders.report(N1, schemas=payload), NOW, None)
    signals = devices.LivenessData(reports={N1.id: latest})
    result = devices.device_status(fleet, signals, "n1", NOW)
    assert result is not None
    return result


def retained(fleet: Ledger, *metric_keys: str, release: str = "0.1.0") -> dict[str, Any]:
    """Return the retained payload of each topic; None clears the topic."""
    result = home_assistant.retained_messages(fleet, n1(fleet, release), metric_keys, "0.2.0")
    return {each.topic: msgspec.json.decode(each.text or b"null") for each in result}


def test_discovery_has_a_sensor_per_device_metric_and_no_commands() -> None:
    result = retained(ledger(HOME), "temp_c", "cpu_percent", "shop/web/cpu_percent", "odd")
    payload = result[DISCOVERY]
    assert list(payload["components"]) == ["update", "cpu_percent", "temp_c"]
    sensor = payload["components"]["temp_c"]
    assert sensor["state_topic"] == "edge/v1/shop/nodes/n1/telemetry/system"
    assert sensor["device_class"] == "temperature"
    assert payload["device"]["name"] == "n1"
    assert "command" not in msgspec.json.encode(payload).decode()


def test_sensors_convert_to_readable_units() -> None:
    """A missing metric renders as empty text, which Home Assistant ignores."""
    components = retained(ledger(HOME), "disk_free_bytes", "uptime_s")[DISCOVERY]["components"]
    disk, uptime = components["disk_free_bytes"], components["uptime_s"]
    assert (disk["unit_of_measurement"], uptime["unit_of_measurement"]) == ("MB", "h")
    template = Template(disk["value_template"])
    assert template.render(value_json={"disk_free_bytes": 1_500_000}) == "1.5"
    assert template.render(value_json={}) == ""


def test_publishes_the_installed_and_latest_version() -> None:
    newer = {"installed_version": "0.1.0", "latest_version": "0.2.0"}
    assert retained(ledger(HOME))[VERSIONS] == newer
    assert retained(ledger(HOME), release="")[VERSIONS]["installed_version"] is None


def test_device_text_never_becomes_a_template() -> None:
    """Home Assistant would execute it."""
    template = "{{ 7 * 7 }}"
    payload = retained(ledger(HOME), "temp_c", release=template)[DISCOVERY]
    assert payload["device"].pop("sw_version") == template
    assert "7 * 7" not in msgspec.json.encode(payload).decode()


def test_clears_messages_when_disabled_or_revoked() -> None:
    off = builders.integration("home", 2, kind="home-assistant", token="", is_on=False)
    assert retained(ledger(HOME, off)) == {DISCOVERY: None, VERSIONS: None}
    gone = ledger(HOME)
    revoked = judge(signed(builders.revocation(devices=(N1.id,))), gone, NOW)
    assert isinstance(revoked, Accepted)
    gone.record(revoked)
    assert retained(gone) == {DISCOVERY: None, VERSIONS: None}


def test_was_ever_enabled_ignores_other_integrations() -> None:
    assert home_assistant.was_ever_enabled(ledger(HOME))
    assert not home_assistant.was_ever_enabled(ledger(builders.integration()))


def test_every_device_metric_has_a_sensor_name() -> None:
    own = {name for name, row in home_assistant.METRICS_BY_NAME.items() if "device" in row.subjects}
    assert own == home_assistant.SENSOR_NAMES.keys()


def test_missing_temperature_becomes_unknown() -> None:
    sensor = retained(ledger(HOME), "temp_c")[DISCOVERY]["components"]["temp_c"]
    assert Template(sensor["value_template"]).render(value_json={}) == "None"
