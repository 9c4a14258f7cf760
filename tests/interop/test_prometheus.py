"""Debian's Prometheus, run with the folder that `edgectl` writes for it."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest

from tests.support import beside
from tests.support.labs import wait

PORT = 9090
TOLD_WITHIN = 900.0
"""Seconds: devices speak each minute, and it asks each half."""
FIRES_WITHIN = 1200.0
"""A device has to be away for ten minutes first."""


@dataclass(frozen=True, slots=True)
class Prometheus:
    """One that runs, asked by its own API."""

    address: str
    folder: Path

    def ask(self, what: str, **query: str) -> dict:
        """Return the data of an answer, none while it does not answer."""
        url = f"http://{self.address}:{PORT}/api/v1/{what}?{urlencode(query)}"
        try:
            with urlopen(url, timeout=60) as answer:
                return json.load(answer)["data"]
        except OSError:
            return {}

    def values(self, query: str) -> dict[str, float]:
        """Return what a query says of each device."""
        found = self.ask("query", query=query).get("result", ())
        return {each["metric"]["node"]: float(each["value"][1]) for each in found}

    def firing(self) -> set[tuple[str, str]]:
        """Return the alerts that it would send on, and the device of each."""
        return {
            (each["labels"]["alertname"], each["labels"].get("node", ""))
            for each in self.ask("alerts").get("alerts", ())
            if each["state"] == "firing"
        }


@pytest.fixture(scope="module")
def prometheus(lab, desk) -> Iterator[Prometheus]:
    """It is given what `edgectl` wrote, and a place for what it hears."""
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


def test_its_own_checker_finds_nothing(prometheus):
    """Neither in the configuration nor in the rules that it names."""
    checked = ("promtool", "check", "config", prometheus.folder / "tutti-prometheus.yml")
    said = subprocess.run(checked, capture_output=True, text=True, check=False)
    assert said.returncode == 0, said.stdout + said.stderr
    assert "rules found" in said.stdout


def test_the_figures_of_devices_arrive(lab, prometheus):
    """With the numbers that the devices see themselves."""
    told = wait(
        lambda: prometheus.values("tutti_node_mem_total_bytes").get("n1"),
        "Prometheus to hear of n1",
        within=TOLD_WITHIN,
    )
    assert told == beside.memory()
    (target,) = prometheus.ask("targets")["activeTargets"]
    assert (target["health"], target["lastError"]) == ("up", "")


def test_a_rule_fires_when_a_device_is_lost(lab, prometheus):
    """The rules were loaded, and what they ask for is what the hub says."""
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
