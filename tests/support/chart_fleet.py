"""A real hub and a browser, with fake devices that send the history of their sensors."""

import math
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random

import msgspec

from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import BatchSeries, ReadingTimes, SeriesBatch
from tests.support import browser, fake_devices, hubs, registries

MANIFEST = """
name = "{name}"

[workload.mqtt]
image = "{registry}/web:1"
every = "site"
telemetry = true
stale_after = "30m"

[workload.mqtt.alerts.thawing]
metric = "temp_c"
sensors = ["freezer-*"]
above = -15

[workload.mqtt.alerts.warm]
metric = "temp_c"
sensors = ["fridge-*"]
above = 8
"""
WINDOW = 300
DAY = range(288)
Curve = Mapping[int, float]
"""A window's age, in windows → its last value. Its extremes are 0.5 below and above that."""


@dataclass
class ChartFleet:
    """The sites north and south have one device each: north-1 and south-1."""

    hub: hubs.Site
    devices: fake_devices.FakeDeviceRunner
    registry: str
    session: browser.DashboardSession
    newest: int
    """The start of the window whose age is 0."""

    def deploy(self, name: str) -> None:
        path = self.hub.folder / f"{name}.toml"
        path.write_text(MANIFEST.format(name=name, registry=self.registry))
        self.hub.edgectl("deploy", str(path), "--yes")

    def send(
        self, source: str, curves: Mapping[str, Curve], metric: str = "temp_c", window: int = WINDOW
    ) -> None:
        """Publish the curves of some sensors, and wait until the hub has stored them."""
        oldest = max(max(curve) for curve in curves.values())
        series = []
        for sensor, curve in curves.items():
            points = tuple(
                ((oldest - age) * window, *(round(value + each, 1) for each in (-0.5, 0, 0.5)))
                for age, value in sorted(curve.items(), reverse=True)
            )
            times = (ReadingTimes(0),) * len(points) if is_counter(metric) else ()
            series.append(
                BatchSeries(of=source, sensor=sensor, name=metric, points=points, times=times)
            )
        newest = (self.newest + WINDOW) // window * window - window
        batch = SeriesBatch(id="1", at=newest - oldest * window, for_s=window, series=series)
        device = self.devices.puppets[f"{source.partition('~')[2]}-1"]
        before = device.received["stored"]
        self.devices.complete(device.send_series(msgspec.json.encode(batch)))
        self.hub.until("the batch is stored", lambda: device.received["stored"] > before)

    def wait_for_alert(self, deployment: str) -> None:
        def is_alerting() -> bool:
            return "above" in self.hub.edgectl("metrics", deployment, code=None).stdout

        self.hub.until("a series is above its limit", is_alerting)

    def add_cold_rooms(self) -> None:
        """Deploy ``cold``: a freezer is thawing, a door was open, and one site lost its power."""
        self.deploy("cold")
        thawing = {age: 13 * (1 - math.exp((age - 30) / 16)) for age in range(30)}
        open_door = {age: 2.8 * math.exp(-(((age - 180) / 4) ** 2)) for age in DAY}
        noise = Random(1)
        for site, sensor, level, rise in (
            ("north", "freezer-1", -19, thawing),
            ("north", "freezer-2", -22.5, {}),
            ("north", "fridge-1", 4, open_door),
            ("south", "freezer-1", -26, {}),
            ("south", "fridge-1", 1, {}),
        ):
            period = noise.uniform(2.5, 4)
            curve = {
                age: level + rise.get(age, 0) + 0.6 * math.sin(age / period) + noise.gauss(0, 0.1)
                for age in DAY
                if site == "north" or not 100 < age < 125
            }
            self.send(f"cold/mqtt~{site}", {sensor: curve})
        self.wait_for_alert("cold")


@contextmanager
def chart_fleet(folder: Path, zone: str = "UTC") -> Iterator[ChartFleet]:
    """Yield a fleet whose hub has the POSIX time zone ``zone``."""
    with ExitStack() as stack:
        registry = stack.enter_context(registries.registry(folder))
        registry.image("web", "1")
        hub = stack.enter_context(hubs.site(folder))
        address = ("--hub", hub.url, "--fingerprint", hub.init())
        hub.start("env", f"TZ={zone}")
        hub.edgectl("fleet", "init", "cold-rooms", *address, "--site", "north", "--no-passphrase")
        devices = stack.enter_context(fake_devices.device_runner())
        for site in ("north", "south"):
            devices.join(f"{site}-1", hub.edgectl("token", "create", "--site", site).stdout)
        hub.until("both are ready", lambda: hub.edgectl("get", "nodes").stdout.count("ready") == 2)
        environment = {**os.environ, "EDGE_HOME": str(hub.home)}
        session = stack.enter_context(browser.open_dashboard(folder, environment))
        newest = (int(time.time()) // WINDOW - 1) * WINDOW
        yield ChartFleet(hub, devices, registry.name, session, newest)
