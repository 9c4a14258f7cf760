"""Time `edgectl plan` and the generation of secrets for one application at 50 and 500 shops.

Each size gets a real hub, broker and registry. A shop has two servers and two tills, which are
simulated (`tests.bench.scale_devices`), and its own value, password and terminal keys. The time for
secrets includes the deploy that seals them for the devices, until the hub accepts the revision.
A second revision then changes one shop's value, and goes through all waves.

Another fleet has 200 customers, each with one gateway and 20 values of its own.

The last fleets import 1, 100 and 1,000 such customers from a spreadsheet, and deploy to them.
They also time the commands that change and show sites, beside `get nodes`.
"""

import argparse
import gc
import os
import resource
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from statistics import median

from edge.names import NodeName, SiteName
from edge.placement import NodeView
from edge.rollout import replacement
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.util import csv_text
from tests.bench import measure, plan
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.scale import TIMEOUT, Meter, wait_until
from tests.bench.scale_devices import SimulatedFleet
from tests.support import fake_devices, hubs, registries

ROLES = ("server", "server", "till", "till")
REPLICAS_PER_SHOP = 6
COLD_PLAN = "plan that first verifies all devices"
SECONDS_MAX = {COLD_PLAN: 3.0, "first plan": 3.0, "plan of an update": 3.0, "secrets": 30.0}
PLAN_SECONDS_MAX = 3.0
LINES_MAX = 20
RATIO_MAX = 15.0
CHANGED_SHOP = "s3"
MANIFEST = """
name = "shop"
sites = ["s*"]

[secret]
db-password = { per = "site" }
terminal-key = { per = "node" }

[rollout]
waves = ["site=s7", "10%", "100%"]

[workload.db]
image = "REGISTRY/postgres:1"
every = "site"
failover = "strict"
volumes = ["data:/var/lib/postgresql/data"]
replicate = { every = "1m" }
serves = [5432]
secrets = { db-password = "$POSTGRES_PASSWORD" }
health = { command = ["pg_isready"] }

[workload.migrate]
image = "REGISTRY/shop:TAG"
command = ["migrate"]
every = "site"
failover = "strict"
run = {}
needs = ["db"]
secrets = { db-password = "$DB_PASSWORD" }

[workload.web]
image = "REGISTRY/shop:TAG"
every = "site"
replicas = 2
needs = ["db", "migrate"]
order = "start-first"
serves = ["80:8080"]
ports = ["80:8080"]
env = { ERP = "@{erp}", FREEZER = "@{freezer}" }
secrets = { db-password = "$DB_PASSWORD" }
health = { http = "http://:8080/healthz" }

[workload.till]
image = "REGISTRY/till:TAG"
every = "role=till"
needs = ["db", "web"]
secrets = { terminal-key = "/run/secrets/key" }

[values]
freezer = "-18"
erp = "https://erp.example/api"
"""
CUSTOMER_PLAN = "plan for customers"
VALUES_PER_CUSTOMER = 20
CUSTOMER_KEYS = tuple(f"setting-{number}" for number in range(VALUES_PER_CUSTOMER - 1))
IMPORT_LINES = VALUES_PER_CUSTOMER + 10  # a line for each column
REVISION_JITTER_BYTES = 16  # the time and the name of the canary differ in length
SITE_COMMANDS = {
    "site hours": ("site", "hours", "s?*", "--opens", "0 7 * * mon-sat", "--lasts", "13h"),
    "site set": ("site", "set", "s0", "limit=5000"),
    "get nodes": ("get", "nodes"),
    "get sites": ("get", "sites"),
    "describe site": ("describe", "site", "s0"),
    "status": ("status",),
}
CUSTOMER_MANIFEST = """
name = "energy"

[rollout]
waves_by = "site"
waves = ["1", "10%", "100%"]
max_unavailable = "25%"

[workload.broker]
image = "REGISTRY/postgres:1"
every = "site"
serves = [1883]

[workload.poller]
image = "REGISTRY/shop:1"
every = "site"
telemetry = true
env = { ENV }
alerts.overload = { metric = "power_w", above = "@{limit}" }
"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--shops", type=int, nargs="*", default=(50, 500), help="at least 8; none to skip them"
    )
    parser.add_argument("--customers", type=int, default=200, help="at least 4; 0 to skip them")
    parser.add_argument(
        "--imports", type=int, nargs="*", default=(1, 100, 1000), help="none to skip them"
    )
    parser.add_argument("--rounds", type=int, default=3)


def run_benchmark(args: argparse.Namespace) -> Report:
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    gc.set_threshold(1_000_000)  # a garbage collection would pause all devices at once
    meters = {count: _measure_shops(count, args.rounds) for count in sorted(args.shops)}
    fleets = {f"{count} shops": meter for count, meter in meters.items()}
    targets = []
    if args.customers:
        customers = _measure_customers(args.customers, args.rounds)
        fleets[f"{args.customers} customers"] = customers
        seconds = median(customers.values[f"{CUSTOMER_PLAN}, elapsed", "s"])
        targets.append(_required(CUSTOMER_PLAN, seconds, PLAN_SECONDS_MAX, "s"))
    if imports := {count: _measure_import(count) for count in sorted(args.imports)}:
        fleets |= {f"{count} imported": meter for count, meter in imports.items()}
        targets += _import_targets(imports)
    figures = (
        Measurement(what=what, who=who, unit=unit, values=tuple(values))
        for who, meter in fleets.items()
        for (what, unit), values in meter.values.items()
    )
    notes = []
    if meters:
        targets += _targets(meters[min(meters)], meters[max(meters)])
        notes.append(
            f"targets apply to {max(meters)} shops; ratios compare them with {min(meters)}"
        )
    return Report(bench="shops", figures=tuple(figures), targets=tuple(targets), notes=tuple(notes))


def _targets(small: Meter, large: Meter) -> Iterator[Target]:
    limits = [(*key, max(e), LINES_MAX) for key, e in large.values.items() if key[1] == "lines"]
    for what, limit in SECONDS_MAX.items():
        base, seconds = (median(each.values[f"{what}, elapsed", "s"]) for each in (small, large))
        limits += [(what, "s", seconds, limit), (f"{what}, ratio", "", seconds / base, RATIO_MAX)]
    for what, unit, value, limit in limits:
        yield _required(what, value, limit, unit)


def _required(what: str, value: float, limit: float, unit: str) -> Target:
    return Target(what=what, value=value, at_most=limit, unit=unit, is_required=True)


def _import_targets(meters: dict[int, Meter]) -> Iterator[Target]:
    """Compare the two largest imports, whose time may grow as fast as the number of sites."""

    def samples(what: str, unit: str) -> list[float]:
        return [value for meter in meters.values() for value in meter.values[what, unit]]

    if len(counts := list(meters)) > 1:
        for what in ("import, elapsed", "import, CPU of edgectl", "import, CPU of hub"):
            small, large = samples(what, "s")[-2:]
            target = _required(f"{what}, ratio", large / small, counts[-1] / counts[-2], "")
            yield replace(target, is_required=what.endswith("elapsed"))
        for what in SITE_COMMANDS:
            small, large = samples(f"{what}, elapsed", "s")[-2:]
            limit = counts[-1] / counts[-2]
            yield Target(what=f"{what}, ratio", value=large / small, at_most=limit, unit="")
    sizes = samples("revision", "B")
    yield _required("revision, growth", max(sizes) - min(sizes), REVISION_JITTER_BYTES, "B")
    yield _required("repeated import, signed", max(samples("repeated import, signed", "")), 0, "")
    lines = max(samples("import, output", "lines"))
    yield _required("import, output", lines, IMPORT_LINES, "lines")


@contextmanager
def _enrolled_fleet(
    sites: int, roles: tuple[str, ...]
) -> Iterator[tuple[Meter, SimulatedFleet, str]]:
    """Yield a fleet whose sites have a device of each role, and the name of its registry."""
    with (
        tempfile.TemporaryDirectory(prefix="tb-") as folder,
        hubs.site(Path(folder)) as site,
        registries.registry(plan.make_folder(Path(folder), "registry")) as registry,
        fake_devices.device_runner() as stage,
    ):
        for image in ("postgres:1", "shop:1", "shop:2", "till:1", "till:2"):
            registry.image(*image.split(":"))
        plan.create_fleet(site, 1)
        os.environ["EDGE_HOME"] = str(site.home)
        meter = Meter(site, sites * len(roles))
        shops = SimulatedFleet(meter.devices, len(roles), meter.tally, roles)
        with meter.step("enrolment", "hub"):
            shops.join(stage)
            wait_until("all devices know their peers", shops.is_whole)
        yield meter, shops, registry.name


def _measure_customers(count: int, rounds: int) -> Meter:
    with _enrolled_fleet(count, ("gateway",)) as (meter, gateways, registry):
        path = _write_customer_manifest(meter, registry, "before")
        with meter.step("first deploy", "hub", "edgectl"):
            list(_edgectl("deploy", path, "--yes", "--timeout", f"{TIMEOUT:.0f}s"))
        path = _write_customer_manifest(meter, registry, "after")
        meter.note("manifest", Path(path).stat().st_size, "B")
        _time_plan(meter, CUSTOMER_PLAN, path, rounds)
        _change_value(meter, gateways, path, 2 * count, {f"energy/poller~{CHANGED_SHOP}"})
    return meter


def _measure_import(count: int) -> Meter:
    """Create sites from a sheet. Then import as many that have a gateway, and deploy to those."""
    with _enrolled_fleet(count, ("gateway",)) as (meter, _, registry):
        command = ("site", "import", _write_sheet(meter, "new-"))
        _time_command(meter, "import", *command)
        before = _signed_settings()
        _time_command(meter, "repeated import", *command)
        meter.note("repeated import, signed", len(_signed_settings() - before), "")
        _time_command(meter, "join files", *command, "--join-files", f"{meter.site.folder}/join")
        _time_command(meter, "secrets", "secret", "generate", "energy/password", "--site", "new-*")
        _time_command(meter, "import for devices", "site", "import", _write_sheet(meter, "s"))
        path = meter.site.folder / "energy.toml"
        # A revision names the sites of each wave but the last, so a share such as 10% would grow.
        path.write_text(_customer_template(registry).replace('"10%", ', ""))
        _time_command(meter, "deploy", "deploy", str(path), "--yes", f"--timeout={TIMEOUT:.0f}s")
        with open_fleet() as fleet:
            meter.note("revision", len(fleet.sign(fleet.snapshot.deployments()["energy"])), "B")
        meter.settle()
        for what, argv in SITE_COMMANDS.items():
            with meter.step(what, "hub", "edgectl"):
                list(_edgectl(*argv))
    return meter


def _time_command(meter: Meter, what: str, *argv: str) -> None:
    meter.settle()
    with meter.step(what, "hub", "edgectl"):
        lines = list(_edgectl(*argv))
    meter.note(f"{what}, output", len(lines), "lines")


def _signed_settings() -> set[tuple[str, str]]:
    with open_fleet() as fleet:
        ledger = fleet.snapshot.documents("record/", "network/", "site/")
        return {(stream, head.digest) for stream, head in ledger.heads.items()}


def _write_sheet(meter: Meter, prefix: str) -> str:
    rows = [("site", "timezone", "limit", *CUSTOMER_KEYS)]
    for number in range(meter.devices):
        values = (f"meter-{number}.example:502" for _ in CUSTOMER_KEYS)
        rows.append((f"{prefix}{number}", "Europe/Berlin", str(number), *values))
    path = meter.site.folder / "sites.csv"
    path.write_text(csv_text.format_csv(rows))
    return str(path)


def _customer_template(registry: str) -> str:
    env = ", ".join(f'SETTING_{number} = "@{{{key}}}"' for number, key in enumerate(CUSTOMER_KEYS))
    return CUSTOMER_MANIFEST.replace("REGISTRY", registry).replace("ENV", env)


def _write_customer_manifest(meter: Meter, registry: str, edited: str) -> str:
    text = _customer_template(registry) + '[values]\nlimit = "5000"\n'
    for number in range(meter.devices):
        values = dict.fromkeys(CUSTOMER_KEYS, f"meter-{number}.example:502")
        values["limit"] = str(number)
        if f"s{number}" == CHANGED_SHOP:
            values[CUSTOMER_KEYS[0]] = edited
        text += f"[values.site.s{number}]\n" + "".join(f'{k} = "{v}"\n' for k, v in values.items())
    path = meter.site.folder / "energy.toml"
    path.write_text(text)
    return str(path)


def _measure_shops(count: int, rounds: int) -> Meter:
    with _enrolled_fleet(count, ROLES) as (meter, shops, registry):
        first = _write_manifest(meter, registry, "1")
        _time_cold_plan(meter, first, rounds)
        _deploy_with_secrets(meter, first, rounds)
        _time_plan(meter, "plan of an update", _write_manifest(meter, registry, "2"), rounds)
        edited = _write_manifest(meter, registry, "1", freezer="-30")
        expected = {f"shop/web~{CHANGED_SHOP}", f"shop/web~{CHANGED_SHOP}.2"}
        _change_value(meter, shops, edited, count * REPLICAS_PER_SHOP, expected)
        with open_fleet() as opened, meter.step("deployment page", "hub"):
            opened.hub.page("/deployments/shop")
    return meter


def _write_manifest(meter: Meter, registry: str, tag: str, freezer: str = "-22") -> str:
    text = MANIFEST.replace("REGISTRY", registry).replace("TAG", tag)
    values = {f"s{number}": f"-20.{number}" for number in range(meter.devices // len(ROLES))}
    for site, value in (values | {CHANGED_SHOP: freezer}).items():
        text += f'[values.site.{site}]\nfreezer = "{value}"\n'
    path = meter.site.folder / "shop.toml"
    path.write_text(text)
    return str(path)


def _time_plan(meter: Meter, what: str, path: str, rounds: int) -> None:
    meter.settle()
    for _ in range(rounds):
        measure.wait_quiet()
        with meter.step(what, "hub", "edgectl"):
            lines = list(_edgectl("plan", path))
        meter.note(f"{what}, output", len(lines), "lines")


def _time_cold_plan(meter: Meter, path: str, rounds: int) -> None:
    """Start each round with the operator's home as it was before any device was verified."""
    home = meter.site.home
    original = shutil.copytree(home, meter.site.folder / "cold-home")
    for _ in range(rounds):
        shutil.rmtree(home)
        shutil.copytree(original, home)
        _time_plan(meter, COLD_PLAN, path, 1)


