"""`edgectl apply` of a hundred manifests that say nothing new, as a pipeline runs it.

A real hub, broker and registry; the devices are puppets, which enrol, connect and
report that they run what they are given. Each manifest has an image of its own, named
by a tag that is looked up every time. The time is from Enter to the end of the command.
"""

import argparse
import os
import tempfile
import time
from pathlib import Path

from tests.bench import measure, plan
from tests.bench.measure import Figure, Report, Target
from tests.support import hubs, puppets, registries
from tests.support.hubs import Site
from tests.support.registries import Registry

AT_MOST = 3.0
MANIFEST = """
name = "{name}"

[workload.web]
image = "{registry}/{name}:1"
health = {{ http = "http://:80/healthz" }}
"""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how large and how often."""
    parser.add_argument("--manifests", type=int, default=100)
    parser.add_argument("--devices", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=7)


def measured(chosen: argparse.Namespace) -> Report:
    """Bring the fleet up, apply the folder, then apply it again."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.folder_in(Path(folder), "registry")) as registry,
        puppets.stage() as stage,
    ):
        shops = _folder(site, registry, chosen.manifests)
        plan.enrol(stage, plan.found(site, chosen.devices), chosen.devices)
        site.edgectl("apply", shops, "--yes", "--exit-code", code=2)
        took = [_timed(site, shops) for _ in range(chosen.rounds)]
    what = f"edgectl apply of {chosen.manifests} manifests, nothing to do"
    figure = Figure(what=what, who="tutti", unit="s", values=tuple(took))
    target = Target(what=what, value=figure.median, at_most=AT_MOST, unit="s")
    return Report(bench="apply", figures=(figure,), targets=(target,))


def _folder(site: Site, registry: Registry, count: int) -> str:
    made = plan.folder_in(site.folder, "shops")
    (made / "fleet.toml").write_text('set = "shops"\n')
    for name in (f"shop-{number}" for number in range(1, count + 1)):
        registry.image(name, "1")
        text = MANIFEST.format(name=name, registry=registry.name)
        (made / f"{name}.toml").write_text(text)
    return str(made)


def _timed(site: Site, folder: str) -> float:
    """Return the seconds of one run; with ``--exit-code`` a change would fail it."""
    measure.wait_quiet()
    home = {**os.environ, "EDGE_HOME": str(site.home)}
    environment = measure.compiled(home, site.folder)
    words = ("apply", folder, "--yes", "--prune", "--exit-code")
    began = time.monotonic()
    measure.run((*measure.EDGECTL, *words), env=environment)
    took = time.monotonic() - began
    measure.progress(f"{took:.2f} s")
    return took
