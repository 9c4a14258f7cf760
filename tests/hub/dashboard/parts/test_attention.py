from typing import Any

import pytest

from edge.api.alerts import AlertRow
from hub.dashboard.model import snapshot as model_snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.parts import attention, headline
from hub.dashboard.parts.attention import AttentionItem
from tests.support import builders, corner_shops, staged
from tests.support.corner_shops import NOW, STORE, Shops, at


def told(shops: Shops) -> list[tuple[str, str, str]]:
    """Sign, title and text of each need."""
    snapshot = model_snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    return [(each.badge, each.title, each.text) for each in attention.find_problems(snapshot)]


def test_the_worst_comes_first_each_with_its_cause() -> None:
    """The person on duty reads from the top."""
    found = told(corner_shops.troubled())
    assert [(badge, title) for badge, title, _ in found] == [
        ("down", "store-7-till-2 is dead"),
        ("down", "signs/player is failing in store-3"),
        ("warning", "depot-spare-1 is dead"),
        ("offline", "store-2 is offline"),
        ("isolated", "store-5-camera-1 cannot reach the hub"),
        ("new", "3 devices awaiting approval"),
    ]
    dead, failing, covered, silent, alone, new = (text for _, _, text in found)
    assert dead.startswith("tills/till is down until it is back, 2 replicas moved to ")
    assert failing == "On display-1 it exited 9 times: cannot open /dev/dri/card0."
    assert covered == "No service is down: a neighbour took over."
    assert silent.startswith("All 7 devices went offline at once: most likely")
    assert alone.endswith(" and 3 more forwarded its heartbeat. Check its uplink.")
    assert new == "At store-45. Compare their fingerprints."


def test_nothing_needs_anybody_where_all_is_well() -> None:
    """That is good news."""
    assert told(corner_shops.well()) == []


def test_a_workload_that_fails_in_many_shops_is_one_need() -> None:
    """One cause, one line."""
    shops = corner_shops.well()
    for number in (1, 2, 3):
        device = f"store-{number}-display-1"
        slot = f"signs/player@{device}"
        shops.run(device, slot, state="failed", healthy=False, since=shops.now)
        shops.add_report(device, shops.now)
    ((badge, title, text),) = told(shops)
    assert (badge, title) == ("down", "signs/player is failing on 3 devices")
    assert text == "On store-1-display-1 it is not running."


def test_part_of_a_site_that_is_silent_is_not_its_uplink() -> None:
    """Nothing is guessed that something speaks against."""
    shops = corner_shops.well()
    shops.silence("store-1-gate", at("13:00"))
    assert told(shops)[0][1] == "store-1-gate is offline"
    shops.silence("store-1-till-1", at("13:10"))
    assert told(shops)[0][1] == "2 devices of store-1 are offline"
    for each in STORE:
        shops.silence(f"store-1-{each}", at("13:00") + len(each))
    assert told(shops)[0][2].startswith("All 7 devices went offline: ")


def test_a_rollout_that_waits_for_a_word_is_a_need() -> None:
    """It would wait for ever."""
    hub = staged.rolling()
    hub.fail(2, staged.N1)
    hub.decide()
    snapshot = model_snapshot.take_snapshot(hub.state, SnapshotExtras(), hub.now)
    assert attention.find_problems(snapshot) == ()  # it goes back by itself


LOST = "store-7-till-2"
WELL = "store-1-till-1"


def alert(kind: str, text: str, *subjects: str, **changes: Any) -> AlertRow:
    """Something that is wrong for an hour."""
    fields = {"began_at": NOW - 3600, "count": len(subjects), **changes}
    return AlertRow(id=kind, kind=kind, text=text, subjects=subjects, **fields)


def disk(device: str) -> AlertRow:
    """A disk that fills, as the hub says it."""
    text = f"the disk of {device} has 90 of 4096 MiB left"
    advice = f"`podman system df -v` on {device} shows what takes it"
    site = device.rpartition("-till")[0]
    return alert("disk-filling", text, device, advice=advice, sites=(site,))


