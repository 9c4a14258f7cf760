"""A page that stays open becomes what a new one would be: the stream has all it needs.

Each part that can change is there from the beginning, hidden while it is empty. A page
without it would show the first wave, loss or newcomer only after a reload.
"""

import re
from functools import cache

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.pages import RenderedPage, render_page
from hub.telemetry.history import MetricsHistory
from tests.support import corner_shops, figures, staged
from tests.support.corner_shops import FLEET, NOW, Shops
from tests.support.staged import Hub

CLOCK = re.compile(r'data-now="[^"]*"|<time data-clock>[^<]*|data-live="[^"]*"')
"""What the script itself keeps, or uses once."""


def first(*, is_let_in: bool) -> Shops:
    """A fleet of one device that runs nothing."""
    shops = Shops()
    if is_let_in:
        shops.site("store-7", ["till-2"])
        return shops.expire()
    shops.queue("store-7-till-2", "store-7")
    return shops


def measured() -> DashboardSnapshot:
    """The afternoon of the design, with events and figures of each kind."""
    shops, history = corner_shops.troubled(), MetricsHistory()
    told = figures.told({"cpu_percent": 12.0, "temp_c": 41.0}, NOW - 60)
    history.record("store-7-till-2", told, NOW)
    lost = "store-7-till-2"
    alert = AlertRow(
        id="a",
        kind="disk-filling",
        text=f"the disk of {lost} is full",
        began_at=NOW,
        subjects=(lost,),
    )
    backdrop = SnapshotExtras(
        events=shops.events, metrics=history, url="https://hub:1", alerts=(alert,)
    )
    return snapshot.take_snapshot(shops.state, backdrop, NOW)


@cache
def states() -> tuple[DashboardSnapshot, ...]:
    """Fleets in which nothing is there yet, something, or all of it."""
    shops = (
        Shops(),
        first(is_let_in=False),
        first(is_let_in=True),
        corner_shops.well(1),
        corner_shops.well(),
    )
    rollouts = (Hub(), staged.rolling(), staged.opened(), staged.failed())
    backdrop = SnapshotExtras(url="https://hub:1")
    return (
        measured(),
        *(snapshot.take_snapshot(each.state, backdrop, NOW) for each in shops),
        *(
            replace(snapshot.take_snapshot(each.state, backdrop, each.now), fleet=FLEET)
            for each in rollouts
        ),
    )


def pages(path: str, query: str) -> list[RenderedPage]:
    """The page at an address in every state in which it is there."""
    found = (render_page(path, query, seen, seen.taken_at) for seen in states())
    return [each for each in found if each is not None and each.status == 200]


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/deployments/tills",
        "/deployments/web",
        "/enrol",
        "/nodes/n1",
        "/nodes/store-7-till-2",
        "/sites/store-7",
        "/wall",
    ],
)
def test_an_open_page_becomes_what_a_new_one_would_be(path: str) -> None:
    """Its parts are exchanged, all else stays: so nothing else may differ."""
    for query in ("", "q=till", "state=down&view=list", "device=store-45-till-1"):
        found = pages(path, query)
        assert len(found) > 1
        assert len({CLOCK.sub("", rest(each)) for each in found}) == 1


def rest(shown: RenderedPage) -> str:
    """What the stream cannot change on a page: all but its parts, which have places."""
    page = shown.page
    for name, part in shown.parts.items():
        assert page.count(part) == 1
        page = page.replace(part, f"[{name}]")
    return page
