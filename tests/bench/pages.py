"""The fleet page of a hub with 10,000 devices, and what open walls cost it.

The devices are invented in the hub's memory; pages are asked for without a network. It
is processor time, and the least of several rounds: what else the machine does counts as
little as can be.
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

from hub.api.polling import SLEEP_MAX, LongPoller
from hub.api.routes import Endpoint
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.pages import render_page
from hub.dashboard.routes import Dashboard
from hub.intake.work_queue import ChangeNotifier
from tests.bench import measure
from tests.bench.measure import BenchFailed, Figure, Report, Target
from tests.support import asgi, corner_shops
from tests.support.corner_shops import STORE, Shops

FIRST_AT_MOST, SEARCH_AT_MOST, WALLS_AT_MOST = 0.3, 0.2, 10.0
OK = 200
CHANGE_EVERY = 0.2
"""Seconds between two reports that say something new."""


def options(parser: argparse.ArgumentParser) -> None:
    """Say how large, how often, how many."""
    parser.add_argument("--devices", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--walls", type=int, default=50)
    parser.add_argument("--seconds", type=float, default=30.0, help="with open walls")


@dataclass(frozen=True, slots=True)
class Hub:
    """A fleet in memory, and its pages for everybody who asks."""

    shops: Shops
    changes: ChangeNotifier
    app: Starlette

    async def ask(self, path: str) -> float:
        """Return the processor time of one answer, in seconds."""
        began = time.process_time()
        answer = await asgi.ask(self.app, "GET", path)
        took = time.process_time() - began
        if answer.status != OK:
            raise BenchFailed(f"{path} answers {answer.status}")
        return took

    async def change(self) -> None:
        """Let a workload fail or work again, and wait until pages may be made anew."""
        self._turn()
        await asyncio.sleep(SLEEP_MAX)

    async def go_on_changing(self) -> None:
        """Let devices report news without an end."""
        while True:
            self._turn()
            await asyncio.sleep(CHANGE_EVERY)

    def _turn(self) -> None:
        name, slot = "store-1-till-1", "tills/till@store-1-till-1"
        was_healthy = self.shops.runs[name][0].healthy
        state = "backing-off" if was_healthy else "running"
        self.shops.run(name, slot, healthy=not was_healthy, state=state)
        self.shops.add_report(name, self.shops.now)
        self.changes.notify()


def measured(chosen: argparse.Namespace) -> Report:
    """Ask for pages, then let walls look."""
    hub = _hub(chosen.devices)
    return asyncio.run(_measured(hub, chosen))


def _hub(devices: int) -> Hub:
    shops, changes = corner_shops.well(devices // len(STORE)), ChangeNotifier()
    measure.progress(f"{len(shops.where)} devices are there")

    async def fold() -> DashboardSnapshot:
        return snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)

    gc.freeze()  # as `hub.daemon` does when it has read what it knows
    poll = LongPoller(changes=changes)
    dashboard = Dashboard(render_page, fold, poll, lambda: shops.now)
    app = Starlette(routes=dashboard.routes(_for_everybody))
    return Hub(shops, changes, app)


def _for_everybody(endpoint: Endpoint) -> Endpoint:
    async def answer(request: Request) -> Response:
        request.state.is_authorised = lambda: True
        return await endpoint(request)

    return answer


async def _measured(hub: Hub, chosen: argparse.Namespace) -> Report:
    async def least(ask: Callable[[], Awaitable[float]]) -> tuple[float, ...]:
        return tuple([await ask() for _ in range(chosen.rounds)])

    async def first() -> float:
        await hub.change()
        return await hub.ask("/")

    await hub.ask("/")  # templates are read once
    words = itertools.count(1)
    times = {
        "fleet page after a change": await least(first),
        "fleet page, nothing new": await least(lambda: hub.ask("/")),
        "search": await least(lambda: hub.ask(f"/?q=store-{next(words)}")),
    }
    share = await _walls(hub, chosen.walls, chosen.seconds)
    found = [
        Figure(what=what, who="hub", unit="s", values=values) for what, values in times.items()
    ]
    walls = f"{chosen.walls} open walls, of one core"
    limits = (FIRST_AT_MOST, FIRST_AT_MOST, SEARCH_AT_MOST)
    return Report(
        bench="pages",
        figures=(*found, Figure(what=walls, who="hub", unit="%", values=(share,))),
        targets=(
            *(
                Target(what=f"{e.what}, least", value=e.least, at_most=most, unit="s")
                for e, most in zip(found, limits, strict=True)
            ),
            Target(what=walls, value=share, at_most=WALLS_AT_MOST, unit="%"),
        ),
    )


async def _walls(hub: Hub, walls: int, seconds: float) -> float:
    """Return the share of a core that the hub needs while so many walls look."""
    followers = [asgi.ask(hub.app, "GET", "/live/wall") for _ in range(walls)]
    tasks = [asyncio.create_task(each) for each in followers]
    tasks.append(asyncio.create_task(hub.go_on_changing()))
    try:
        await asyncio.sleep(SLEEP_MAX)
        began = time.process_time()
        await asyncio.sleep(seconds)
        took = time.process_time() - began
        if any(each.done() for each in tasks):
            raise BenchFailed("a wall was told nothing more")
        return took / seconds * 100
    finally:
        for each in tasks:
            each.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
