"""The services and tunnels on a site's page."""

from msgspec.structs import replace

from edge.documents import Plan
from edge.documents.voices import Door
from edge.model import Serve
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.parts import services
from tests.support import builders
from tests.support.corner_shops import Shops

SERVES = (Serve(port=5432),)


def services_at(shops: Shops, site: str) -> list[tuple[str, str, str, str]]:
    """Return the name, badge, state and allowed callers of each service at a site."""
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    devices = [each for each in taken.devices.values() if each.site == site]
    result = services.site_services(taken, devices)
    return [(each.name, each.badge, each.state, each.callers) for each in result]


def test_lists_services_with_health_and_allowed_callers() -> None:
    shops = Shops()
    shops.site("kiosk", ["till-1", "till-2"])
    shops.site("store", ["till-1"])
    db = builders.workload(
        "db", replicas=2, serves=SERVES, accepts=("reports/daily", "reports/weekly")
    )
    daily = builders.workload("daily", calls=("shop/db",))
    shops.add_document(builders.deployment("shop", workloads=(db,)))
    shops.add_document(builders.deployment("reports", workloads=(daily,)))
    shops.run("kiosk-till-1", "shop/db.1")
    shops.run("kiosk-till-2", "shop/db.2", healthy=False, state="backing-off")
    shops.run("store-till-1", "reports/daily.1")
    shops.settle()
    callers = "all of shop, reports/daily"
    assert services_at(shops, "kiosk") == [("shop/db", "ok", "1 of 2 healthy", callers)]
    assert services_at(shops, "store") == []


def test_tunnel_shows_its_gateways_and_whether_it_has_traffic() -> None:
    shops = Shops()
    shops.site("kiosk", ["till-1"])
    shops.site("store", ["till-1"])
    shops.settle()
    ledger = shops.state.ledger
    local, remote = (ledger.names[f"{site}-till-1"] for site in ("kiosk", "store"))
    gateway = Door(site="store", by=local, device=remote, number=2, port=8500)
    plan = replace(builders.plan(), site="kiosk", doors=(gateway,))
    ledger.others[Plan] = {"kiosk": plan}
    for active_ports, state in ((frozenset({8500}), "connected"), (frozenset(), "no traffic")):
        shops.state.active_relay_ports = active_ports
        (tunnel,) = services.list_site_tunnels(
            snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now), "kiosk"
        )
        assert (tunnel.site, tunnel.ends) == ("store", "kiosk-till-1 ↔ store-till-1")
        assert tunnel.state.startswith(state)
