"""Live updates alone turn an open page into what a reload would show.

Every part that can change is in the page from the start, hidden while it is empty. Otherwise
the first wave, failure or pending device would appear only after a reload.
"""

import re
from functools import cache

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import RenderedPage, render_page
from hub.telemetry.history import MetricsHistory
from tests.support import corner_shops, metric_samples, rollout_hub
from tests.support.corner_shops import FLEET, NOW, Shops
from tests.support.rollout_hub import Hub

CLOCK = re.compile(r'data-now="[^"]*"|<time data-clock>[^<]*|data-live="[^"]*"')
"""The parts of a page that the script updates itself or reads only once."""


def single_device(*, is_approved: bool) -> Shops:
    """A fleet of one device that runs nothing."""
    shops = Shops()
    if is_approved:
        shops.site("store-7", ["till-2"])
        return shops.settle()
    shops.queue("store-7-till-2", "store-7")
    return shops


def full_snapshot() -> DashboardSnapshot:
    """Return a fleet with several problems, and with events, metrics and an alert."""
    shops, history = corner_shops.faulty_fleet(), MetricsHistory()
    metrics = metric_samples.metrics_message({"cpu_percent": 12.0, "temp_c": 41.0}, NOW - 60)
    history.record("store-7-till-2", metrics, NOW)
    dead = "store-7-till-2"
    alert = AlertRow(
        id="a",
        kind="disk-filling",
        text=f"the disk of {dead} is full",
        began_at=NOW,
        subjects=(dead,),
    )
    extras = DashboardExtras(
        events=shops.events, metrics=history, url="https://hub:1", alerts=(alert,)
    )
    return snapshot.take_snapshot(shops.state, extras, NOW)


@cache
def states() -> tuple[DashboardSnapshot, ...]:
    """Return snapshots that range from an empty fleet to one that fills every part."""
    shops = (
        Shops(),
        single_device(is_approved=False),
        single_device(is_approved=True),
        corner_shops.healthy_fleet(1),
        corner_shops.healthy_fleet(),
    )
    rollouts = (Hub(), rollout_hub.rolling(), rollout_hub.past_canary(), rollout_hub.failed())
    extras = DashboardExtras(url="https://hub:1")
    return (
        full_snapshot(),
        *(snapshot.take_snapshot(each.state, extras, NOW) for each in shops),
        *(
            replace(snapshot.take_snapshot(each.state, extras, each.now), fleet=FLEET)
            for each in rollouts
        ),
    )


def pages(path: str, query: str) -> list[RenderedPage]:
    """Render a page from every snapshot in which it exists."""
    result = (render_page(path, query, taken, taken.taken_at) for taken in states())
    return [each for each in result if each is not None and each.status == 200]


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
def test_only_live_parts_differ_between_fleet_states(path: str) -> None:
    for query in ("", "q=till", "state=down&view=list", "device=store-45-till-1"):
        result = pages(path, query)
        assert len(result) > 1
        assert len({CLOCK.sub("", static_html(each)) for each in result}) == 1


def static_html(rendered: RenderedPage) -> str:
    """Return a page with a placeholder for each live part."""
    page = rendered.page
    for name, part in rendered.parts.items():
        assert page.count(part) == 1
        page = page.replace(part, f"[{name}]")
    return page
