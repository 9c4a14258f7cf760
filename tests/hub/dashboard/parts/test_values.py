"""The values on a site's page."""

from edge.model import ValueTable
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.parts import values
from tests.support import builders
from tests.support.corner_shops import Shops


def test_lists_the_sites_own_values_from_programs_and_limits() -> None:
    shops = Shops()
    poller = builders.workload(
        "poller",
        replicas=0,
        every="site",
        env={"METER": "@{meter}"},
        values=("meter",),
        value_tables={"meter": ValueTable(site={"hotel": "roof", "school": "cellar"})},
        site_values={"limit": ValueTable(default="5000", site={"hotel": "12000"})},
    )
    shops.add_document(builders.deployment("energy", workloads=(poller,)))
    for site in ("hotel", "school"):
        shops.site(site, ["gateway"])
        shops.run(f"{site}-gateway", f"energy/poller~{site}")
    shops.settle()
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    shown = {
        device.site: {each.key: each.text for each in values.list_site_values(taken, [device])}
        for device in taken.devices.values()
    }
    assert shown == {
        "hotel": {"meter": "roof", "limit": "12000"},
        "school": {"meter": "cellar", "limit": "5000"},
    }
