"""Limits on the device, with its real store and forward."""

import pytest

from edge.util import files
from node.readings.recorder import Reading
from tests.support.readings import FREEZER_KEY, START, Freezer, series_key


async def test_an_offline_device_alerts_its_own_workload_until_the_value_is_back(tmp_path):
    device = Freezer(tmp_path, 120.0)
    device.hub.is_connected = False
    await device.measure(7, 100)
    assert not device.active()
    await device.measure(6, 60)
    assert [(e["sensor"], e["peak"], e["since"]) for e in device.active()] == [
        (FREEZER_KEY.sensor, 7, START)
    ]
    assert not device.active("other/other.1")
    await device.measure(-18, 0)
    assert not device.active()
    assert len(device.events) == 1


@pytest.mark.parametrize("duration", [0, 1200])
async def test_the_hub_gets_what_it_needs_ahead_of_the_schedule(tmp_path, duration):
    device = Freezer(tmp_path, duration, uplink="wan")
    await device.measure(-18, 1200)
    await device.measure(7, duration + 40)
    assert device.hub.points[FREEZER_KEY, START + 1200] == (7, 7, 7)
    assert device.hub.received[-1].until == START + 1200 + duration


async def test_a_hovering_value_causes_one_event_and_few_messages(tmp_path):
    device = Freezer(tmp_path, 0.0, uplink="wan")
    for step in range(60):
        await device.measure(-14 - step % 2, 20)
    assert len(device.events) == 1
    assert len(device.hub.received) <= 5


async def test_setting_the_clock_does_not_count_as_time_beyond_the_limit(tmp_path):
    device = Freezer(tmp_path, 600.0, has_ntp=False)
    await device.measure(7, 120)
    assert device.store.clock.is_known
    assert not device.events


async def test_an_alert_ends_with_its_rule(tmp_path):
    device = Freezer(tmp_path, 0.0)
    await device.measure(7, 0)
    assert device.active()
    device.alerts.update({})
    assert not device.active()


async def test_an_alert_sends_only_its_own_open_window_at_once(tmp_path):
    device = Freezer(tmp_path, 0.0)
    await device.measure(-18, 20)
    device.record([Reading(FREEZER_KEY, 7), Reading(series_key(1), -18)])
    await device.run(1, step=1)
    assert device.hub.points == {(FREEZER_KEY, START): (-18, 7, 7)}
    await device.measure(-19, 60)
    assert device.hub.points[FREEZER_KEY, START] == (-19, -19, 7)


async def test_a_second_alert_has_its_own_start_and_peak(tmp_path):
    device = Freezer(tmp_path, 0.0)
    for value in (30, -18, 7):
        await device.measure(value, 120)
    assert [(each["peak"], each["since"]) for each in device.active()] == [(7, START + 240)]


async def test_a_crossing_reaches_the_hub_before_it_has_lasted_for_the_duration(tmp_path):
    device = Freezer(tmp_path, 600.0)
    await device.measure(-18, 80)
    await device.measure(7, 0)
    await device.run(1, step=1)
    assert device.hub.points[FREEZER_KEY, START + 60] == (7, 7, 7)


@pytest.mark.parametrize("earlier", ["start_daemon", "restart_daemon", "cut_power"])
async def test_a_crossing_outlasts_a_power_cut_of_an_offline_device(tmp_path, earlier):
    device = Freezer(tmp_path, 600.0)
    device.hub.is_connected = False
    await device.measure(7, 20)
    getattr(device, earlier)()
    device.cut_power()
    device.hub.is_connected = True
    await device.run(180)
    assert device.hub.points == {(FREEZER_KEY, START): (7, 7, 7)}


async def test_a_saved_crossing_does_not_replace_a_later_reading(tmp_path):
    device = Freezer(tmp_path, 600.0)
    device.hub.is_connected = False
    await device.measure(7, 20)
    device.hub.is_connected = True
    await device.measure(6, 180)
    device.cut_power()
    await device.run(180)
    assert device.hub.points == {(FREEZER_KEY, START): (6, 6, 7)}


async def test_a_local_alert_does_not_wait_for_the_end_of_a_window(tmp_path):
    device = Freezer(tmp_path, 60.0, uplink="wan")
    await device.measure(-18, 100)
    await device.measure(7, 40)
    assert not device.active()
    await device.measure(8, 40)
    assert device.active()


async def test_a_device_without_readings_confirms_the_silence_also_after_an_outage(tmp_path):
    device = Freezer(tmp_path, 60.0)
    for is_up in (True, False, True):
        device.hub.stores = lambda _, is_up=is_up: is_up
        await device.run(300, step=20)
    assert device.hub.received[-1].until >= device.now - 120


async def test_a_flapping_sensor_spares_the_flash_the_link_and_other_sensors(tmp_path, monkeypatch):
    device = Freezer(tmp_path, 600.0)
    writes = []
    write = files.write
    monkeypatch.setattr(files, "write", lambda *args: writes.append(write(*args)))
    for step in range(60):
        await device.measure(-14 - step % 2, 20)
    assert len(device.hub.received) <= 30
    assert len(writes) <= 8
    device.record([Reading(series_key(1), 7)])
    device.cut_power()
    assert series_key(1) in {each.key for each in device.store.buffer.values()}


async def test_a_crossing_is_sent_at_once_on_a_lan_with_many_series(tmp_path):
    device = Freezer(tmp_path, 600.0)
    await device.run(80, series=32, step=20)
    assert device.pipeline.budget.schedule.every > 60
    await device.measure(7, 20)
    assert device.hub.points[FREEZER_KEY, START + 60][1] == 7
