"""What a fleet of 1,000, 3,000 and 10,000 devices costs one hub, and each device.

For each size a new hub with SQLite and its own Mosquitto, and the real `edgectl`. The
devices are simulated in this process (`tests.bench.scale_devices`), in sites of twenty,
and run one workload each. They enrol, twenty at a time, and get a first version, then
a second one, which `edgectl deploy` follows. The fleet is listed and left alone for a
while. Then the broker is killed, and at last the hub is restarted with its broker,
and finds a day of figures of every device.

A restart is over when every device is connected and the hub has heard of each since.
`edgectl get deployments` is asked meanwhile, and the hub's figures include that.
At most 64 devices shake hands with the broker at once, as they share one processor.
Memory is what is resident. Bytes are those of MQTT in both directions, without TLS.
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
from tests.bench.hub import AT_EACH_SITE, remember
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.bench.scale_devices import Crowd
from tests.support import hubs, puppets, registries
from tests.support.hubs import Site
from tests.support.puppets import Stage

AT_MOST = {
    "enrolled and changed, memory of both": 1000.0,
    "broker killed, memory of both": 1000.0,
    "hub restarted, memory of both": 1000.0,
    "change to all, clock": 30.0,
    "ps, clock": 1.0,
    "get nodes, clock": 1.0,
    "fleet page, clock": 1.0,
    "broker killed, clock": 240.0,
}
ROUNDS = 3
WITHIN, ASK_EVERY, LOOK_EVERY = 600.0, 5.0, 1.0
BUSY = 0.6
"""Of a core: a hub that takes more is still working something off."""
MEGA = 1e6
MANIFEST = """
name = "web"

[workload.web]
image = "{image}"
every = "*"
"""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how large."""
    parser.add_argument("--devices", type=_sizes, default=(1000, 3000, 10_000))
    parser.add_argument("--idle", type=float, default=30.0, help="seconds")


def _sizes(text: str) -> tuple[int, ...]:
    return tuple(int(each) for each in text.split(","))


