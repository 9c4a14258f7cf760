"""Series with an alert rule, on a device that has reached its limit on series."""

import json

import pytest

from edge.model.metrics import AlertRule
from tests.support import agents
from tests.support.collecting_device import CollectingDevice, deploy

folder = agents.folder
__all__ = ["folder"]


@pytest.fixture
def device(folder):
    device = CollectingDevice(folder)
    deploy(device.agent, 1, telemetry=True, alerts={"warm": AlertRule("temp_c", above=0.0)})
    device.readings.wake()
    return device


def post(device, sensor, **values):
    body = json.dumps([{"sensor": str(sensor), "values": values}]).encode()
    return device.readings.record_array("web/web", body)


def test_series_with_a_rule_replaces_one_without(device):
    device.readings.record_flat("web/web", {f"app_m{number}": 1 for number in range(150)})
    device.readings.record_flat("web/web", {"app_temp_c": 9})
    assert [e["rule"] for e in json.loads(device.readings.encode_alerts("web/web"))] == ["warm"]
    assert all(each.is_limitation for each in device.problems().values())


def test_refusing_a_series_with_a_rule_is_a_fault_and_harms_no_other_rule(device):
    for _ in range(2):
        refused = [number for number in range(65) if post(device, number, temp_c=-1, rh=50)]
        assert refused == [64]
    assert not all(each.is_limitation for each in device.problems().values())
    deploy(device.agent, 2, telemetry=True)
    device.readings.wake()
    assert all(each.is_limitation for each in device.problems().values())


@pytest.mark.parametrize("sensor", ["Raum\u00a01", "冷蔵庫\u30001"])
def test_sensor_name_may_have_any_kind_of_space(device, sensor):
    assert post(device, sensor, rh=1) is None
    assert device.values == {sensor: [1]}
