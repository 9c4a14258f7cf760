"""The site page's layout in a real browser, after a failover of several replicas."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from hub import dashboard
from hub.dashboard.model import snapshot
from hub.dashboard.pages import render_page
from tests.support import browser, corner_shops

BOXES = "elements => elements.map(each => each.getBoundingClientRect().toJSON())"
READABLE_WIDTH = 170


@pytest.mark.long
@pytest.mark.parametrize("width", [390, 1366])
def test_steps_and_mesh_labels_stay_readable(tmp_path, width):
    shops = corner_shops.faulty_fleet()
    more = (
        replace(shops.events[-1], slot=f"cold/{name}@store-7", served_after=seconds)
        for name, seconds in (("mosquitto", 12.5), ("dashboard", 25.0))
    )
    extras = snapshot.DashboardExtras(events=(*shops.events, *more))
    taken = snapshot.take_snapshot(shops.state, extras, shops.now)
    with browser.started(tmp_path, ()) as chromium:
        page = chromium.new_page(viewport={"width": width, "height": 900})
        page.set_content(render_page("/sites/store-7", "", taken, shops.now).page)
        page.add_style_tag(path=Path(dashboard.__file__).parent / "static/tutti.css")
        page.screenshot(path=tmp_path / "site.png")
        steps = page.locator(".steps p").evaluate_all(BOXES)
        mesh, *labels = page.locator(".mesh, .mesh text").evaluate_all(BOXES)
    assert min(each["width"] for each in steps) >= READABLE_WIDTH
    assert all(mesh["left"] <= each["left"] and each["right"] <= mesh["right"] for each in labels)
