"""Time `edgectl plan` of a new revision for 1,000 devices, and of 10,000 replicas on two.

The hub, broker and registry are real. The devices are fakes that enrol, connect and report revision
1 as running. The plan lists every device with its wave and its image pull. The time covers the
whole command.
"""

import argparse
import json
import os
import tempfile
import time
from pathlib import Path

from tests.bench import measure
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import fake_devices, hubs, registries
from tests.support.fake_devices import FakeDeviceRunner
from tests.support.hubs import Site
from tests.support.registries import Registry

LIMIT, REPLICAS_LIMIT = 2.0, 3.0
PROGRESS_EVERY = 100
TIMEOUT = 300.0
MANIFEST = """
name = "web"

[workload.web]
image = "{image}"
every = "*"
health = {{ http = "http://:80/healthz", every = "1s" }}
"""
REPLICAS_MANIFEST = """
name = "many"

[workload.web]
image = "{image}"
replicas = {replicas}
"""
ROLLOUT = """
[rollout]
strategy = "canary"
waves = ["1", "1%", "10%", "50%", "100%"]
max_unavailable = "5%"
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=1000)
    parser.add_argument("--replicas", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=7)


def run_benchmark(args: argparse.Namespace) -> Report:
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(make_folder(Path(folder), "registry")) as registry,
        fake_devices.device_runner() as stage,
    ):
        for tag in ("1", "2"):
            registry.image("web", tag)
        join = create_fleet(site, args.devices)
        enrol(stage, join, 2)
        many = site.folder / "many.toml"
        image = f"{registry.name}/web:1"
        many.write_text(REPLICAS_MANIFEST.format(image=image, replicas=args.replicas))
        took_many = [_time_plan(site, str(many), args.replicas) for _ in range(args.rounds)]
        enrol(stage, join, args.devices, first=3)
        argv = (_manifest(site, registry, "1"), "--yes", "--timeout", "1s")
        site.edgectl("deploy", *argv, code=None)  # may time out; the rollout continues
        wait_all_run(site, args.devices)
        path = _manifest(site, registry, "2", ROLLOUT)
        took = [_time_plan(site, path, args.devices) for _ in range(args.rounds)]
    what = f"edgectl plan for {args.devices} devices"
    figure = Measurement(what=what, who="tutti", unit="s", values=tuple(took))
    target = Target(what=what, value=figure.median, at_most=LIMIT, unit="s")
    what = f"edgectl plan for {args.replicas} replicas on 2 devices"
    replicas = Measurement(what=what, who="tutti", unit="s", values=tuple(took_many))
    replicas_target = Target(what=what, value=replicas.median, at_most=REPLICAS_LIMIT, unit="s")
    return Report(bench="plan", figures=(figure, replicas), targets=(target, replicas_target))


def make_folder(parent: Path, name: str) -> Path:
    folder = parent / name
    folder.mkdir()
    return folder


def _manifest(site: Site, registry: Registry, tag: str, more: str = "") -> str:
    path = site.folder / "web.toml"
    path.write_text(MANIFEST.format(image=f"{registry.name}/web:{tag}") + more)
    return str(path)


def create_fleet(site: Site, devices: int) -> str:
    """Create a fleet and start its hub; return a join file for that many devices."""
    site.edgectl("fleet", "init", "shop", "--no-passphrase")
    fingerprint = site.init()
    site.start()
    site.edgectl("hub", "adopt", site.url, "--fingerprint", fingerprint)
    argv = ("token", "create", "--site", "s", "--uses", str(devices))
    return site.edgectl(*argv).stdout


def enrol(stage: FakeDeviceRunner, join: str, devices: int, first: int = 1) -> None:
    """Enrol the devices one after another."""
    for number in range(first, devices + 1):
        stage.join(f"n{number}", join)
        if number % PROGRESS_EVERY == 0:
            measure.progress(f"{number} of {devices} devices are enrolled")


def wait_all_run(site: Site, devices: int) -> None:
    """Wait until that many replicas of the deployment are healthy."""
    end = time.monotonic() + TIMEOUT
    while (count := sum(row["healthy"] for row in site.rows("ps", "web"))) < devices:
        measure.progress(f"{count} of {devices} devices run revision 1")
        if time.monotonic() > end:
            raise BenchFailed(f"only {count} devices run revision 1")
        time.sleep(1)


def _time_plan(site: Site, path: str, changes: int) -> float:
    measure.wait_quiet()
    home = {**os.environ, "EDGE_HOME": str(site.home)}
    environment = measure.packaged_environment(home)
    began = time.monotonic()
    output = measure.run((*measure.EDGECTL, "plan", path, "-o", "json"), env=environment)
    took = time.monotonic() - began
    plan = json.loads(output)
    if len(plan["changes"]) != changes:
        raise BenchFailed(f"the plan names {len(plan['changes'])} changes instead of {changes}")
    measure.progress(f"{took:.2f} s")
    return took
