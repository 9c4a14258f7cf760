"""A real Home Assistant shows a lab's devices, using the files written by `edgectl`."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from edge import __version__
from tests.support import lan_host
from tests.support.home_assistant import Assistant, assistant
from tests.support.labs import Lab, wait

wait_for = partial(wait, within=900.0)
"""The timeout is in seconds; a device sends metrics every minute."""
FLOWS = "/api/config/config_entries/flow"


@pytest.fixture(scope="module")
def home(lab, desk) -> Iterator[Assistant]:
    """Home Assistant with its MQTT integration set up as in docs/guides/monitoring.md."""
    with assistant(desk, lab.folder / "assistant") as instance:
        add_mqtt(instance, lab, lab.folder / "for-assistant")
        yield instance


def add_mqtt(home: Assistant, lab: Lab, folder: Path) -> None:
    """Fill in the MQTT set-up form, which shows more fields as options are selected."""
    lab.edgectl("integrations", "enable", "home-assistant", "--folder", str(folder))
    flow = home.post(FLOWS, handler="mqtt", show_advanced_options=True)
    form = f"{FLOWS}/{flow['flow_id']}"
    broker = {"broker": f"{lab.prefix}.3", "port": 8883}
    home.post(form, **broker, advanced_options=True)
    settings = {**broker, "set_client_cert": True, "set_ca_cert": "custom"}
    home.post(form, **settings)
    files = {
        "certificate": home.upload(folder / "ca.crt"),
        "client_cert": home.upload(folder / "home-assistant.crt"),
        "client_key": home.upload(folder / "home-assistant.key"),
    }
    result = home.post(form, **settings, **files)
    assert result["type"] == "create_entry", result


def state(home: Assistant, entity: str) -> str:
    """Return an entity's state, or "" if the entity does not exist."""
    return home.states().get(entity, {"state": ""})["state"]


def value(home: Assistant, entity: str) -> float:
    """Return an entity's numeric state, or 0 if it has none yet."""
    text = state(home, entity)
    return float(text) if text[:1].isdigit() else 0.0


def test_device_is_discovered_with_its_metrics(home):
    memory = wait_for(lambda: value(home, "sensor.n1_memory"), "metrics from n1")
    assert memory == pytest.approx(lan_host.memory() / 1_000_000)
    update = home.states()["update.n1_edge_node"]
    assert update["state"] == "off"
    assert update["attributes"]["installed_version"] == __version__


def test_sensors_of_an_offline_device_are_unavailable(home, lab):
    """Otherwise its last values would look current."""
    lab.lab("kill", "n2")
    try:
        wait_for(lambda: state(home, "sensor.n2_memory") == "unavailable", "n2 is unavailable")
        assert state(home, "sensor.n1_memory") != "unavailable"
    finally:
        lab.lab("boot", "n2")
    wait_for(lambda: state(home, "sensor.n2_memory") != "unavailable", "n2 is back")


def test_disabling_the_integration_removes_the_entities(home, lab):
    entities = {"sensor.n1_memory", "sensor.n2_memory", "update.n1_edge_node"}
    assert entities <= home.states().keys()
    lab.edgectl("integrations", "disable", "home-assistant")
    wait_for(lambda: not entities & home.states().keys(), "the entities are removed")