def measured(chosen: argparse.Namespace) -> Report:
    """Play each size; the targets are on the largest."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    gc.set_threshold(1_000_000)  # a collection would hold up all devices at once
    with tempfile.TemporaryDirectory(prefix="tb-") as folder:
        os.environ.update(measure.compiled({}, Path(folder)))
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        runs = [_played(size, chosen.idle) for size in sorted(chosen.devices)]
    return Report(
        bench="scale",
        figures=tuple(each for row in zip(*runs, strict=True) for each in row),
        targets=tuple(
            Target(what=e.what, value=e.median, at_most=AT_MOST[e.what], unit=e.unit)
            for e in runs[-1]
            if e.what in AT_MOST
        ),
        notes=(f"targets are judged with {max(chosen.devices)} devices",),
    )


class Meter:
    """Takes the figures of one fleet."""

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
        return min(usage.named("mosquitto", str(self.site.state)), default=0)

    def note(self, what: str, value: float, unit: str) -> None:
        """Keep a figure."""
        measure.progress(f"{self.devices} devices: {what}: {value:.2f} {unit}")
        self.values.setdefault((what, unit), []).append(value)

    @contextmanager
    def step(self, what: str, *whose: str) -> Iterator[None]:
        """Keep the time of something, and the processor time that these took."""
        before, began = self._used(), time.monotonic()
        yield
        self.note(f"{what}, clock", time.monotonic() - began, "s")
        for (who, pid), used in self._used().items():
            if who in whose:
                took = used - before.get((who, pid), 0.0)
                self.note(f"{what}, processor of {who}", took, "s")

    @contextmanager
    def work(self, what: str, *whose: str) -> Iterator[None]:
        """Keep the same of something that all devices take part in, and for each."""
        before = self.tally.copy()
        with self.step(what, "hub", "broker", "devices", *whose):
            yield
        for who in ("hub", "broker"):
            took = self.values[f"{what}, processor of {who}", "s"][-1]
            self.note(f"{what}, {who} a device", took * MEGA / self.devices, "µs")
        more = self.tally.copy() - before
        self.note(f"{what}, MQTT a device", more["bytes"] / self.devices, "B")
        self.note(f"{what}, reports", more["reports"], "")
        self.note(f"{what}, new connections", more["connections"], "")

    def weigh(self, what: str) -> None:
        """Keep the memory of hub and broker, once the hub has caught up."""
        self.settle()
        pids = {"hub": [self.hub], "broker": [self.broker]}
        for who, found in (pids | {"both": [self.hub, self.broker]}).items():
            size = usage.memory(found).rss * usage.MIB
            self.note(f"{what}, memory of {who}", size / MEGA, "MB")

    def settle(self) -> None:
        """Wait until the hub has caught up."""

        def is_calm() -> bool:
            before = usage.own_cpu(self.hub)
            time.sleep(LOOK_EVERY)
            return usage.own_cpu(self.hub) - before < BUSY * LOOK_EVERY

        _until("the hub is calm", is_calm, 0.0)

    def _used(self) -> dict[tuple[str, int], float]:
        pids = {"hub": self.hub, "broker": self.broker, "devices": os.getpid()}
        own = {(who, pid): usage.own_cpu(pid) for who, pid in pids.items()}
        return own | {("edgectl", 0): usage.children_cpu(os.getpid())}


def _played(devices: int, idle_for: float) -> list[Figure]:
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.folder_in(Path(folder), "registry")) as registry,
        puppets.stage() as stage,
    ):
        plan.found(site, 1)
        os.environ["EDGE_HOME"] = str(site.home)
        meter = Meter(site, devices)
        meter.weigh("no devices")
        _enrol(meter, stage)
        for tag, what in (("1", "first deploy"), ("2", "change to all")):
            registry.image("web", tag)
            _deploy(meter, what, f"{registry.name}/web:{tag}")
        _list(meter)
        with meter.work("idle"):
            time.sleep(idle_for)
        meter.weigh("enrolled and changed")
        size = (site.state / "hub.db").stat().st_size
        meter.note("database a device", size / devices, "B")
        _restart(meter, "broker killed", lambda: _kill_broker(meter))
        site.stop()
        remember(site.state / storage.FOLDER, devices, time.time(), ("", "web/web"))
        _restart(meter, "hub restarted", site.start)
    return [
        Figure(what=what, who=str(devices), unit=unit, values=tuple(values))
        for (what, unit), values in meter.values.items()
    ]


def _enrol(meter: Meter, stage: Stage) -> None:
    """Let all devices join, until each knows its whole site."""
    crowd = Crowd(meter.devices, AT_EACH_SITE, meter.tally)
    with meter.work("enrolment"):
        crowd.join(stage)
        _until("sites are whole", crowd.is_whole)


def _deploy(meter: Meter, what: str, image: str) -> None:
    path = meter.site.folder / "web.toml"
    path.write_text(MANIFEST.format(image=image))
    meter.settle()
    with meter.work(what, "edgectl"):
        _edgectl("deploy", str(path), "--yes", "--timeout", f"{WITHIN:.0f}s")
    if (count := meter.tally[f"version {image.rpartition(':')[2]}"]) != meter.devices:
        raise BenchFailed(f"edgectl deploy ended when {count} devices ran {image}")


def _list(meter: Meter) -> None:
    """List the fleet; the first time, `edgectl` checks every device's papers."""
    meter.settle()
    _edgectl("ps", "--help")  # Python compiles it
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
        _until("all devices are back", is_over, ASK_EVERY)
    meter.weigh(what)


def _edgectl(*words: str) -> str:
    return measure.run((*measure.EDGECTL, *words))


def _until(fact: str, is_so: Callable[[], bool], every: float = LOOK_EVERY) -> None:
    end = time.monotonic() + WITHIN
    while not is_so():
        if time.monotonic() > end:
            raise BenchFailed(f"not so after {WITHIN:.0f} s: {fact}")
        time.sleep(every)
