"""Measure the hub's resource use, in total and per device, for 1,000 to 10,000 devices.

Each size gets a new hub with SQLite and its own Mosquitto, and uses the real `edgectl`. The devices
are simulated in this process (`tests.bench.scale_devices`), in sites of 20, and run one workload
each. They enrol 20 at a time and get two revisions, which `edgectl deploy` waits for. The fleet is
listed and left idle for a while. Then the broker is killed. Finally, the hub and its broker restart
with a day of stored metrics for every device.

A restart is complete when every device has reconnected and the hub has seen it since. `edgectl get
deployments` is polled meanwhile, and the hub's numbers include that load. At most 64 TLS handshakes
run at once, because the devices share one CPU. Memory is RSS. Bytes are MQTT bytes in both
directions, without TLS.
"""

import argparse
import gc
import os
import resource
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from edge.ctl.fleet.fleet import open_fleet
from hub.telemetry import storage
from tests.bench import measure, plan, usage
from tests.bench.hub import DEVICES_PER_SITE, write_metrics_history
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.scale_devices import SimulatedFleet
from tests.support import fake_devices, hubs, registries
from tests.support.fake_devices import FakeDeviceRunner
from tests.support.hubs import Site

LIMIT = {
    "enrolled and changed, memory of both": 1000.0,
    "broker killed, memory of both": 1000.0,
    "hub restarted, memory of both": 1000.0,
    "change to all, elapsed": 30.0,
    "ps, elapsed": 1.0,
    "get nodes, elapsed": 1.0,
    "fleet page, elapsed": 1.0,
    "broker killed, elapsed": 240.0,
}
ROUNDS = 3
TIMEOUT, PROBE_INTERVAL, POLL_INTERVAL = 600.0, 5.0, 1.0
BUSY = 0.6
"""Fraction of a core above which the hub is still working through a backlog."""
MEGA = 1e6
MANIFEST = """
name = "web"

[workload.web]
image = "{image}"
every = "*"
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=_sizes, default=(1000, 3000, 10_000))
    parser.add_argument("--idle", type=float, default=30.0, help="seconds")


def _sizes(text: str) -> tuple[int, ...]:
    return tuple(int(each) for each in text.split(","))


def run_benchmark(args: argparse.Namespace) -> Report:
    """Run each fleet size; the targets apply to the largest."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    gc.set_threshold(1_000_000)  # a garbage collection would pause all devices at once
    runs = [_measure_fleet(size, args.idle) for size in sorted(args.devices)]
    return Report(
        bench="scale",
        figures=tuple(each for row in zip(*runs, strict=True) for each in row),
        targets=tuple(
            Target(what=e.what, value=e.median, at_most=LIMIT[e.what], unit=e.unit)
            for e in runs[-1]
            if e.what in LIMIT
        ),
        notes=(f"targets apply to {max(args.devices)} devices",),
    )


class Meter:
    """Collects the measurements for one fleet."""

    def __init__(self, site: Site, devices: int) -> None:
        self.site, self.devices = site, devices
        self.tally: Counter[str] = Counter()
        self.values: dict[tuple[str, str], list[float]] = {}

    @property
    def hub(self) -> int:
        assert self.site.process is not None
        return self.site.process.pid

    @property
    def broker(self) -> int:
        return min(usage.find_processes("mosquitto", str(self.site.state)), default=0)

    def note(self, what: str, value: float, unit: str) -> None:
        """Record a sample."""
        measure.progress(f"{self.devices} devices: {what}: {value:.2f} {unit}")
        self.values.setdefault((what, unit), []).append(value)

    @contextmanager
    def step(self, what: str, *processes: str) -> Iterator[None]:
        """Record the block's elapsed time and the CPU time of the named processes."""
        before, began = self._used(), time.monotonic()
        yield
        self.note(f"{what}, elapsed", time.monotonic() - began, "s")
        for (who, pid), used in self._used().items():
            if who in processes:
                took = used - before.get((who, pid), 0.0)
                self.note(f"{what}, CPU of {who}", took, "s")

    @contextmanager
    def work(self, what: str, *processes: str) -> Iterator[None]:
        """Like `step`, for a phase involving all devices; also record the cost per device."""
        before = self.tally.copy()
        with self.step(what, "hub", "broker", "devices", *processes):
            yield
        for who in ("hub", "broker"):
            took = self.values[f"{what}, CPU of {who}", "s"][-1]
            self.note(f"{what}, {who} per device", took * MEGA / self.devices, "µs")
        delta = self.tally.copy() - before
        self.note(f"{what}, MQTT per device", delta["bytes"] / self.devices, "B")
        self.note(f"{what}, reports", delta["reports"], "")
        self.note(f"{what}, new connections", delta["connections"], "")

    def record_memory(self, what: str) -> None:
        """Record the memory of hub and broker once the hub is idle."""
        self.settle()
        pids = {"hub": [self.hub], "broker": [self.broker]}
        for who, group in (pids | {"both": [self.hub, self.broker]}).items():
            size = usage.memory(group).rss * usage.MIB
            self.note(f"{what}, memory of {who}", size / MEGA, "MB")

    def settle(self) -> None:
        """Wait until the hub has caught up."""

        def is_idle() -> bool:
            before = usage.own_cpu(self.hub)
            time.sleep(POLL_INTERVAL)
            return usage.own_cpu(self.hub) - before < BUSY * POLL_INTERVAL

        wait_until("the hub is idle", is_idle, 0.0)

    def _used(self) -> dict[tuple[str, int], float]:
        pids = {"hub": self.hub, "broker": self.broker, "devices": os.getpid()}
        own = {(who, pid): usage.own_cpu(pid) for who, pid in pids.items()}
        return own | {("edgectl", 0): usage.children_cpu(os.getpid())}


