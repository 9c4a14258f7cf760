"""Measure the hub's resource use, in total and per device, for 1,000 to 10,000 devices.

Each size gets a new hub with SQLite and its own Mosquitto, and uses the real `edgectl`. The devices
are simulated in this process (`tests.bench.scale_devices`), and run one workload each. They enrol
20 at a time and get three revisions, which `edgectl deploy` waits for. The second goes to all
devices at once, because it changes a setting and no container. The third is a rollout in three
waves of sites. The fleet is listed and left idle for a while. Then the broker is killed, and the
hub and its broker restart with a day of stored metrics for every device. Finally, a new image goes
through the default rollout.

A restart is complete when every device has reconnected and the hub has seen it since. `edgectl get
deployments` is polled meanwhile, and the hub's numbers include that load. At most 64 TLS handshakes
run at once, because the devices share one CPU. Memory is RSS. Bytes are MQTT bytes in both
directions, without TLS.

The reconnection storm has a fleet of its own, without the limit on handshakes. First all devices
lose their connections at once, and then the broker is killed. The API is polled throughout, on new
connections. Every alert that the hub raises until about three minutes later counts as false.
"""

import argparse
import gc
import os
import resource
import signal
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from edge.tools.ctl.fleet.fleet import open_fleet
from hub.alerts import loop as alert_loop
from hub.api import polling
from hub.telemetry import storage
from tests.bench import measure, plan, usage
from tests.bench.hub import write_metrics_history
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.scale_devices import HANDSHAKES, SimulatedFleet
from tests.support import fake_devices, hubs, registries
from tests.support.hubs import Site

