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
PLACE = "homeassistant/device/shop-n1/config"
VERSIONS = "edge/v1/shop/nodes/n1/versions"
HOME = builders.integration("home", kind="home-assistant", token="")


def ledger(*integrations: Integration) -> Ledger:
    """A fleet with n1 and what was switched on."""
    return builders.ledger_of([*builders.enrolled(N1), *(signed(each) for each in integrations)])


def n1(known: Ledger, release: str = "0.1.0") -> DeviceStatus:
    """A device that says its release."""
    said = schemas.encode_capabilities(schemas.newest_schema(), release)
    heard = devices.record_report(builders.report(N1, schemas=said), NOW, None)
    signals = devices.DeviceSignals(reports={N1.id: heard})
    found = devices.device_status(known, signals, "n1", NOW)
    assert found is not None
    return found


def kept(known: Ledger, *figures: str, release: str = "0.1.0") -> dict[str, Any]:
    """What the broker keeps, None for what it should clear."""
    found = home_assistant.retained_messages(known, n1(known, release), figures, "0.2.0")
    return {each.topic: msgspec.json.decode(each.text or b"null") for each in found}


def test_a_device_there_has_a_sensor_for_each_figure() -> None:
    """And no switch: nothing there changes the fleet."""
    found = kept(ledger(HOME), "temp_c", "cpu_percent", "shop/web/cpu_percent", "odd")
    said = found[PLACE]
    assert list(said["components"]) == ["update", "cpu_percent", "temp_c"]
    sensor = said["components"]["temp_c"]
    assert sensor["state_topic"] == "edge/v1/shop/nodes/n1/telemetry/system"
    assert sensor["device_class"] == "temperature"
    assert said["device"]["name"] == "n1"
    assert "command" not in msgspec.json.encode(said).decode()


def test_large_numbers_are_in_units_that_people_say() -> None:
    """A figure that a message lacks is empty text, which changes nothing there."""
    components = kept(ledger(HOME), "disk_free_bytes", "uptime_s")[PLACE]["components"]
    disk, uptime = components["disk_free_bytes"], components["uptime_s"]
    assert (disk["unit_of_measurement"], uptime["unit_of_measurement"]) == ("MB", "h")
    template = Template(disk["value_template"])
    assert template.render(value_json={"disk_free_bytes": 1_500_000}) == "1.5"
    assert template.render(value_json={}) == ""


def test_it_says_that_there_is_a_newer_release() -> None:
    """The hub's own; a device that does not say its release has none."""
    newer = {"installed_version": "0.1.0", "latest_version": "0.2.0"}
    assert kept(ledger(HOME))[VERSIONS] == newer
    assert kept(ledger(HOME), release="")[VERSIONS]["installed_version"] is None


def test_what_a_device_says_is_never_a_template() -> None:
    """Home Assistant would run it."""
    odd = "{{ 7 * 7 }}"
    said = kept(ledger(HOME), "temp_c", release=odd)[PLACE]
    assert said["device"].pop("sw_version") == odd
    assert "7 * 7" not in msgspec.json.encode(said).decode()


def test_switched_off_everything_goes() -> None:
    """So do the messages of a device that was revoked."""
    off = builders.integration("home", 2, kind="home-assistant", token="", is_on=False)
    assert kept(ledger(HOME, off)) == {PLACE: None, VERSIONS: None}
    gone = ledger(HOME)
    revoked = judge(signed(builders.revocation(devices=(N1.id,))), gone, NOW)
    assert isinstance(revoked, Accepted)
    gone.record(revoked)
    assert kept(gone) == {PLACE: None, VERSIONS: None}


def test_who_never_let_it_in_has_nothing_to_clear() -> None:
    """Two messages less for each device and connection."""
    assert home_assistant.was_ever_enabled(ledger(HOME))
    assert not home_assistant.was_ever_enabled(ledger(builders.integration()))


def test_every_figure_of_a_device_has_a_name_for_people() -> None:
    """A new one in the table gets one here."""
    own = {name for name, row in home_assistant.METRICS_BY_NAME.items() if "device" in row.subjects}
    assert own == home_assistant.SENSOR_NAMES.keys()
