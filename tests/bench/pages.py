"""Measure the dashboard's CPU time with 10,000 devices: the fleet page and wall displays.

The devices exist only in the hub's memory, and pages are requested without a network. Targets use
the minimum of several rounds, to reduce the effect of other load on the machine.

Two more fleets have 1,000 and 10,000 sites with one device, a value and opening hours. Half of the
sites are closed, and a tenth are offline. They show how the pages and the alert rules grow.
"""

import argparse
import asyncio
import gc
import itertools
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response

from edge import health
from edge.documents import SiteRecord
from edge.model import Hours
from edge.util.units import HOUR
from hub.alerts import detection
from hub.api import health_rows, rollout_rows
from hub.api.guard import Endpoint
from hub.api.polling import SLEEP_MAX_SECONDS, LongPoller
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import render_page
from hub.dashboard.routes import Dashboard
from hub.intake.work_queue import ChangeNotifier
from tests.bench import measure
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import asgi, builders, corner_shops
from tests.support.corner_shops import STORE, Shops

FIRST_AT_MOST, SEARCH_AT_MOST, WALLS_AT_MOST = 0.3, 0.2, 10.0
OK = 200
CHANGE_EVERY = 0.2
"""Seconds between two reports that change the fleet's state."""
SITE_PAGES = ("/", "/sites/s2", "/nodes/s2-gate", "/deployments/energy", "/wall")
SITE_ROUNDS = 3
GROWTH_MAX = 2.0
"""How much faster than the fleet a time may grow; a large fleet does not fit the CPU's caches."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=10_000)
    parser.add_argument("--sites", type=int, default=1000, help="also measured at ten times this")
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--walls", type=int, default=50)
    parser.add_argument(
        "--seconds", type=float, default=30.0, help="duration with open wall displays"
    )


@dataclass(frozen=True, slots=True)
class Hub:
    """An in-memory fleet and its dashboard, without authentication."""

    shops: Shops
    changes: ChangeNotifier
    app: Starlette

    async def ask(self, path: str) -> float:
        """Request a page and return the CPU seconds used."""
        began = time.process_time()
        answer = await asgi.send_request(self.app, "GET", path)
        took = time.process_time() - began
        if answer.status != OK:
            raise BenchFailed(f"{path} answers {answer.status}")
        return took

    async def change(self) -> None:
        """Toggle a workload's health, and wait until pages may be rendered again."""
        self._toggle_health()
        await asyncio.sleep(SLEEP_MAX_SECONDS)

    async def keep_changing(self) -> None:
        """Send state changes until cancelled."""
        while True:
            self._toggle_health()
            await asyncio.sleep(CHANGE_EVERY)

    def _toggle_health(self) -> None:
        name, slot = "store-1-till-1", "tills/till@store-1-till-1"
        was_healthy = self.shops.runs[name][0].healthy
        state = "backing-off" if was_healthy else "running"
        self.shops.run(name, slot, healthy=not was_healthy, state=state)
        self.shops.add_device_report(name, self.shops.now)
        self.changes.notify()


def run_benchmark(args: argparse.Namespace) -> Report:
    hub = _hub(args.devices)
    report = asyncio.run(_measure(hub, args))
    small = _measure_sites(args.sites)
    large = _measure_sites(10 * args.sites)
    growth = (
        Target(what=f"{a.what}, ratio", value=b.least / a.least, at_most=10 * GROWTH_MAX, unit="")
        for a, b in zip(small, large, strict=True)
    )
    figures = (*report.figures, *small, *large)
    return Report(bench="pages", figures=figures, targets=(*report.targets, *growth))


def _measure_sites(count: int) -> list[Measurement]:
    """Time the snapshot that all pages share, the alert rules, and each page by itself."""
    shops = _site_fleet(count)
    gc.freeze()
    take_snapshot = partial(snapshot.take_snapshot, shops.state, DashboardExtras(), shops.now)
    taken = replace(take_snapshot(), shows_values=True)
    jobs: dict[str, Callable[[], object]] = {
        "snapshot": take_snapshot,
        "alert rules": partial(_detect_problems, shops),
    }
    for path in SITE_PAGES:
        jobs[f"page {path}"] = partial(render_page, path, "", taken, shops.now)
        page = render_page(path, "", taken, shops.now)
        if page is None or page.status != OK:
            raise BenchFailed(f"there is no page {path}")
    return [
        Measurement(what=what, who=f"{count} sites", unit="s", values=_cpu_times(job))
        for what, job in jobs.items()
    ]


