"""From batches of readings to notifications, with real databases."""

import asyncio
import json
import re
from datetime import datetime
from zoneinfo import ZoneInfo

import msgspec
import pytest

from edge.api.nodes import NodeRow
from edge.health import FleetRows, Kind, Problem, Subject, sensors
from edge.health.rows import SilentSensor
from edge.model import DeviceProblem
from edge.model.metrics import AlertRule, Collect
from edge.mqtt.events import MqttMessage
from edge.telemetry.series import SeriesKey
from edge.tools.ctl.fleet import overview
from hub.alerts import detection, finished_excursions, lifecycle
from hub.alerts.notifications import webhook_formats
from hub.alerts.notifications.receivers import Webhook
from hub.broker import messages
from hub.dashboard.pages import metrics
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.parts.times import TimeFormatter
from hub.dashboard.parts.update_marks import UpdateLog
from hub.fleet.devices import DevicePresence
from hub.readings import time_zones
from hub.store.records import WriteBatch
from node.readings.recorder import Reading
from tests.hub import cold_room_hub
from tests.hub.cold_room_hub import COLD, N1, N2, SOURCE, WARM, at, curve
from tests.support import builders, offline_hub
from tests.support.alerting import deliver_all, write_config
from tests.support.builders import NOW, Device, signed
from tests.support.health import api_rows, dashboard, doctor_findings, site_hours
from tests.support.readings import Freezer
from tests.support.receivers import receiving

room = cold_room_hub.room
pytestmark = pytest.mark.long


@pytest.mark.parametrize("has_live_data", [False, True])
@pytest.mark.parametrize("duration", [0.0, 600.0])
async def test_a_late_excursion_notifies_once_with_its_own_times(room, duration, has_live_data):
    await room.deploy(above=-15.0, duration=duration)
    with receiving() as server:
        write_config(room.folder, server.url)
        await room.live(curve(0, 2))
        await room.wait(120)
        if has_live_data:
            await room.send({119: COLD}, backlog=True)
        for index, start in enumerate((2, 22, 22, 42, 62, 62)):
            await room.send(curve(start, start + 20, range(10, 50)), backlog=start < 62)
            if start == 22:
                await room.restart()
            room.notifier.reload_receivers()
            await room.wait(121 + index)
        await room.restart()
        await room.wait(140)
        room.notifier.reload_receivers()
        await deliver_all(room.notifier)
    posted = [json.loads(body)["data"] for _, body in server.posted]
    (alert,) = (each for each in posted if each["kind"] == "metric-limit")
    assert (alert["began_at"], alert["ended_at"]) == (at(10), at(50))


async def test_a_late_excursion_reaches_alertmanager_and_mqtt_clients(room):
    await room.wait(90)
    await room.send(curve(0, 90, range(1, 3)))
    await room.wait(91)
    notice = room.notifier.queue.notices[-1]
    webhook = Webhook(url="http://127.0.0.1:9093")
    (alert,) = json.loads(webhook_formats.build_request(webhook, notice, "f", at(91)).body)
    assert datetime.fromisoformat(alert["endsAt"]).timestamp() > at(91)
    assert all(each.text for each in messages.alert_messages("f", room.writer.alerts, at(91)))


async def test_a_crash_between_the_two_databases_does_not_repeat_a_notification(room):
    await room.wait(10)
    await room.send(curve(0, 10, range(3, 9)))
    await room.wait(11)
    undo = "UPDATE excursions SET notified_until = 0"
    await room.writer.series.run_in_database(lambda db: db.execute(undo).close())
    await room.restart()
    await room.wait(20)
    assert room.periods() == [(at(3), at(9))]


async def test_an_excursion_that_ends_before_its_notification_still_notifies(room):
    await room.live(curve(0, 4, range(3, 4)))
    await room.evaluator.evaluate()
    await room.send({4: COLD})
    await room.wait(30)
    assert room.periods() == [(at(3), at(4))]


