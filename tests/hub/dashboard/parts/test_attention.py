from typing import Any

import pytest

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.parts import attention, headline
from hub.dashboard.parts.attention import AttentionItem
from tests.support import builders, corner_shops, rollout_hub
from tests.support.corner_shops import NOW, STORE, Shops, at


def problems(shops: Shops) -> list[tuple[str, str, str]]:
    """Return the badge, title and text of each problem."""
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    return [(each.badge, each.title, each.text) for each in attention.list_items(taken)]


def test_lists_problems_worst_first_with_their_cause() -> None:
    items = problems(corner_shops.faulty_fleet())
    assert [(badge, title) for badge, title, _ in items] == [
        ("down", "store-7-till-2 is dead"),
        ("down", "signs/player is failing in store-3"),
        ("warning", "depot-spare-1 is dead"),
        ("offline", "store-2 is offline"),
        ("isolated", "store-5-camera-1 cannot reach the hub"),
        ("new", "3 devices awaiting approval"),
    ]
    dead, failing, covered, offline, isolated, new = (text for _, _, text in items)
    assert dead.startswith("tills/till is down until it is back, 2 replicas moved to ")
    assert failing == "On display-1 it failed 9 times: cannot open /dev/dri/card0."
    assert covered.startswith("No service is down: prices/prices.9 moved to depot-spare-2. Check")
    assert offline.startswith("All 7 devices went offline at once: the site has lost power")
    assert isolated.endswith(" and 3 more forwarded its heartbeat. Check its uplink.")
    assert new == "At store-45. Compare their fingerprints, and approve."


def test_healthy_fleet_has_no_problems() -> None:
    assert problems(corner_shops.healthy_fleet()) == []


def test_workload_failing_at_many_sites_is_one_item() -> None:
    shops = corner_shops.healthy_fleet()
    for number in (1, 2, 3):
        device = f"store-{number}-display-1"
        slot = f"signs/player@{device}"
        shops.run(device, slot, state="failed", healthy=False, since=shops.now)
        shops.add_device_report(device, shops.now)
    ((badge, title, text),) = problems(shops)
    assert (badge, title) == ("down", "signs/player is failing on 3 devices")
    assert text == "On store-1-display-1 it is not running."


def test_blames_the_uplink_only_if_the_whole_site_is_offline() -> None:
    shops = corner_shops.healthy_fleet()
    shops.silence("store-1-gate", at("13:00"))
    assert problems(shops)[0][1] == "store-1-gate is offline"
    shops.silence("store-1-till-1", at("13:10"))
    assert problems(shops)[0][1] == "2 devices of store-1 are offline"
    for each in STORE:
        shops.silence(f"store-1-{each}", at("13:00") + len(each))
    assert problems(shops)[0][2].startswith("All 7 devices went offline: ")


def test_automatic_rollback_is_listed_but_no_outage() -> None:
    hub = rollout_hub.rolling()
    hub.fail(2, rollout_hub.N1)
    hub.decide()
    taken = snapshot.take_snapshot(hub.state, DashboardExtras(), hub.now)
    assert [(e.badge, e.href) for e in attention.list_items(taken)] == [
        ("warning", "/deployments/web")
    ]


DEAD = "store-7-till-2"
HEALTHY = "store-1-till-1"


def alert(kind: str, text: str, *subjects: str, **changes: Any) -> AlertRow:
    """Return an alert that began an hour ago."""
    fields = {"began_at": NOW - 3600, "count": len(subjects), **changes}
    return AlertRow(id=kind, kind=kind, text=text, subjects=subjects, **fields)


def disk(device: str) -> AlertRow:
    """Return a low disk space alert."""
    text = f"the disk of {device} has 90 of 4096 MiB left"
    advice = f"`podman system df -v` on {device} shows what takes it"
    site = device.rpartition("-till")[0]
    return alert("disk-filling", text, device, advice=advice, sites=(site,))


def with_alerts(*alerts: AlertRow, shops: Shops | None = None) -> DashboardSnapshot:
    """Return a snapshot with these alerts; by default of a fleet with several problems."""
    taken = shops or corner_shops.faulty_fleet()
    return snapshot.take_snapshot(taken.state, DashboardExtras(alerts=alerts), NOW)


def added(*alerts: AlertRow) -> list[AttentionItem]:
    """Return the items that these alerts add or change."""
    before = attention.list_items(with_alerts())
    return [each for each in attention.list_items(with_alerts(*alerts)) if each not in before]


