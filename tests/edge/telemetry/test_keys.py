"""The table of metrics, and the names of custom metrics."""

import re

import pytest

from edge.telemetry import keys
from edge.telemetry.keys import METRICS_BY_NAME

FIRST_RELEASE = (
    *("cpu_percent", "load_1m", "mem_used_bytes", "mem_total_bytes"),
    *("disk_free_bytes", "disk_total_bytes", "uptime_s", "temp_c"),
)


def test_the_first_releases_metrics_still_exist():
    assert set(FIRST_RELEASE) <= set(METRICS_BY_NAME)


def test_metric_names_need_no_escaping():
    for key in METRICS_BY_NAME:
        assert re.fullmatch(r"[a-z][a-z0-9_]*", key)
        assert not key.startswith(keys.CUSTOM_METRIC_PREFIX)
        assert not key.endswith((keys.MIN_SUFFIX, keys.MAX_SUFFIX))


@pytest.mark.parametrize(
    ("name", "how"),
    [
        ("temp_c", "extremes"),
        ("cpu_percent", "mean"),
        ("app_litres_total", "last"),
        ("app_load_mean", "mean"),
        ("app_queue_now", "drop"),
        ("app_water_c", "extremes"),
    ],
)
def test_aggregation_comes_from_the_table_or_the_suffix(name, how):
    assert keys.aggregation_of(name) == how


@pytest.mark.parametrize("name", ["app_", "app_A", "app_a b", "app_" + "a" * 41, "x"])
def test_rejects_invalid_metric_names(name):
    """They would end up in pages, queries and file names."""
    assert not keys.is_metric_name(name)