def _measure_fleet(devices: int, idle_for: float) -> list[Measurement]:
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.make_folder(Path(folder), "registry")) as registry,
        fake_devices.device_runner() as stage,
    ):
        plan.create_fleet(site, 1)
        os.environ["EDGE_HOME"] = str(site.home)
        meter = Meter(site, devices)
        meter.record_memory("no devices")
        _enrol(meter, stage)
        for tag, what in (("1", "first deploy"), ("2", "change to all")):
            registry.image("web", tag)
            _deploy(meter, what, f"{registry.name}/web:{tag}")
        _list(meter)
        with meter.work("idle"):
            time.sleep(idle_for)
        meter.record_memory("enrolled and changed")
        size = (site.state / "hub.db").stat().st_size
        meter.note("database per device", size / devices, "B")
        _restart(meter, "broker killed", lambda: _kill_broker(meter))
        site.stop()
        write_metrics_history(
            site.state / storage.TELEMETRY_FOLDER, devices, time.time(), ("", "web/web")
        )
        _restart(meter, "hub restarted", site.start)
    return [
        Measurement(what=what, who=str(devices), unit=unit, values=tuple(values))
        for (what, unit), values in meter.values.items()
    ]


def _enrol(meter: Meter, stage: FakeDeviceRunner) -> None:
    """Enrol all devices, and wait until each knows all its peers."""
    crowd = SimulatedFleet(meter.devices, DEVICES_PER_SITE, meter.tally)
    with meter.work("enrolment"):
        crowd.join(stage)
        wait_until("all devices know their peers", crowd.is_whole)


def _deploy(meter: Meter, what: str, image: str) -> None:
    path = meter.site.folder / "web.toml"
    path.write_text(MANIFEST.format(image=image))
    meter.settle()
    with meter.work(what, "edgectl"):
        _edgectl("deploy", str(path), "--yes", "--timeout", f"{TIMEOUT:.0f}s")
    if (count := meter.tally[f"version {image.rpartition(':')[2]}"]) != meter.devices:
        raise BenchFailed(f"edgectl deploy ended when {count} devices ran {image}")


def _list(meter: Meter) -> None:
    """Time the listing commands; the first run verifies every device's membership document."""
    meter.settle()
    _edgectl("ps", "--help")  # fills the bytecode cache
    with meter.step("get nodes for the first time", "hub", "edgectl"):
        _edgectl("get", "nodes")
    for _ in range(ROUNDS):
        for command in ("ps", "get nodes"):
            with meter.step(command, "hub", "edgectl"):
                lines = _edgectl(*command.split()).count("\n")
            if lines != meter.devices + 1:
                raise BenchFailed(f"edgectl {command} printed {lines} lines")
        with open_fleet() as opened, meter.step("fleet page", "hub"):
            opened.hub.page("/")


def _kill_broker(meter: Meter) -> None:
    if not (broker := meter.broker):
        raise BenchFailed("cannot find the hub's broker")
    os.kill(broker, signal.SIGKILL)


def _restart(meter: Meter, what: str, begin: Callable[[], None]) -> None:
    began_at, due = time.time(), meter.tally["connections"] + meter.devices

    def is_over() -> bool:
        with meter.step(f"{what}, get deployments meanwhile"):
            _edgectl("get", "deployments")
        measure.progress(f"{meter.tally['connected']} devices are connected")
        if meter.tally["connections"] < due or meter.tally["connected"] < meter.devices:
            return False
        with open_fleet() as opened:
            rows = opened.hub.nodes()
        return all(each.reporting and each.last_seen > began_at for each in rows)

    with meter.work(what):
        begin()
        wait_until("all devices are back", is_over, PROBE_INTERVAL)
    meter.record_memory(what)


def _edgectl(*argv: str) -> str:
    return measure.run((*measure.EDGECTL, *argv))


def wait_until(
    description: str, condition: Callable[[], bool], every: float = POLL_INTERVAL
) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > end:
            raise BenchFailed(f"timed out after {TIMEOUT:.0f} s waiting until {description}")
        time.sleep(every)