async def test_all_views_show_an_excursion_until_a_reading_ends_it(room):
    await room.live(curve(0, 5, range(3, 5)))
    await room.restart()
    await room.wait(100)
    (alert,) = (each for each in room.writer.alerts.alerts if each.kind == "metric-limit")
    rows = api_rows(room.writer.state)
    assert overview.summarise(rows, [alert]).alerts
    assert any(alert.text in each.text for each in doctor_findings(rows, alert))
    assert any("f1" in each.text for each in dashboard(room.writer.state, (alert,)))
    assert [(e.state, e.limit, e.since) for e in room.rows()] == [("above", -15, at(3))]
    await room.live(curve(100, 105))
    assert room.periods() == [(at(3), 0), (at(3), at(100))]


async def test_a_backlog_gives_an_alert_its_true_end_and_reveals_another_excursion(room):
    await room.live(curve(0, 5, range(3, 5)))
    await room.wait(60)
    await room.send({59: COLD}, backlog=True)
    await room.wait(65)
    await room.send(curve(5, 59, range(5, 10), range(40, 45)))
    await room.wait(70)
    assert sorted(room.periods()) == [(at(3), 0), (at(3), at(10)), (at(40), at(45))]


async def test_live_data_alerts_during_a_backlog(room):
    await room.wait(60)
    await room.send({0: COLD, 59: WARM}, backlog=True)
    await room.wait(61)
    assert room.periods() == [(at(59), 0)]
    await room.send(curve(1, 59, range(30, 59)))
    await room.live(curve(61, 66))
    assert room.periods()[1:] == [(at(30), at(61))]


@pytest.mark.parametrize("node", ["n1", "n2"])
@pytest.mark.parametrize("stays_warm", [False, True])
async def test_a_value_holds_only_across_a_gap_that_no_backlog_fills(room, node, stays_warm):
    await room.deploy(above=-15.0, duration=600.0)
    await room.live({0: COLD, 1: WARM})
    await room.wait(30)
    await room.send({29: COLD}, backlog=node == "n1", node=node)
    await room.wait(40)
    assert not room.notified()
    await room.send({} if stays_warm else curve(2, 29))
    await room.wait(42)
    assert room.periods() == ([(at(1), at(29))] if stays_warm else [])


async def test_a_sensor_that_reports_only_changes_alerts(room):
    await room.deploy(above=-15.0, duration=600.0)
    await room.live({1: WARM})
    await room.wait(11)
    await room.send({})
    await room.wait(12)
    assert room.periods() == [(at(1), 0)]


async def test_a_second_freezer_notifies_within_a_minute(room):
    await room.live({1: WARM})
    await room.live({2: WARM}, "f2")
    await room.wait(4)
    assert room.periods() == [(at(1), 0), (at(2), 0)]


