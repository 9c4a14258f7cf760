"""Measure the dashboard's CPU time with 10,000 devices: the fleet page and wall displays.

The devices exist only in the hub's memory, and pages are requested without a network. Targets use
the minimum of several rounds, to reduce the effect of other load on the machine.
"""

import argparse
import asyncio
import gc
import itertools
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response

from hub.api.guard import Endpoint
from hub.api.polling import SLEEP_MAX_SECONDS, LongPoller
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import render_page
from hub.dashboard.routes import Dashboard
from hub.intake.work_queue import ChangeNotifier
from tests.bench import measure
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import asgi, corner_shops
from tests.support.corner_shops import STORE, Shops

FIRST_AT_MOST, SEARCH_AT_MOST, WALLS_AT_MOST = 0.3, 0.2, 10.0
OK = 200
CHANGE_EVERY = 0.2
"""Seconds between two reports that change the fleet's state."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--devices", type=int, default=10_000)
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
    return asyncio.run(_measure(hub, args))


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