def _cpu_times(job: Callable[[], object]) -> tuple[float, ...]:
    times = []
    for _ in range(SITE_ROUNDS):
        began = time.process_time()
        job()
        times.append(time.process_time() - began)
    return tuple(times)


def _detect_problems(shops: Shops) -> object:
    rollouts = rollout_rows.take_rollout_snapshot(shops.state, shops.now)
    rows = health_rows.collect_rows(shops.state, shops.now, rollouts)
    return detection.detect(health.find_problems(rows), rows)


def _site_fleet(count: int) -> Shops:
    shops = Shops()
    morning = corner_shops.at("8:00")
    poller = builders.workload("poller", every="site", env={"LIMIT": "@{limit}"})
    shops.add_document(builders.deployment("energy", workloads=(poller,), issued_at=morning))
    for number in range(count):
        site = f"s{number}"
        (device,) = shops.site(site, ("gate",))
        shops.run(device, f"energy/poller~{site}")
        record = SiteRecord(
            fleet=corner_shops.FLEET,
            site=site,
            version=1,
            issued_at=morning,
            timezone="UTC",
            hours=Hours(opens="0 7 * * *", lasts=(5 if number % 2 else 13) * HOUR),
            values={"limit": str(number)},
        )
        shops.add_document(record)
    shops.settle()
    for number in (*range(1, count, 2), *range(0, count, 10)):
        shops.silence(f"s{number}-gate", corner_shops.at("12:05"))
    return shops


def _hub(devices: int) -> Hub:
    shops, changes = corner_shops.healthy_fleet(devices // len(STORE)), ChangeNotifier()
    measure.progress(f"{len(shops.where)} devices created")

    async def fold() -> DashboardSnapshot:
        return snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)

    gc.freeze()  # as `hub.daemon` does after loading its state
    poll = LongPoller(changes=changes)
    dashboard = Dashboard(render_page, fold, poll, lambda: shops.now)
    app = Starlette(routes=dashboard.routes(_without_authentication))
    return Hub(shops, changes, app)


def _without_authentication(endpoint: Endpoint) -> Endpoint:
    async def answer(request: Request) -> Response:
        request.state.is_authorised = lambda: True
        return await endpoint(request)

    return answer


async def _measure(hub: Hub, args: argparse.Namespace) -> Report:
    async def repeat(ask: Callable[[], Awaitable[float]]) -> tuple[float, ...]:
        return tuple([await ask() for _ in range(args.rounds)])

    async def first() -> float:
        await hub.change()
        return await hub.ask("/")

    await hub.ask("/")  # templates are read once
    numbers = itertools.count(1)
    times = {
        "fleet page after a change": await repeat(first),
        "fleet page, no change": await repeat(lambda: hub.ask("/")),
        "search": await repeat(lambda: hub.ask(f"/?q=store-{next(numbers)}")),
    }
    share = await _walls(hub, args.walls, args.seconds)
    measurements = [
        Measurement(what=what, who="hub", unit="s", values=values) for what, values in times.items()
    ]
    walls = f"{args.walls} wall displays, of one core"
    limits = (FIRST_AT_MOST, FIRST_AT_MOST, SEARCH_AT_MOST)
    return Report(
        bench="pages",
        figures=(*measurements, Measurement(what=walls, who="hub", unit="%", values=(share,))),
        targets=(
            *(
                Target(what=f"{e.what}, min", value=e.least, at_most=limit, unit="s")
                for e, limit in zip(measurements, limits, strict=True)
            ),
            Target(what=walls, value=share, at_most=WALLS_AT_MOST, unit="%"),
        ),
    )


async def _walls(hub: Hub, walls: int, seconds: float) -> float:
    """Return the hub's CPU use, in % of a core, while the wall displays are open."""
    followers = [asgi.send_request(hub.app, "GET", "/live/wall") for _ in range(walls)]
    tasks = [asyncio.create_task(task) for task in followers]
    tasks.append(asyncio.create_task(hub.keep_changing()))
    try:
        await asyncio.sleep(SLEEP_MAX_SECONDS)
        began = time.process_time()
        await asyncio.sleep(seconds)
        took = time.process_time() - began
        if any(task.done() for task in tasks):
            raise BenchFailed("a wall display's stream ended early")
        return took / seconds * 100
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