def seen(*alerts: AlertRow, shops: Shops | None = None) -> DashboardSnapshot:
    """The afternoon of the design, with alerts."""
    known = shops or corner_shops.troubled()
    return model_snapshot.take_snapshot(known.state, SnapshotExtras(alerts=alerts), NOW)


def added(*alerts: AlertRow, shops: Shops | None = None) -> list[AttentionItem]:
    """What needs a person because of alerts alone."""
    known = seen(*alerts, shops=shops)
    found = attention.find_problems(known)
    return [each for each in attention.merge_alerts(found, known) if each not in found]


def working(site: str, shops: Shops) -> Shops:
    """Let somebody work at a site for two hours."""
    shops.add_document(builders.maintenance(site=site, until=NOW + 7200))
    return shops


def test_an_alert_needs_a_person_with_its_cause_and_next_step() -> None:
    """Amber: everybody is served."""
    (found,) = added(disk(WELL))
    assert (found.badge, found.href) == ("warning", f"/nodes/{WELL}")
    assert found.title == f"The disk of {WELL} has 90 of 4096 MiB left"
    assert found.advice == f"`podman system df -v` on {WELL} shows what takes it."
    assert added() == []  # it leaves when it ended


def test_a_device_with_a_need_and_an_alert_is_there_once() -> None:
    """Its disk may be why it died."""
    (found,) = added(disk(LOST))
    assert (found.badge, found.title) == ("down", f"{LOST} is dead")
    assert found.text.endswith(
        f"Check its power and network. The disk of {LOST} has 90 of 4096 MiB left."
    )


@pytest.mark.parametrize(
    ("kind", "subject"),
    [
        ("device-gone", LOST),
        ("device-gone", WELL),  # is back, and its alert has not ended yet
        ("flapping", "signs/player@store-3-display-1 on store-3-display-1"),
    ],
)
def test_what_the_page_says_itself_is_not_said_again(kind: str, subject: str) -> None:
    """People would look for a second cause."""
    assert added(alert(kind, f"{subject} is wrong", subject)) == []


def test_what_is_about_no_device_leads_where_it_helps() -> None:
    """A rollout, a secret, a key."""
    why = "revision 8 of signs failed and was rolled back: it exits"
    stuck = alert("rollout-stuck", why, "signs", advice="edgectl rollout status signs")
    unset = alert("secret-unsealed", "secret tills/pin is used", "tills/pin")
    key = alert(
        "certificate-ending",
        "the key of operator anna ends in 9 days",
        "operator anna",
        advice="edgectl operator renew anna, where the root key is",
    )
    found = {each.href: each for each in added(stuck, unset, key)}
    assert found.keys() == {"/deployments/signs", "/deployments/tills", ""}
    rollout = found["/deployments/signs"]
    assert rollout.title == "Revision 8 of signs failed and was rolled back"
    assert (rollout.text, rollout.advice) == ("It exits.", "`edgectl rollout status signs`")
    assert found[""].advice == "`edgectl operator renew anna`, where the root key is"


def test_where_somebody_works_nobody_else_is_called() -> None:
    """The headline counts what nobody expects to be down."""
    shops = working("store-7", corner_shops.troubled())
    known = seen(disk(LOST), disk(WELL), shops=shops)
    titles = [each.title for each in attention.merge_alerts(attention.find_problems(known), known)]
    assert not any("store-7" in each for each in titles)
    assert any(WELL in each for each in titles)
    result = headline.fleet_headline(known)
    assert result.title == "1 of 66 replicas is down."
    assert "2 are down, 1 of them under maintenance" in result.text


def test_a_page_of_a_site_or_device_has_what_is_said_of_it() -> None:
    """And who works there, until when."""
    known = seen(disk(LOST), disk(WELL))
    assert [each.href for each in attention.site_notices(known, "store-1", {WELL})] == [
        f"/nodes/{WELL}"
    ]
    known = seen(shops=working("store-7", corner_shops.troubled()))
    (works,) = attention.site_notices(known, "store-7", {LOST})
    assert works.badge == "inactive"
    assert works.title == "store-7 is under maintenance until 16:14"
    assert works.advice == "`edgectl maintenance store-7 --end`"