@pytest.mark.parametrize("period", [2, 7, 14])
async def test_a_value_that_hovers_at_the_limit_does_not_flood(room, period):
    await room.live({minute: COLD if minute % period else WARM for minute in range(90)})
    await room.live(curve(90, 110))
    assert len(room.notified()) <= 4
    assert room.periods()[1] == (at(0), at(1))
    assert room.periods()[-1] == (at(period), at(89 // period * period + 1))


@pytest.mark.parametrize("duration", [0.0, 120.0])
@pytest.mark.parametrize("is_replayed", [False, True])
async def test_a_second_alert_has_its_own_start_and_peak(room, duration, is_replayed):
    await room.deploy(above=-15.0, duration=duration)
    await room.live(dict.fromkeys(range(4), 99.5) | curve(4, 10))
    await room.restart()
    await room.live(curve(10, 14, range(10, 14)))
    if is_replayed:
        await room.send({12: WARM + 1})
    await room.live(curve(14, 40, range(18, 22)))
    assert room.periods() == [(at(0), 0), (at(0), at(4)), (at(10), 0), (at(10), at(22))]
    assert ["99.5" in each.text for each in room.notified()] == [True, True, False, False]


@pytest.mark.parametrize("count", [1, 2])
async def test_an_alert_leads_with_its_site_and_rule(room, count):
    await room.deploy(above=-15.0, missing_for=120.0)
    await room.wait(1)
    for number in range(count):
        await room.send({0: WARM}, f"f{number}")
    await room.wait(10)
    for kind in ("metric-limit", "metric-missing"):
        (alert,) = room.notified(kind)
        assert alert.count == count
        assert re.findall(r"\w+", alert.text)[:2] == ["home", "warm"]


async def test_a_refused_series_with_a_rule_raises_an_alert(room):
    problem = DeviceProblem(kind="metrics-rule-refused", summary="s", advice="a")
    await room.report(problems=(problem,))
    await room.wait(5)
    assert [each.subjects for each in room.notified("metrics-dropped")] == [("n1",)]


async def test_an_excursion_that_was_notified_as_over_gets_an_update_when_it_resumes(room):
    await room.deploy(above=-15.0, duration=120.0)
    for start in (0, 6):
        await room.wait(start + 6)
        await room.send(curve(start, start + 6, range(start + 1, start + 4)))
    await room.live(curve(12, 18, range(14, 15)))  # shorter than the rule's duration
    assert room.periods() == [(at(1), at(4)), (at(7), 0)]
    await room.restart()
    await room.live(curve(18, 23, range(18, 23)))
    assert room.periods()[2:] == [(at(7), 0)]
    assert room.notified()[1].id == room.notified()[2].id


async def test_many_late_excursions_are_all_named_in_few_notifications(room):
    await room.wait(10)
    for number in range(50):
        await room.send({1: WARM, 2: COLD}, f"f{number}")
    await room.wait(12)
    assert len(room.notified()) == finished_excursions.SEPARATE_ALERTS_MAX + 1
    assert sum(each.count for each in room.notified()) == 50


async def test_an_edited_rule_applies_when_the_device_runs_it_and_replays_nothing(room):
    await room.deploy(above=10.0)
    await room.deploy(above=-15.0, is_running=False)
    await room.live(curve(1, 40, range(30, 35)))
    await room.report()
    await room.send({0: WARM})  # backdated
    await room.live(curve(40, 45, range(43, 45)))
    assert room.periods() == [(at(43), 0)]


@pytest.mark.parametrize("rule", [{"above": 11.0}, {}])
@pytest.mark.parametrize("backlog", [False, True])
@pytest.mark.parametrize("end", [20, 30])
async def test_a_backlog_has_the_rules_of_its_time_also_after_a_restart(room, rule, backlog, end):
    await room.deploy(above=-15.0, duration=120.0)
    await room.live(curve(0, 2))
    await room.deploy(is_running=False, **rule)
    await room.wait(30)
    await room.report()
    await room.wait(40)
    await room.restart()
    await room.send(curve(2, 40, range(10, end), range(30, 40)), backlog=backlog)
    await room.live(curve(40, 45))
    assert room.periods() == [(at(10), at(end))]
    assert "-15" in room.notified()[0].text


@pytest.mark.parametrize("rule", [{"above": 11.0}, {"below": -30.0}, {}])
async def test_a_revision_that_is_never_healthy_ends_no_alert(room, rule):
    await room.live({0: WARM, 1: WARM})
    await room.deploy(is_running=False, **rule)
    await room.report(healthy=False)
    await room.live({2: WARM, 3: WARM})
    await room.restart()
    await room.live(curve(4, 10, range(10)))
    await room.deploy(above=-15.0)
    await room.live(curve(10, 15))
    assert room.periods() == [(at(0), 0), (at(0), at(10))]


async def test_an_edited_rule_keeps_its_alert(room):
    await room.live(curve(0, 5, range(2, 5)))
    await room.deploy(above=0.0, duration=3600.0)
    await room.send({4: 8.0})
    await room.live(curve(5, 15, range(5, 10)))
    assert room.periods() == [(at(2), 0), (at(2), at(10))]


@pytest.mark.parametrize("action", ["delete", "stop", "forget", "remove the rule"])
async def test_alerts_end_with_their_subject(room, action):
    await room.deploy(above=-15.0, missing_for=600.0)
    await room.live({0: WARM})
    await room.wait(16)
    if action == "delete":
        await offline_hub.post(room.writer, signed(builders.tombstone(version=3)))
    elif action == "stop":
        await room.deploy(every="", is_running=False, above=-15.0, missing_for=600.0)
    elif action == "forget":
        await room.writer.series.forget(room.rows())
    else:
        await room.deploy()
    await room.wait(20)
    for kind in ("metric-limit", "metric-missing"):
        assert [bool(each.ended_at) for each in room.notified(kind)] == [False, True]


async def test_maintenance_silences_only_the_excursions_within_it(room):
    await offline_hub.post(room.writer, signed(builders.maintenance(until=at(40))))
    await room.live(curve(0, 38, range(2, 8), range(30, 38)))
    assert not room.notified()
    await room.wait(42)
    assert room.periods() == [(at(30), 0)]


async def test_a_named_sensor_without_any_reading_is_missing_also_after_a_restart(room):
    await room.deploy(sensors=("f1", "f2"), missing_for=600.0)
    await room.live(curve(0, 10))
    assert not room.notified("metric-missing")
    await room.live(curve(10, 16))
    await room.restart()
    await room.live(curve(16, 40))
    assert [e.subjects for e in room.notified("metric-missing")] == [(f"{SOURCE} f2 temp_c",)]


async def test_a_hub_that_was_down_gives_devices_time_to_deliver(room):
    await room.deploy(missing_for=300.0)
    await room.live(curve(0, 2))
    room.clock.now = at(300)
    await room.restart()
    await room.wait(315)
    assert not room.notified("metric-missing")
    await room.wait(320)
    assert len(room.notified("metric-missing")) == 1
    assert [each.state for each in room.rows()] == ["missing"]


@pytest.mark.parametrize("change", ["replica", "hub"])
async def test_a_series_stays_missing_while_its_alert_is_open(room, change, monkeypatch):
    await room.deploy(missing_for=180.0)
    await room.live(curve(0, 2))
    await room.wait(12)
    assert room.notified("metric-missing")
    if change == "hub":
        await room.restart()
    else:  # as between the removal of a device and the start of its replacement
        with monkeypatch.context() as patch:
            patch.setattr("hub.alerts.sensor_monitor._should_record", lambda _: False)
            await room.evaluator.evaluate()
    await room.wait(13)
    assert [each.state for each in room.rows()] == ["missing"]
    await room.live({13: COLD})
    await room.evaluator.evaluate()
    assert [each.state for each in room.rows()] == ["ok"]


async def test_an_unreachable_site_keeps_its_excursion_and_goes_missing(room):
    await room.deploy(above=-15.0, missing_for=600.0)
    await room.live({0: WARM})
    room.writer.state.presence[N1.id] = DevicePresence(is_online=False, at=room.clock.now)
    await room.wait(10)
    await room.deploy(above=-14.0, missing_for=600.0, is_running=False)
    await room.wait(20)
    assert room.periods() == [(at(0), 0)]
    assert [each.sites for each in room.notified("metric-missing")] == [("home",)]
    assert "offline" in room.notified("metric-missing")[0].text


async def close_site(room, *, is_shut_down):
    """Switch the site off outside its hours, which begin at minute 60."""
    await offline_hub.post(room.writer, signed(site_hours(opened_ago=NOW - at(60))))
    off = DevicePresence(is_online=False, at=room.clock.now, is_shut_down=is_shut_down)
    room.writer.state.presence |= {N1.id: off, N2.id: off}


@pytest.mark.parametrize("is_shut_down", [False, True])
async def test_a_closed_site_goes_missing_unless_it_shut_down_in_order(room, is_shut_down):
    await room.deploy(missing_for=300.0)
    await room.live(curve(0, 2))
    await close_site(room, is_shut_down=is_shut_down)
    await room.wait(74)
    assert bool(room.notified("metric-missing")) != is_shut_down
    assert not room.notified("device-gone")
    await room.wait(90)
    assert len(room.notified("metric-missing")) == 1


async def test_a_sensor_that_died_by_day_keeps_its_alert_while_the_site_is_closed(room):
    await room.deploy(missing_for=180.0)
    await room.live(curve(0, 2))
    await room.wait(12)
    await close_site(room, is_shut_down=True)
    await room.wait(50)
    assert [each.ended_at for each in room.notified("metric-missing")] == [0.0]


def test_an_offline_site_does_not_hide_the_dead_sensors_of_another():
    sites = {"north": "offline", "south": "ready"}
    nodes = [
        NodeRow(name=site, id=site, site=site, labels={}, state=state, reporting=state == "ready")
        for site, state in sites.items()
    ]
    silent = [
        SilentSensor(SeriesKey(f"web/web~{site}", f"f{number}", "t"), site, NOW, is_overdue=True)
        for number, site in enumerate(["north"] * 6 + ["south"] * 2)
    ]
    rows = FleetRows(
        ledger=builders.empty_ledger(), now=NOW, nodes=nodes, replicas=(), silent_sensors=silent
    )
    problems = detection.detect(sensors.check_silence(rows), rows)
    text, _ = lifecycle.summarise_alert("metric-missing", [e.subject for e in problems], problems)
    assert text.index("f6") < text.index("f7") < text.index("offline") < text.index("north")


@pytest.mark.parametrize("values", [{}, {1: COLD}])
async def test_a_longer_interval_applies_to_all_series_also_after_a_restart(room, values):
    await room.deploy(missing_for=120.0)
    await room.live(curve(0, 2))
    await room.send(values, "f2", every_s=1800)
    await room.wait(3)
    await room.restart()
    await room.wait(32)
    assert {(each.state, each.send_every) for each in room.rows()} == {("ok", 1800)}
    assert not room.notified("metric-missing")
    await room.send({31: COLD})
    await room.wait(40)
    assert room.rows()[0].state == "missing"


async def test_the_legend_has_no_current_value_for_a_missing_sensor(room):
    await room.deploy(missing_for=120.0)
    await room.live({0: COLD})
    await room.wait(10)
    (row,) = room.rows()
    page = metrics.select_metrics("/", PageFilters(), [row], room.writer.series.zone, at(10))
    (figure,) = metrics.draw_figures(page, {row.id: []}, {}, TimeFormatter(now=at(10)), UpdateLog())
    assert [each.series.value for each in figure.lines.lines] == [None]


async def test_an_unusable_database_is_reported_and_resolves_nothing(room):
    await room.live({0: WARM, 1: WARM})
    await room.stack.aclose()
    path = room.writer.series.database.path
    path.unlink()
    path.mkdir()
    await room.restart()
    await room.wait(10)
    assert room.periods() == [(at(0), 0)]
    assert room.notified("metrics-delayed")


@pytest.mark.parametrize("subject", ["n1", "metrics.db", "remote write"])
async def test_dropped_readings_raise_an_alert(room, subject):
    await room.live(curve(0, 3))
    if subject == "n1":
        await room.report(
            problems=(DeviceProblem(kind="metrics-dropped", summary="s", advice="a"),)
        )
    elif subject == "metrics.db":
        room.writer.series.max_size = 1
        await room.writer.series.maintain()
    else:
        problem = Problem(Kind.METRICS_DROPPED, Subject(subject), "warning", "s", "a")
        room.writer.series.export_problems[problem.kind] = problem
    await room.wait(5)
    assert [each.subjects for each in room.notified("metrics-dropped")] == [(subject,)]


@pytest.mark.parametrize("duration", [0.0, 600.0])
@pytest.mark.parametrize("warm_until", [30, 40])
async def test_a_backlog_that_arrives_after_a_stop_notifies_once(room, duration, warm_until):
    await room.deploy(every="", above=-15.0, duration=duration)
    await room.wait(60)
    await room.send(curve(0, 25, range(10, 25)), backlog=True)
    await room.wait(61)
    await room.send(curve(25, 40, range(warm_until)))
    await room.wait(65)
    await room.deploy(above=-15.0, duration=duration)
    await room.live(curve(70, 75))
    assert room.periods() == [(at(10), at(warm_until))]


@pytest.mark.parametrize(("duration", "count"), [(0.0, 2), (600.0, 0)])
async def test_the_last_window_of_a_stopped_workload_raises_no_new_alert(room, duration, count):
    await room.deploy(above=-15.0, duration=duration)
    await room.live(curve(0, 4, range(4)))
    await room.deploy(every="", above=-15.0, duration=duration)
    await room.live({4: WARM})
    await room.wait(20)
    await room.send({})
    await room.wait(22)
    assert [each.limit for each in room.rows()] == [None]
    await room.deploy(above=-15.0, duration=duration)
    await room.live(curve(23, 27))
    assert len(room.notified()) == count


async def test_a_backlog_that_is_older_than_the_retention_notifies_and_then_expires(room):
    service = room.writer.series
    service.retention = 3600
    room.clock.now = at(300)
    for start in (0, 20):
        await room.send(curve(start, start + 20, range(5, 30)), backlog=not start)
        await service.maintain()
    await room.wait(302)
    assert room.periods() == [(at(5), at(30))]
    await service.maintain()
    assert not room.rows()


async def test_a_slow_uplink_has_its_interval_for_the_first_reading(room):
    await room.deploy(missing_for=300.0)
    await room.send({}, until=0, every_s=3600)
    await room.wait(65)
    assert not room.notified("metric-missing")
    await room.wait(80)
    assert room.notified("metric-missing")


@pytest.mark.parametrize("is_approximate", [False, True])
async def test_a_notification_marks_estimated_times(room, is_approximate):
    await room.wait(10)
    await room.send(curve(0, 10, range(3, 6)), approximate=is_approximate)
    await room.wait(11)
    assert ["approximate" in each.text for each in room.notified()] == [is_approximate]


async def test_status_shows_a_value_beyond_its_limit_without_an_alert(room):
    await room.deploy(above=-15.0, duration=180.0)
    await offline_hub.post(room.writer, signed(builders.maintenance(until=at(40))))
    rows = FleetRows(ledger=builders.empty_ledger(), now=NOW, nodes=(), replicas=())
    results = []
    for start in (0, 2, 4):
        await room.live(curve(start, start + 2, range(2, 6)))
        status = overview.summarise(rows, [], room.rows())
        results.append((status.ok, "OK" in overview.format_overview(status, 80)))
    assert results == [(True, True), (True, False), (False, False)]


@pytest.mark.parametrize("sensor", ["", "f1"])
async def test_flat_posts_alone_raise_no_alert_about_the_history(room, sensor):
    await room.deploy()
    service = room.writer.series
    service.max_size = 10_000
    await room.live({0: COLD}, sensor)
    await service.maintain()
    await room.live({1: COLD}, sensor)
    service.uptime = lambda: room.clock.now - 7200
    await room.send({})
    await room.wait(10)
    for kind in ("metrics-dropped", "metrics-delayed"):
        assert bool(room.notified(kind)) == bool(sensor)


async def test_evaluation_stops_whenever_it_is_cancelled(room):
    await room.deploy()  # without rules, the result needs no database thread
    for steps in range(6):
        async with asyncio.TaskGroup() as group:
            task = group.create_task(room.evaluator.evaluate())
            for _ in range(steps):
                await asyncio.sleep(0)
            was_running = task.cancel()
        assert task.cancelled() == was_running


async def test_a_retained_change_alerts_but_does_not_reset_missing_for(room):
    await room.deploy(above=-15.0, missing_for=1800.0)
    await room.live(curve(0, 1))
    await room.wait(25)
    series = {"of": SOURCE, "sensor": "f1", "name": "temp_c", "retained": [at(24)]}
    await room.send({}, series=[series | {"points": [(at(24), WARM, WARM, WARM)]}])
    await room.restart()
    await room.send({})
    await room.wait(40)
    assert room.notified()
    assert room.notified("metric-missing")
    await room.live(curve(40, 43))
    assert [each.state for each in room.rows()] == ["ok"]


@pytest.mark.parametrize("uplink", ["lan", "wan"])
@pytest.mark.parametrize(
    ("toggles", "count"),
    [
        ((50, 71), 0),
        ((65, 120), 0),
        ((10, 111), 1),
        ((55, 117), 1),
        ((5, 50, 55, 100, 105, 150), 0),
        ((*range(1, 12), *range(75, 90)), 1),
    ],
)
async def test_for_counts_from_reading_to_reading(room, tmp_path_factory, uplink, toggles, count):
    """The batches come from a real device, whose value changes sides at these seconds."""
    await room.deploy(above=-15.0, duration=60.0)
    await room.wait(1)
    device = Freezer(tmp_path_factory.mktemp("device"), 60.0, uplink=uplink)
    start = (at(1) // 3600 + 2) * 3600 - 600
    device.set_time(start - 30)
    workloads = dict.fromkeys([SOURCE], *device.workloads.values())
    values = {-20: COLD} | {e: COLD if i % 2 else WARM + i for i, e in enumerate(toggles)}
    for second in sorted({*values, *range(20, 740, 60)}):
        room.clock.now = device.now = start + second
        device.alerts.update(workloads)
        if second in values:
            assert not device.record([Reading(SeriesKey(SOURCE, "f1", "temp_c"), values[second])])
        await device.run(1, step=1)
        while device.hub.received:
            room.writer.series.receive("n1", msgspec.json.encode(device.hub.received.pop(0)))
            await room.writer.series.commit()
        await room.evaluator.evaluate()
    assert room.rows()
    assert len({each.began_at for each in room.notified()}) == len(device.events) == count


async def test_a_window_that_a_dead_device_had_saved_does_not_reopen_a_door(room):
    await room.deploy(above=-15.0, duration=60.0)
    await room.wait(2)
    for node, value, second in (("n1", WARM, 5), ("n2", COLD, 40), ("n1", WARM, 5)):
        series = {"of": SOURCE, "name": "temp_c", "points": [(0, value, value, value)]}
        series["crossings"] = {">-15.0": [(second, value == WARM)]}
        await room.send({}, node=node, at=at(1), series=[series])
    await room.wait(3)
    assert [(each.value, each.state) for each in room.rows()] == [(COLD, "ok")]


@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_a_value_from_a_dead_device_holds_at_its_successor(room, is_confirmed):
    await room.deploy(above=-15.0, duration=180.0)
    await room.wait(2)
    await room.send({1: WARM}, node="n2")
    await room.restart()
    await room.wait(5)
    if is_confirmed:
        await room.send({})
    await room.live({7: COLD})
    await room.wait(11)
    assert room.periods() == [(at(1), 0)] * is_confirmed + [(at(1), at(7))]


async def test_a_drained_device_does_not_confirm_a_value_between_its_successors_batches(room):
    await room.deploy(above=-15.0, duration=180.0)
    await room.wait(2)
    await room.send({1: WARM}, node="n2", every_s=3600)
    await room.wait(6)
    await room.send({}, node="n2", every_s=3600)
    await room.wait(8)
    await room.send({2: COLD}, every_s=3600)
    await room.wait(10)
    assert not room.notified()


@pytest.mark.parametrize("every", [1, 60])
@pytest.mark.parametrize("backlog", [False, True])
async def test_a_value_from_a_lost_site_alerts_once_it_is_stale(room, every, backlog):
    await room.deploy(above=-15.0, duration=180.0)
    await room.wait(3)
    await room.send({1: WARM}, every_s=every * 60, backlog=backlog)
    room.clock.now = at(60 + every)
    await room.wait(62 + every)
    assert not room.notified()
    await room.wait(66 + every)
    assert room.periods() == [(at(1), 0)]


async def test_doctor_gives_the_start_of_an_excursion_once(room):
    await room.live({0: WARM, 1: WARM})
    (alert,) = room.notified()
    assert alert.text in {each.text for each in doctor_findings(api_rows(room.writer.state), alert)}


async def test_a_collected_metric_has_time_for_its_first_reading(room):
    await room.live({0: COLD})
    entry = Collect(topic="mqtt://10.0.0.9/door", values={"open": "."})
    rule = AlertRule(metric="open", above=0.0)
    workload = builders.workload(every="site", collect=(entry,), alerts={"door": rule})
    document = builders.deployment(version=2, workloads=(workload,))
    await offline_hub.post(room.writer, signed(document))
    for age, count in ((60, 0), (3600, 1)):
        changes = {"series": {"web": room.rows()}, "now": document.issued_at + age}
        rows = msgspec.structs.replace(api_rows(room.writer.state), **changes)
        assert len(list(sensors.check_rules(rows))) == count


TIMED = (Collect("mqtt://broker.lan/+", {"temp_c": "t"}, time="at"),)


@pytest.mark.parametrize(("collect", "ended_at"), [(TIMED, at(-1859)), ((), 0)])
async def test_old_payload_time_starts_no_alert_until_a_current_reading(room, collect, ended_at):
    await room.deploy(above=-15.0, collect=collect)
    await room.send({-1860: WARM})
    await room.wait(5)
    assert room.periods() == [(at(-1860), ended_at)]
    await room.live({5: WARM, 6: WARM})
    assert room.periods()[-1][1] == 0
    assert [each.state for each in room.rows()] == ["above"]


@pytest.mark.parametrize("duration", [0, 2])
async def test_a_clock_that_steps_back_a_little_delays_the_alert_by_its_lag(room, duration):
    await room.deploy(above=-15.0, duration=duration * 60.0, collect=TIMED)
    await room.live(curve(0, 10))
    for minute in range(10, 50):
        await room.wait(minute + 1)
        await room.send({minute - 5: WARM})
        if minute > 10 + 5 + duration:
            assert [each.state for each in room.rows()] == ["above"]
            assert room.periods()[-1][1] == 0


async def test_sensor_whose_clock_is_behind_notifies_once(room):
    await room.deploy(above=-15.0, collect=TIMED)
    for minute in range(1, 10):
        await room.send({minute - 120: WARM})
        await room.wait(minute)
    assert room.periods() == [(at(-119), at(-118))]


@pytest.mark.parametrize("is_replaced", [True, False])
async def test_a_site_that_awaits_its_only_device_keeps_its_alerts(room, is_replaced):
    await room.deploy(missing_for=180.0)
    await room.live(curve(0, 2))
    await room.wait(12)
    revocation = builders.revocation(devices=tuple(sorted((N1.id, N2.id))))
    await offline_hub.post(room.writer, signed(revocation))
    if is_replaced:
        await offline_hub.post(room.writer, signed(builders.voucher("v2", replaces="n1")))
    await room.wait(25)
    kinds = {each.kind for each in room.evaluator.state.alerts.open}
    assert kinds & {"device-gone", "metric-missing"} == (
        {"device-gone", "metric-missing"} if is_replaced else set()
    )


async def test_a_limit_alert_outlasts_the_replacement_of_a_sites_only_device(room):
    await room.live(curve(0, 4, range(4)))
    revocation = builders.revocation(devices=tuple(sorted((N1.id, N2.id))))
    await offline_hub.post(room.writer, signed(revocation))
    await offline_hub.post(room.writer, signed(builders.voucher("v2", replaces="n1")))
    await room.wait(15)
    assert room.periods() == [(at(0), 0)]
    replacement = Device("spare")
    await offline_hub.post(room.writer, builders.successor(replacement, "n1", "v2"))
    assert room.writer.state.ledger.names["n1"] == replacement.id
    await room.wait(17)
    assert room.periods() == [(at(0), 0)]
    report = builders.report(replacement, node="n1", replicas=(builders.status(SOURCE, 1),))
    topic = f"edge/v1/{builders.FLEET}/nodes/n1/report"
    payload = signed(report, replacement.sign)
    room.writer.handle_message(MqttMessage(topic=topic, payload=payload, retain=False))
    await room.writer.flush()
    await room.live(curve(17, 25))
    assert room.periods() == [(at(0), 0), (at(0), at(17))]


async def test_sensor_alerts_have_the_times_of_their_site(room):
    zones = time_zones.set_zone("", "home", "Asia/Kolkata")
    await room.writer.database.commit(WriteBatch(meta={time_zones.TIME_ZONES_DB_KEY: zones}))
    await room.restart()
    await room.deploy(above=-15.0, missing_for=180.0)
    await room.live(curve(0, 3, range(3)))
    await room.wait(30)
    local = [f"{datetime.fromtimestamp(at(m), ZoneInfo('Asia/Kolkata')):%H:%M} IST" for m in (0, 3)]
    assert local[0] in room.notified()[0].text
    assert local[1] in room.notified("metric-missing")[0].text
