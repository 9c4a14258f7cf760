"""A standard MQTT client, `mosquitto_sub`, can read device and workload metrics."""

import json

import pytest

WITHIN = 900
"""Seconds; a device sends metrics every minute."""


@pytest.mark.parametrize(
    ("topic", "keys"),
    [
        ("system", {"cpu_percent", "mem_total_bytes", "uptime_s"}),
        ("workload/web/web", {"cpu_percent", "mem_used_bytes", "restarts"}),
    ],
)
def test_mosquitto_sub_receives_metrics_as_plain_json(lab, desk, topic, keys):
    """It uses a dashboard certificate and MQTT 3.1.1, which all clients support."""
    lab.edgectl("mqtt", "certificate", "wall", "--folder", str(lab.folder))
    output = desk.run(
        *("mosquitto_sub", "-V", "311", "-h", f"{lab.prefix}.3", "-p", "8883"),
        *("--cafile", f"{lab.folder}/ca.crt", "--cert", f"{lab.folder}/wall.crt"),
        *("--key", f"{lab.folder}/wall.key", "-C", "1", "-W", str(WITHIN)),
        *("-t", f"edge/v1/{lab.name}/nodes/n1/telemetry/{topic}"),
    )
    metrics = json.loads(output)
    assert keys <= metrics.keys()
    assert all(isinstance(each, int | float) for each in metrics.values())