LIMIT = {
    "status, elapsed": 2.0,
    "get nodes, elapsed": 2.0,
    "fleet page, elapsed": 2.0,
    "ps, elapsed": 1.0,
    "enrolled and changed, memory of both": 900.0,
    "broker killed, memory of both": 1000.0,
    "hub restarted, memory of both": 1000.0,
    "change to all, elapsed": 30.0,
    "broker killed, elapsed": 240.0,
}
STORM_LIMIT = {"storm, false alerts": 0.0, "storm, slowest API response": 2.0}
LINEAR = ("three waves, CPU of hub", "status, elapsed", "get nodes, elapsed", "fleet page, elapsed")
"""The measurements that may grow only `GROWTH_MAX` times as much as the fleet."""
GROWTH_MAX = 1.2
COMPARED = (
    "^(change to all|status|get nodes|fleet page|broker killed), elapsed$|^three waves, CPU of hub$"
    "|^(before the waves|enrolled and changed), memory of both$"
)
ALERT_WATCH = alert_loop.STARTUP_GRACE + 60.0 + 2 * alert_loop.EVALUATION_INTERVAL
"""Seconds after a broker restart by which an alert with a delay of one minute has fired."""
API_PROBE_INTERVAL = 0.25
ROUNDS = 5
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
SETTING = 'order = "stop-first"\n'
WAVES = """
[rollout]
waves_by = "site"
waves = ["1%", "10%", "100%"]
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=_sizes, default=(1000, 10_000), help="0 for none")
    parser.add_argument("--per-site", type=int, default=1, help="devices at each site")
    parser.add_argument("--storm", type=int, default=2000, help="devices in the storm; 0 for none")
    parser.add_argument("--idle", type=float, default=30.0, help="seconds")


def _sizes(text: str) -> tuple[int, ...]:
    return tuple(int(each) for each in text.split(",") if int(each))


def run_benchmark(args: argparse.Namespace) -> Report:
    """Run each fleet size and the storm; the targets apply to the largest size."""
    if args.per_site < 1 or not (args.devices or args.storm):
        raise BenchFailed("nothing to measure; set --per-site, and --devices or --storm, above 0")
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    gc.set_threshold(1_000_000)  # a garbage collection would pause all devices at once
    runs = [_measure_fleet(size, args.per_site, args.idle) for size in sorted(args.devices)]
    figures = [run[what] for what in runs[0] for run in runs] if runs else []
    targets: list[Target] = []
    if len(runs) > 1:
        targets += (_growth_target(runs[0][what], runs[-1][what]) for what in LINEAR)
    if runs:
        targets += _limit_targets(runs[-1], LIMIT)
    if args.storm:
        storm = _measure_storm(args.storm, args.per_site)
        figures += (each for what, each in storm.items() if what.startswith("storm"))
        targets += _limit_targets(storm, STORM_LIMIT)
    notes = (f"devices at each site: {args.per_site}",)
    return Report(bench="scale", figures=tuple(figures), targets=tuple(targets), notes=notes)


def _growth_target(small: Measurement, large: Measurement) -> Target:
    what = f"{large.what}, {large.who} against {small.who} devices"
    return measure.ratio(what, large, small, GROWTH_MAX * int(large.who) / int(small.who))


def _limit_targets(run: Mapping[str, Measurement], limits: Mapping[str, float]) -> Iterator[Target]:
    for what, limit in limits.items():
        result = run[what]
        label = f"{what}, {result.who} devices"
        yield Target(what=label, value=result.median, at_most=limit, unit=result.unit)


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

    def results(self) -> dict[str, Measurement]:
        return {
            what: Measurement(what=what, who=str(self.devices), unit=unit, values=tuple(values))
            for (what, unit), values in self.values.items()
        }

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
        proportional = usage.memory([self.hub, self.broker]).pss * usage.MIB
        self.note(f"{what}, memory of both, PSS", proportional / MEGA, "MB")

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


@contextmanager
def running_fleet(
    devices: int, per_site: int, handshakes_max: int
) -> Iterator[tuple[Meter, SimulatedFleet, str]]:
    """Yield a fleet that runs revision 1, and the name of an image with the tags 1 to 3."""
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
        fleet = SimulatedFleet(devices, per_site, meter.tally)
        with meter.work("enrolment"):
            fleet.join(stage, handshakes_max)
            wait_until("all devices know their peers", fleet.is_whole)
            wait_until("all devices have reported", lambda: _have_all_reported(0.0))
        for tag in "123":
            registry.image("web", tag)
        image = f"{registry.name}/web"
        _deploy(meter, "first deploy", 1, f"{image}:1")
        yield meter, fleet, image


def _measure_fleet(devices: int, per_site: int, idle_for: float) -> dict[str, Measurement]:
    with running_fleet(devices, per_site, HANDSHAKES) as (meter, _, image):
        site = meter.site
        _deploy(meter, "change to all", 2, f"{image}:1", SETTING)
        _require_no_rollout()
        meter.record_memory("before the waves")
        _deploy(meter, "three waves", 3, f"{image}:2", WAVES)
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
        _deploy(meter, "default rollout", 4, f"{image}:3")
    return meter.results()


def _measure_storm(devices: int, per_site: int) -> dict[str, Measurement]:
    with running_fleet(devices, per_site, devices) as (meter, fleet, _):
        meter.settle()
        time.sleep(PROBE_INTERVAL)  # only a connection that has lasted resets the back-off
        with _probing_api(meter):
            _restart(meter, "storm, connections lost", fleet.drop_connections)
            time.sleep(PROBE_INTERVAL)
            _restart(meter, "storm, broker killed", lambda: _kill_broker(meter))
        time.sleep(ALERT_WATCH)
        if not _have_all_reported(0.0):  # the alert for this has a longer delay
            raise BenchFailed("the hub lists devices as offline after the storm")
        with open_fleet() as opened:
            alerts, _ = opened.hub.list_alerts_if_changed("", 0.0)
        assert alerts is not None
        raised = (*alerts.active, *alerts.ended)
        for alert in raised:
            measure.progress(f"alert {alert.kind}: {alert.text}")
        meter.note("storm, false alerts", len(raised), "")
    return meter.results()


@contextmanager
def _probing_api(meter: Meter) -> Iterator[None]:
    """Poll the API during the block, and record its slowest response."""
    done = threading.Event()

    def probe() -> float:
        slowest = 0.0
        while not done.wait(API_PROBE_INTERVAL):
            began = time.monotonic()
            with open_fleet() as opened:
                opened.hub.list_alerts_if_changed("", 0.0)
            slowest = max(slowest, time.monotonic() - began)
        return slowest

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(probe)
        try:
            yield
        finally:
            done.set()
    meter.note("storm, slowest API response", result.result(), "s")


def _deploy(meter: Meter, what: str, revision: int, image: str, extra: str = "") -> None:
    path = meter.site.folder / "web.toml"
    path.write_text(MANIFEST.format(image=image) + extra)
    meter.settle()
    with meter.work(what, "edgectl"):
        _edgectl("deploy", str(path), "--yes", "--timeout", f"{TIMEOUT:.0f}s")
    if (count := meter.tally[f"version {revision}"]) != meter.devices:
        raise BenchFailed(f"edgectl deploy ended when {count} devices ran revision {revision}")


def _require_no_rollout() -> None:
    with open_fleet() as opened:
        if opened.snapshot.require_deployment("web").fallback:
            raise BenchFailed("the change did not go to all devices at once")


def _list(meter: Meter) -> None:
    """Time the listing commands; the first run verifies every device's membership document."""
    meter.settle()
    _edgectl("ps", "--help")  # fills the bytecode cache
    with meter.step("get nodes for the first time", "hub", "edgectl"):
        _edgectl("get", "nodes")
    with meter.step("status for the first time", "hub", "edgectl"):
        _edgectl("status")
    with open_fleet() as opened, meter.step("fleet page for the first time", "hub"):
        opened.hub.page("/")
    for _ in range(ROUNDS):
        with meter.step("status", "hub", "edgectl"):
            _edgectl("status")
        for command in ("ps", "get nodes"):
            with meter.step(command, "hub", "edgectl"):
                lines = _edgectl(*command.split()).count("\n")
            if lines != meter.devices + 1:
                raise BenchFailed(f"edgectl {command} printed {lines} lines")
        time.sleep(polling.LONG_POLL_REFRESH_INTERVAL)  # or the hub may answer from its cache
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
        return _have_all_reported(began_at)

    with meter.work(what):
        begin()
        wait_until("all devices are back", is_over, PROBE_INTERVAL)
    meter.record_memory(what)


def _have_all_reported(since: float) -> bool:
    with open_fleet() as opened:
        rows = opened.hub.nodes()
    return all(each.reporting and each.last_seen > since for each in rows)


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