def _deploy_with_secrets(meter: Meter, path: str, rounds: int) -> None:
    with open_fleet() as fleet:
        names = [*fleet.snapshot.devices()]
    list(_edgectl("node", "approve", *names))
    measure.wait_quiet()
    with meter.step("generation", "hub", "edgectl"):
        list(_edgectl("secret", "generate", "shop/db-password", "--site", "s*", "--yes"))
        list(_edgectl("secret", "generate", "shop/terminal-key", "--node", "till-*", "--yes"))
    (generation,) = meter.values["generation, elapsed", "s"]
    _time_plan(meter, "first plan", path, rounds)
    with meter.step("first deploy", "hub", "edgectl"):
        began = time.monotonic()
        for line in _edgectl("deploy", path, "--yes", "--timeout", f"{TIMEOUT:.0f}s"):
            if "revision 1 accepted" in line:
                meter.note("secrets, elapsed", generation + time.monotonic() - began, "s")


def _change_value(
    meter: Meter, shops: SimulatedFleet, path: str, replicas: int, expected: set[str]
) -> None:
    """Deploy the manifest, and compare the workloads that each device receives as a device does."""
    before = {device: device.workloads(1) for device in shops.devices}
    if sum(map(len, before.values())) != replicas:
        raise BenchFailed("not every replica of revision 1 has reached its device")
    with meter.step("change of one value", "hub", "edgectl"):
        list(_edgectl("deploy", path, "--yes", "--timeout", f"{TIMEOUT:.0f}s"))
    replaced = set()
    for device, old in before.items():
        new = device.workloads(2)
        view = NodeView(name=NodeName(device.name), site=SiteName(device.site))
        kept = {e for e in old if e in new and replacement.can_keep_container(old[e], new[e], view)}
        replaced |= {*old, *new} - kept
    if replaced != expected:
        raise BenchFailed(f"one shop's value replaced these containers: {sorted(replaced)}")


def _edgectl(*argv: str) -> Iterator[str]:
    """Yield the lines of stdout and stderr as they are printed; raise if the command fails."""
    line = ""
    with subprocess.Popen(
        (*measure.EDGECTL, *argv),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=measure.packaged_environment(os.environ),
    ) as process:
        for line in process.stdout or ():
            yield line
    if process.returncode:
        raise BenchFailed(f"cannot run edgectl {' '.join(argv)}: {line}")
