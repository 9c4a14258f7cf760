"""Who calls whom, as a site's page shows it."""

from msgspec.structs import replace

from edge.documents import Plan
from edge.documents.voices import Door
from edge.model import Serve
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.dashboard.parts import services
from tests.support import builders
from tests.support.corner_shops import Shops

SERVES = (Serve(port=5432),)


def at(shops: Shops, site: str) -> list[tuple[str, str, str, str]]:
    """What a site's page says of services."""
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    devices = [each for each in seen.devices.values() if each.site == site]
    found = services.site_services(seen, devices)
    return [(each.name, each.badge, each.state, each.callers) for each in found]


def test_a_site_shows_what_answers_there() -> None:
    """With who may call it, and how many of its replicas are healthy."""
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
    shops.expire()
    said = "all of shop, reports/daily"
    assert at(shops, "kiosk") == [("shop/db", "ok", "1 of 2 healthy", said)]
    assert at(shops, "store") == []


def test_a_tunnel_to_another_site_says_whether_something_passes() -> None:
    """And which devices have it."""
    shops = Shops()
    shops.site("kiosk", ["till-1"])
    shops.site("store", ["till-1"])
    shops.expire()
    ledger = shops.state.ledger
    here, there = (ledger.names[f"{site}-till-1"] for site in ("kiosk", "store"))
    door = Door(site="store", by=here, device=there, number=2, port=8500)
    plan = replace(builders.plan(), site="kiosk", doors=(door,))
    ledger.others[Plan] = {"kiosk": plan}
    for passing, state in ((frozenset({8500}), "connected"), (frozenset(), "no traffic")):
        shops.state.active_relay_ports = passing
        (way,) = services.tunnels(
            snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now), "kiosk"
        )
        assert (way.site, way.ends) == ("store", "kiosk-till-1 ↔ store-till-1")
        assert way.state.startswith(state)