def under_maintenance(site: str, shops: Shops) -> Shops:
    """Put a site under maintenance for two hours."""
    shops.add_document(builders.maintenance(site=site, until=NOW + 7200))
    return shops


def test_alert_becomes_an_item_with_advice() -> None:
    (items,) = added(disk(HEALTHY))
    assert (items.badge, items.href) == ("warning", f"/nodes/{HEALTHY}")
    assert items.text == f"The disk of {HEALTHY} has 90 of 4096 MiB left."
    assert items.advice == f"`podman system df -v` on {HEALTHY} shows what takes it."
    assert added() == []  # an ended alert is not listed


def test_alert_joins_the_existing_item_of_its_device() -> None:
    (items,) = added(disk(DEAD))
    assert (items.badge, items.title) == ("down", f"{DEAD} is dead")
    assert items.text.endswith(
        f"Check its power and network. The disk of {DEAD} has 90 of 4096 MiB left."
    )


@pytest.mark.parametrize(
    ("kind", "subject"),
    [
        ("device-gone", DEAD),
        ("flapping", "signs/player@store-3-display-1 on store-3-display-1"),
    ],
)
def test_skips_alerts_that_the_page_already_covers(kind: str, subject: str) -> None:
    assert added(alert(kind, f"{subject} is wrong", subject)) == []


def test_alerts_link_to_their_deployment_or_nowhere() -> None:
    why = "revision 8 of signs failed and was rolled back: it exits"
    stuck = alert("rollout-stuck", why, "signs", advice="edgectl rollout status signs")
    unset = alert("secret-unsealed", "secret tills/pin is used", "tills/pin")
    key = alert(
        "certificate-ending",
        "the key of operator anna ends in 9 days",
        "operator anna",
        advice="edgectl operator renew anna, where the root key is",
    )
    items = {each.href: each for each in added(stuck, unset, key)}
    assert items.keys() == {"/deployments/signs", "/deployments/tills", ""}
    rollout = items["/deployments/signs"]
    assert "it exits" in rollout.text
    assert rollout.advice == "`edgectl rollout status signs`"
    assert items[""].advice == "`edgectl operator renew anna`, where the root key is"


def test_site_under_maintenance_is_left_out() -> None:
    shops = under_maintenance("store-7", corner_shops.faulty_fleet())
    taken = with_alerts(disk(DEAD), disk(HEALTHY), shops=shops)
    titles = [each.title for each in attention.list_items(taken)]
    assert not any("store-7" in each for each in titles)
    assert any(HEALTHY in each for each in titles)
    result = headline.fleet_headline(taken)
    assert result.tab == "1 down"
    assert "2 are down, 1 of them under maintenance" in result.text


def test_site_notices_have_alerts_and_maintenance() -> None:
    taken = with_alerts(disk(DEAD), disk(HEALTHY))
    assert [each.href for each in attention.site_notices(taken, "store-1", {HEALTHY})] == [
        f"/nodes/{HEALTHY}"
    ]
    taken = with_alerts(shops=under_maintenance("store-7", corner_shops.faulty_fleet()))
    (notice,) = attention.site_notices(taken, "store-7", {DEAD})
    assert notice.badge == "inactive"
    assert notice.title == "store-7 is under maintenance until 16:14"
    assert notice.advice == "`edgectl maintenance store-7 --end`"


@pytest.mark.parametrize(("suffix", "badge"), [("", "down"), (" (resolving)", "busy")])
def test_outage_alert_keeps_the_name_and_is_red_until_it_resolves(suffix: str, badge: str) -> None:
    text = f"cold/mqtt has no healthy replica: it exited{suffix}"
    row = AlertRow(
        id="1",
        kind="workload-down",
        text=text,
        began_at=NOW,
        subjects=("cold/mqtt at north",),
        is_resolving=bool(suffix),
    )
    state = corner_shops.healthy_fleet().state
    taken = snapshot.take_snapshot(state, DashboardExtras(alerts=(row,)), NOW)
    (item,) = attention.list_items(taken)
    assert item.badge == badge
    assert "cold/mqtt" in item.title


def test_the_alert_of_a_deleted_deployment_is_not_called_recovered() -> None:
    subjects = ("flood/crash",)
    alert = AlertRow(
        id="a", kind="workload-down", text="", began_at=1, subjects=subjects, is_resolving=True
    )
    (item,) = attention.list_items(with_alerts(alert, shops=corner_shops.healthy_fleet()))
    assert item.title.startswith("Deleted")
