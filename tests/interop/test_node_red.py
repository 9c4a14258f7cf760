"""Node-RED receives a device's metrics through an ordinary flow."""

import json
import os
from pathlib import Path
from urllib.request import urlopen

from tests.support import download_cache, lan_host
from tests.support.labs import wait

METRICS_TIMEOUT = 900.0
"""Seconds; devices send metrics every minute, and Node-RED may need four on a busy machine."""


def test_flow_receives_device_metrics(lab, desk):
    """The MQTT node accepts the files from `edgectl mqtt certificate` unchanged."""
    folder = download_cache.npm(Path(__file__).parent / "node-red")
    lab.edgectl("mqtt", "certificate", "flows", "--folder", str(lab.folder))
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(lab.folder),
        "ADDRESS": desk.address,
        "BROKER": f"{lab.prefix}.3",
        "TOPIC": f"edge/v1/{lab.name}/nodes/n1/telemetry/system",
        "CERTIFICATE": f"{lab.folder}/flows.crt",
        "KEY": f"{lab.folder}/flows.key",
        "AUTHORITY": f"{lab.folder}/ca.crt",
    }

    def fetch_metrics() -> dict[str, float]:
        try:
            with urlopen(f"http://{desk.address}:1880/told", timeout=60) as answer:
                return json.loads(answer.read() or "{}")
        except OSError:
            return {}

    with desk.running(
        *("node", f"{folder}/node_modules/node-red/red.js"),
        *("--settings", f"{folder}/settings.js"),
        *("--userDir", str(lab.folder / "node-red")),
        log=lab.folder / "node-red.log",
        environment=environment,
    ):
        values = wait(fetch_metrics, "Node-RED to receive metrics", within=METRICS_TIMEOUT)
    assert values["mem_total_bytes"] == lan_host.memory()
