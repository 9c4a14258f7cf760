from math import inf

from msgspec.structs import replace

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.parts import freshness, headline
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import Shops


def snapshot_of(shops: Shops) -> DashboardSnapshot:
    return snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)


def title(shops: Shops) -> str:
    """Return the fleet's headline."""
    return headline.fleet_headline(snapshot_of(shops)).title


def test_title_summarises_the_fleet() -> None:
    assert title(corner_shops.faulty_fleet()).startswith("signs/player is down at store-3.")
    degraded = corner_shops.healthy_fleet()
    degraded.silence("store-7-till-1", degraded.now, "dead")
    assert title(degraded) == "1 of 66 replicas is down."
    assert title(corner_shops.healthy_fleet()) == "No replicas are down."
    assert title(Shops()) == "No devices yet."
    waiting = corner_shops.healthy_fleet()
    waiting.queue("store-45-gate", "store-45")
    assert title(waiting) == "No replicas are down. 1 device awaiting approval."


def test_fleet_with_a_sensor_alert_has_a_quiet_headline_only_during_maintenance() -> None:
    alert = AlertRow(id="a", kind="metric-limit", text="", began_at=1, sites=("store-1",))
    healthy = snapshot_of(corner_shops.healthy_fleet(1))
    alerting = replace(healthy, extras=DashboardExtras(alerts=(alert,)))
    silenced = replace(alerting, maintenance={"store-1": inf})
    assert headline.fleet_headline(alerting).title != headline.fleet_headline(healthy).title
    assert headline.fleet_headline(silenced) == replace(
        headline.fleet_headline(healthy), tab="maintenance"
    )


def test_hub_without_a_broker_connection_shows_all_offline() -> None:
    shops = corner_shops.healthy_fleet()
    shops.state.subscribed_since = inf
    assert title(shops) == "All devices are offline."


def test_text_accounts_for_every_replica() -> None:
    assert headline.fleet_headline(snapshot_of(corner_shops.faulty_fleet())).text == (
        "55 of 66 replicas are healthy. 9 are on unreachable devices, 2 are down."
    )
    assert (
        headline.fleet_headline(snapshot_of(corner_shops.healthy_fleet())).text
        == "All 66 replicas are healthy."
    )


def test_shows_a_notice_while_a_restarted_hub_waits_for_devices() -> None:
    shops = corner_shops.healthy_fleet()
    clock = TimeFormatter(now=shops.now)
    assert freshness.list_banners(snapshot_of(shops), clock) == ()
    shops.state.subscribed_since = shops.now - 20
    (notice,) = freshness.list_banners(snapshot_of(shops), clock)
    assert notice.title == "The hub started 20 s ago."
    assert notice.text == "Device states will be known in 40 s."


def test_site_without_power_is_named_in_the_headline() -> None:
    shops = corner_shops.healthy_fleet()
    for name in shops.sites["store-2"]:
        shops.silence(name, shops.now - 60)
    assert "store-2" in title(shops)


def test_replicas_on_an_offline_device_do_not_count_as_healthy() -> None:
    shops = corner_shops.healthy_fleet()
    shops.silence("store-2-till-1", shops.now - 60)
    assert headline.fleet_headline(snapshot_of(shops)).tab != "healthy"
