"""One site with 250 devices: they enrol one after the other, then comes a first deploy.

A real hub, broker and registry; the devices are puppets, which enrol, connect, judge
what they get and report that they run what is assigned. All of them share one
processor, and each judges the documents of all others: most of the clock's time is
theirs. So the target is on the hub's own processor seconds.

The deploy begins when the last device has its certificate, and ends with `edgectl
deploy`: every device runs its copy. Then every device has to know its whole site: hold
a plan that names all the others, and everything that the plan rests on. The hub's work
is counted until then.

Before that the same is played with devices that check no signature
(`tests.bench.scale_devices`), twenty enrolling at a time, as if each had a processor of
its own. There the target is on the clock: from the first enrolment until all run.
"""

import argparse
import os
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from edge.ctl.fleet.fleet import open_fleet
from node.desired import site_config as site_papers
from tests.bench import measure, plan, usage
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.bench.scale_devices import Crowd
from tests.support import hubs, puppets, registries
from tests.support.hubs import Site
from tests.support.puppets import Puppet, Stage

WORK_MAX, BROKER_MAX = 10.0, 100.0
WITHIN, PLANNED_WITHIN = 170.0, 170.0
LOOK_EVERY = 0.2
MANIFEST = """
name = "web"

[workload.web]
image = "{image}"
every = "*"

[workload.gate]
image = "{image}"
replicas = 5
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cost:
    """What was used until one moment: clock and processors, in seconds."""

    clock: float
    hub: float
    broker: float


def options(parser: argparse.ArgumentParser) -> None:
    """Say how large."""
    parser.add_argument("--devices", type=int, default=250)


def measured(chosen: argparse.Namespace) -> Report:
    """Enrol a site, deploy to it, and wait until its plan is everywhere."""
    clock = _with_light_devices(chosen.devices)
    with _hub() as (site, stage, deploy):
        join = plan.found(site, chosen.devices)
        costs = [_cost(site)]
        stage.has_plans = True
        plan.enrol(stage, join, chosen.devices)
        costs.append(_cost(site))
        site.edgectl(*deploy)
        costs.append(_cost(site))
        lacking = _wait_planned(stage)
        costs.append(_cost(site))
        found = _report(stage, costs, _most_memory(_broker(site)), lacking)
    return replace(found, targets=(clock, *found.targets))


@contextmanager
def _hub() -> Iterator[tuple[Site, Stage, tuple[str, ...]]]:
    """Give a new hub, a stage for its devices, and the words of their first deploy."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.folder_in(Path(folder), "registry")) as registry,
        puppets.stage() as stage,
    ):
        registry.image("web", "1")
        path = site.folder / "web.toml"
        path.write_text(MANIFEST.format(image=f"{registry.name}/web:1"))
        yield site, stage, ("deploy", str(path), "--yes", f"--timeout={WITHIN:.0f}s")


def _with_light_devices(devices: int) -> Target:
    tally: Counter[str] = Counter()
    with _hub() as (site, stage, deploy):
        plan.found(site, 1)
        os.environ["EDGE_HOME"] = str(site.home)
        crowd = Crowd(devices, devices, tally)
        began = time.monotonic()
        crowd.join(stage)
        site.until("all have reported", lambda: _reporting() == devices)
        measure.progress(f"enrolled after {time.monotonic() - began:.1f} s")
        site.edgectl(*deploy)
        took = time.monotonic() - began
        if tally["version 1"] != devices:
            raise BenchFailed(f"edgectl deploy ended when {tally['version 1']} ran it")
    what = f"{devices} light devices enrol, then the first deploy, clock"
    return Target(what=what, value=took, at_most=WORK_MAX, unit="s")


def _reporting() -> int:
    with open_fleet() as opened:
        return sum(each.reporting for each in opened.hub.nodes())


def _wait_planned(stage: Stage) -> int:
    """Wait until each device knows its whole site; return how many never do."""
    end = time.monotonic() + PLANNED_WITHIN
    while lacking := sum(_lacks(each, stage) for each in stage.puppets.values()):
        if time.monotonic() > end:
            break
        time.sleep(LOOK_EVERY)
    return lacking


def _lacks(puppet: Puppet, stage: Stage) -> bool:
    ledger = puppet.ledger
    return len(site_papers.verified_members(ledger, ledger.plan)) < len(stage.puppets)


def _cost(site: Site) -> Cost:
    hub = site.process.pid if site.process else 0
    return Cost(clock=time.monotonic(), hub=usage.cpu([hub]), broker=usage.cpu([_broker(site)]))


def _broker(site: Site) -> int:
    """Return the process of the hub's own broker."""
    found = usage.named("mosquitto", str(site.state))
    return min(found, default=0)


def _most_memory(pid: int) -> float:
    """Return the MiB that a process had resident at its highest (proc(5), VmHWM)."""
    for line in (usage.PROC / str(pid) / "status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * usage.KIB / usage.MIB
    raise BenchFailed(f"cannot read the memory of process {pid}")


def _report(stage: Stage, costs: list[Cost], memory: float, lacking: int) -> Report:
    count = len(stage.puppets)
    steps = ("enrol", "deploy", "plan everywhere")
    figures = [
        Figure(what=f"{step}, {what}", who="tutti", unit="s", values=(value,))
        for step, before, after in zip(steps, costs, costs[1:], strict=False)
        for what, value in (
            ("clock", after.clock - before.clock),
            ("hub's processor", after.hub - before.hub),
            ("broker's processor", after.broker - before.broker),
        )
    ]
    told = sum(each.received["plan"] for each in stage.puppets.values()) / usage.MIB
    figures += [
        Figure(what="broker's memory at most", who="tutti", unit="MiB", values=(memory,)),
        Figure(what="sent with plans", who="tutti", unit="MiB", values=(told,)),
    ]
    work = costs[3].hub - costs[1].hub
    return Report(
        bench="site",
        figures=tuple(figures),
        targets=(
            Target(
                what=f"hub's processor for the first deploy to {count} devices",
                value=work,
                at_most=WORK_MAX,
                unit="s",
            ),
            Target(
                what=f"broker's memory with a site of {count} devices",
                value=memory,
                at_most=BROKER_MAX,
                unit="MiB",
            ),
            Target(
                what="devices that do not know their whole site", value=lacking, at_most=0, unit=""
            ),
        ),
    )
