"""Debian's Prometheus, run with the configuration that `edgectl` writes for it."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from tests.support import lan_host
from tests.support.labs import wait

PORT = 9090
METRICS_TIMEOUT = 900.0
"""Seconds; devices send metrics every minute, and Prometheus scrapes every 30 s."""
FIRES_WITHIN = 1200.0
"""Seconds; a device must be offline for ten minutes before the alert fires."""


@dataclass(frozen=True, slots=True)
class Prometheus:
    """An API client for a running Prometheus."""

    address: str
    folder: Path

    def ask(self, endpoint: str, **query: str) -> dict:
        """Return the data of an API response, or {} if Prometheus is unreachable."""
        url = f"http://{self.address}:{PORT}/api/v1/{endpoint}?{urlencode(query)}"
        try:
            with urlopen(url, timeout=60) as answer:
                return json.load(answer)["data"]
        except OSError:
            return {}

    def values(self, query: str) -> dict[str, float]:
        """Return a query's value for each device."""
        results = self.ask("query", query=query).get("result", ())
        return {each["metric"]["node"]: float(each["value"][1]) for each in results}

    def firing(self) -> set[tuple[str, str]]:
        """Return the name and device of each firing alert."""
        return {
            (each["labels"]["alertname"], each["labels"].get("node", ""))
            for each in self.ask("alerts").get("alerts", ())
            if each["state"] == "firing"
        }


@pytest.fixture(scope="module")
def prometheus(lab, desk) -> Iterator[Prometheus]:
    """Run Prometheus with the generated configuration and a temporary data folder."""
    folder = lab.folder / "prometheus"
    lab.edgectl("integrations", "enable", "prometheus", "--folder", str(folder))
    with desk.running(
        "prometheus",
        f"--config.file={folder}/tutti-prometheus.yml",
        f"--storage.tsdb.path={lab.folder}/heard",
        f"--web.listen-address={desk.address}:{PORT}",
        log=lab.folder / "prometheus.log",
    ):
        yield Prometheus(desk.address, folder)


def test_promtool_accepts_the_configuration_and_rules(prometheus):
    command = ("promtool", "check", "config", prometheus.folder / "tutti-prometheus.yml")
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "rules found" in result.stdout


def test_scrapes_device_metrics(lab, prometheus):
    """The values match what the devices measure."""
    memory = wait(
        lambda: prometheus.values("tutti_node_mem_total_bytes").get("n1"),
        "Prometheus to scrape metrics of n1",
        within=METRICS_TIMEOUT,
    )
    assert memory == lan_host.memory()
    (target,) = prometheus.ask("targets")["activeTargets"]
    assert (target["health"], target["lastError"]) == ("up", "")


def test_alert_fires_when_a_device_goes_offline(lab, prometheus):
    """The rules are loaded, and they match the metrics that the hub exports."""
    assert prometheus.firing() == set()
    lab.lab("kill", "n2")
    try:
        wait(
            lambda: ("TuttiNodeGone", "n2") in prometheus.firing(),
            "an alert for n2",
            within=FIRES_WITHIN,
        )
        assert ("TuttiNodeGone", "n1") not in prometheus.firing()
    finally:
        lab.lab("boot", "n2")
