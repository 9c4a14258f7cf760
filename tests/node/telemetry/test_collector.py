"""The device and its workloads, in one reading."""

from edge.telemetry import aggregation
from node.desired.observed import ObservedState
from node.telemetry.collector import MetricsCollector


def test_the_device_is_told_with_what_the_hub_said_of_its_clock(tmp_path):
    """It is left out until the hub said it."""
    offsets = iter([None, 2.5])
    meter = MetricsCollector(
        cores=1,
        disk=lambda: tmp_path,
        here=ObservedState,
        probes={},
        clock_offset=lambda: next(offsets),
    )
    assert "clock_offset_s" not in meter.read(1.0)[""]
    assert meter.read(2.0)[""]["clock_offset_s"].last == 2.5


def test_what_a_workload_says_stands_beside_what_is_measured(tmp_path):
    """In one message of it."""
    said = {"web/a": aggregation.add_reading({}, {"app_water_c": 4.0})}
    meter = MetricsCollector(
        cores=1,
        disk=lambda: tmp_path,
        here=ObservedState,
        probes={},
        clock_offset=lambda: None,
        published=lambda: said,
    )
    assert meter.read(1.0)["web/a"] == said["web/a"]
