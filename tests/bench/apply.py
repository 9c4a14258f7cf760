"""Time `edgectl apply` for 100 unchanged manifests, as a CI pipeline would run it.

The hub, broker and registry are real. The devices are fakes that enrol, connect and report their
assignments as running. Each manifest has its own image, whose tag is resolved on every run. The
time covers the whole command.
"""

import argparse
import os
import tempfile
import time
from pathlib import Path

from tests.bench import measure, plan
from tests.bench.measure import Measurement, Report, Target
from tests.support import fake_devices, hubs, registries
from tests.support.hubs import Site
from tests.support.registries import Registry

LIMIT = 3.0
MANIFEST = """
name = "{name}"

[workload.web]
image = "{registry}/{name}:1"
health = {{ http = "http://:80/healthz" }}
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--manifests", type=int, default=100)
    parser.add_argument("--devices", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=7)


def run_benchmark(args: argparse.Namespace) -> Report:
    """Start the fleet, apply the folder once, then time repeated applies."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.make_folder(Path(folder), "registry")) as registry,
        fake_devices.device_runner() as stage,
    ):
        shops = _write_manifests(site, registry, args.manifests)
        plan.enrol(stage, plan.create_fleet(site, args.devices), args.devices)
        site.edgectl("apply", shops, "--yes", "--exit-code", code=2)
        took = [_time_apply(site, shops) for _ in range(args.rounds)]
    what = f"edgectl apply of {args.manifests} manifests, no changes"
    figure = Measurement(what=what, who="tutti", unit="s", values=tuple(took))
    target = Target(what=what, value=figure.median, at_most=LIMIT, unit="s")
    return Report(bench="apply", figures=(figure,), targets=(target,))


def _write_manifests(site: Site, registry: Registry, count: int) -> str:
    folder = plan.make_folder(site.folder, "shops")
    (folder / "fleet.toml").write_text('set = "shops"\n')
    for name in (f"shop-{number}" for number in range(1, count + 1)):
        registry.image(name, "1")
        text = MANIFEST.format(name=name, registry=registry.name)
        (folder / f"{name}.toml").write_text(text)
    return str(folder)


def _time_apply(site: Site, folder: str) -> float:
    """Return the duration of one run in seconds; ``--exit-code`` fails it if anything changes."""
    measure.wait_quiet()
    home = {**os.environ, "EDGE_HOME": str(site.home)}
    environment = measure.packaged_environment(home)
    argv = ("apply", folder, "--yes", "--prune", "--exit-code")
    began = time.monotonic()
    measure.run((*measure.EDGECTL, *argv), env=environment)
    took = time.monotonic() - began
    measure.progress(f"{took:.2f} s")
    return took
