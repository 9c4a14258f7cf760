"""One sample of the device's and its workloads' metrics."""

from edge.telemetry import aggregation
from node.desired.observed import ObservedState
from node.telemetry.collector import MetricsCollector


def test_includes_the_clock_offset_once_it_is_known(tmp_path):
    offsets = iter([None, 2.5])
    collector = MetricsCollector(
        cores=1,
        disk=lambda: tmp_path,
        observed_state=ObservedState,
        probes={},
        clock_offset=lambda: next(offsets),
    )
    assert "clock_offset_s" not in collector.read(1.0)[""]
    assert collector.read(2.0)[""]["clock_offset_s"].last == 2.5


def test_includes_custom_workload_metrics(tmp_path):
    custom = {"web/a": aggregation.add_metrics_sample({}, {"app_water_c": 4.0})}
    collector = MetricsCollector(
        cores=1,
        disk=lambda: tmp_path,
        observed_state=ObservedState,
        probes={},
        clock_offset=lambda: None,
        published=lambda: custom,
    )
    assert collector.read(1.0)["web/a"] == custom["web/a"]
