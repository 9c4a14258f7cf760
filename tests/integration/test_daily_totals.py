"""A known meter curve, from MQTT batches to the CSV of `edgectl metrics export --per`.

The tests with ``fleet`` run in order, with a real hub and broker, and devices that only send.
"""

import csv
import json
import os
import shutil
import socket
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from itertools import accumulate, batched
from zoneinfo import ZoneInfo

import pytest

from tests.support import fake_devices, hubs, programs
from tests.support.function_calls import restart_as_metered
from tests.support.labs import wait
from tests.support.series_batches import encode_batch

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
BERLIN = ZoneInfo("Europe/Berlin")
HOUR = 3600
WINDOW = 600
METRIC = "energy_kwh_total"
METER = """
name = "energy"

[workload.meter]
image = "REGISTRY/web:1"
every = "site"
telemetry = true
"""


def days_ago(days):
    return datetime.now(BERLIN).date() - timedelta(days=days)


def midnight(day, days_later=0):
    day += timedelta(days=days_later)
    return int(datetime(day.year, day.month, day.day, tzinfo=BERLIN).timestamp())


def last_day_with(hours):
    days = map(days_ago, range(5, 380))
    return next(day for day in days if midnight(day, 1) - midnight(day) == hours * HOUR)


def curve(start, end, first):
    """Return the windows of a meter that is at ``first`` at ``start``, and adds 6 an hour."""
    return {at: first + (at + WINDOW - start) // WINDOW for at in range(start, end, WINDOW)}


def between(windows, start, end):
    return {at: value for at, value in windows.items() if start <= at < end}


def ordinary_days(count, newest):
    """Return the first of several days without a clock change, at least ``newest`` days ago."""
    days = map(days_ago, range(newest + count, 400))
    return next(e for e in days if midnight(e, count) - midnight(e, -1) == (count + 1) * 24 * HOUR)


@dataclass
class Fleet:
    hub: hubs.Site
    devices: fake_devices.FakeDeviceRunner

    def send(self, node, sensor, windows, source="energy/meter~north"):
        device = self.devices.puppets[node]
        ordered = sorted(windows.items())
        for index in range(0, len(ordered), 300):
            part = ordered[index : index + 300]
            start = part[0][0]
            points = ((at - start, value, value, value) for at, value in part)
            names = {"of": source, "sensors": [sensor], "name": METRIC}
            before = device.received["stored"]
            times = [[0]] * len(part)  # each value is read at the start of the next window
            batch = encode_batch(*points, **names, times=times, at=start + WINDOW, for_s=WINDOW)
            self.devices.complete(device.send_series(batch))
            self.hub.until("the batch is stored", lambda n=before: device.received["stored"] > n)

    def export(self, sensor, first: date, days, per="day"):
        span = ("--since", str(first), "--until", str(first + timedelta(days=days)))
        words = ("metrics", "export", "--per", per, "--site", "north", "--sensor", sensor, *span)
        return list(csv.DictReader(self.hub.edgectl(*words).stdout.splitlines()))

    def totals(self, *selection):
        rows = self.export(*selection)
        return [("~" if e["estimated"] == "true" else "") + e["total"] for e in rows]

    def restart(self, retention, *inside):
        self.hub.stop()
        path = self.hub.state / "hub.toml"
        kept = [e for e in path.read_text().splitlines() if not e.startswith("metrics_retention")]
        path.write_text("\n".join([*kept, f'metrics_retention = "{retention}"', ""]))
        self.hub.start(*inside)

    def join(self, name, site, *options):
        token = self.hub.edgectl("token", "create", "--site", site, *options).stdout
        self.devices.join(name, token)

    def wait_for_expiry(self):
        self.hub.until("all points have expired", lambda: not self.hub.rows("metrics"))


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    with ExitStack() as stack:
        hub = stack.enter_context(hubs.site(tmp_path_factory.mktemp("totals")))
        address = ("--hub", hub.url, "--fingerprint", hub.init())
        fleet = Fleet(hub, stack.enter_context(fake_devices.device_runner()))
        fleet.restart("390d")
        hub.edgectl("fleet", "init", "shop", *address, "--no-passphrase")
        for name, site in (("n1", "north"), ("n2", "north"), ("n3", "south")):
            fleet.join(name, site)
        hub.until("all are ready", lambda: hub.edgectl("get", "nodes").stdout.count("ready") == 3)
        yield fleet


def test_a_site_has_utc_until_it_gets_a_zone(fleet):
    hub = fleet.hub
    hub.edgectl("site", "timezone", "north", "Europe/Berlim", code=1)
    hub.edgectl("site", "timezone", "nroth", "Europe/Berlin", code=3)
    hub.edgectl("metrics", "export", "--per", "day", code=3)
    hub.edgectl("site", "timezone", "north", "Europe/Berlin")
    zones = [hub.rows("site", "timezone", site)["zone"] for site in ("north", "south")]
    assert zones == ["Europe/Berlin", "UTC"]


@pytest.mark.parametrize("hours", [23, 25])
def test_a_change_of_daylight_saving_time_changes_the_length_of_the_day(fleet, hours):
    day = last_day_with(hours)
    windows = curve(midnight(day, -1) - WINDOW, midnight(day, 2), 5000)
    fleet.send("n1", f"dst-{hours}", windows)
    fleet.send("n3", f"dst-{hours}", windows, "energy/meter~south")
    totals = fleet.totals(f"dst-{hours}", day - timedelta(days=2), 5)
    assert totals == ["", "144", str(6 * hours), "144", ""]
    rows = fleet.export(f"dst-{hours}", day, 1, "hour")
    assert len({each["start"] for each in rows}) == hours
    fields = {(e["date"], e["site"], e["total"], e["unit"], e["zone"]) for e in rows}
    assert fields == {(str(day), "north", "6", "kWh", "Europe/Berlin")}


FIRST = ordinary_days(5, newest=4)
FINAL = ["144", "~144", "144", "144", "144"]


def test_a_reset_a_failover_a_late_backlog_and_a_repeat_give_the_right_days(fleet):
    reset_at = midnight(FIRST, 1) + 12 * HOUR
    windows = curve(midnight(FIRST) - WINDOW, reset_at, 5000)
    windows |= curve(reset_at, midnight(FIRST, 5), 0)
    offline_at = midnight(FIRST, 2) + 20 * HOUR
    failover_at = midnight(FIRST, 3) + 6 * HOUR
    fleet.send("n1", "main", between(windows, 0, offline_at))
    assert fleet.totals("main", FIRST, 5) == ["144", "~144", "~120", "", ""]
    fleet.send("n2", "main", between(windows, failover_at, midnight(FIRST, 5)))
    assert fleet.totals("main", FIRST, 5) == ["144", "~144", "~144", "~144", "144"]
    for _ in range(2):
        fleet.send("n1", "main", between(windows, offline_at - HOUR, failover_at + WINDOW))
        assert fleet.totals("main", FIRST, 5) == FINAL
    table = fleet.hub.edgectl("metrics", "export", "--per", "day", "--sensor", "main", "-o", "json")
    assert json.loads(table.stdout.splitlines()[0])["total"] == 144


def test_forget_lists_and_deletes_the_readings_that_export_lists(fleet):
    day = ordinary_days(1, newest=1)
    fleet.send("n1", "boots", curve(midnight(day), midnight(day, 1), 7000))
    selection = ("energy", "--site", "north", "--sensor", "boots")
    span = ("--since", f"{day}T15:00", "--until", f"{day}T15:50")

    def export(*words):
        lines = fleet.hub.edgectl("metrics", "export", *selection, *words).stdout.splitlines()
        return {(each["time"], each["last"]) for each in csv.DictReader(lines)}

    everything = export()
    listed = export(*span)
    preview = fleet.hub.edgectl("metrics", "forget", *selection, *span, code=1).stderr
    assert export() == everything
    fleet.hub.edgectl("metrics", "forget", *selection, *span, "--yes")
    assert everything - export() == listed
    assert {each for each in everything if each[0] in preview and each[1] in preview} == listed
    assert {value for _, value in listed} == {str(7090 + number) for number in range(5)}


def test_days_outlive_their_points(fleet):
    fleet.restart("1d")
    fleet.wait_for_expiry()
    assert fleet.totals("main", FIRST, 5) == FINAL
    assert set(fleet.totals("main", FIRST, 1, "hour")) == {""}


def test_a_backup_has_the_days_and_the_zone(fleet):
    hub = fleet.hub
    backup = str(hub.folder / "hub.backup")
    hub.stop()
    for words in (("backup", backup, "--metrics"), ("restore", backup)):
        if "restore" in words:
            shutil.rmtree(hub.state)
        arguments = (*words, "--state", str(hub.state))
        done = programs.run(programs.HUB, arguments, environment=os.environ, folder=hubs.ROOT)
        assert done.returncode == 0, done.stderr
    hub.start()
    assert hub.rows("site", "timezone", "north")["zone"] == "Europe/Berlin"
    assert fleet.totals("main", FIRST, 5) == FINAL


def test_forget_deletes_the_days_of_an_expired_series(fleet):
    assert len(fleet.hub.rows("metrics", "forget", "energy", "--sensor", "main", "--yes")) == 1
    fleet.hub.edgectl("metrics", "export", "--per", "day", "--sensor", "main", code=3)
    assert fleet.totals("dst-25", last_day_with(25), 1) == ["150"]


def post_readings(lab, readings):
    (container,) = lab.containers("n1", "energy")
    pid = lab.run("n1", f"podman inspect -f '{{{{.State.Pid}}}}' {container}")
    body = json.dumps(readings).encode()
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(30)
        client.connect(f"/proc/{pid}/root/run/tutti/telemetry.sock")
        client.sendall(b"POST / HTTP/1.1\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
        assert b" 204 " in client.recv(1024)


def test_a_workloads_readings_become_a_daily_total(lab_pool):
    day = ordinary_days(1, newest=1)
    with lab_pool.lease(__file__, nodes=1) as lab:
        lab.edgectl("deploy", lab.manifest("energy", METER), "--yes")
        (device,) = lab.rows("get", "nodes")
        lab.edgectl("site", "timezone", device["site"], "Europe/Berlin")
        for hour in range(25):
            at = midnight(day) + hour * HOUR - 30
            post_readings(lab, [{"at": at, "values": {METRIC: 1000 + hour * 1.5}}])
        words = ("metrics", "export", "--per", "day", "--since", str(day))

        def read_day():
            rows = csv.DictReader(lab.edgectl(*words, code=None).stdout.splitlines())
            return next((e for e in rows if e["total"] and e["estimated"] == "false"), None)

        wait(read_day, "a complete day", within=180, every=3)
        row = read_day()
        assert (row["date"], row["total"], row["unit"]) == (str(day), "36", "kWh")
        post_readings(lab, [{"at": time.time() - 90, "values": {METRIC: 2000}}])
        wait(lambda: "2000 kWh" in lab.edgectl("metrics").stdout, "the unit", within=180, every=3)


def test_a_metered_device_gives_the_difference_of_its_midnight_readings(lab_pool):
    """In this zone, midnight is in the middle of a window. A restart makes the device send."""
    zone = ZoneInfo("Asia/Kolkata")
    day = datetime.now(zone).date() - timedelta(days=3)
    start = int(datetime(day.year, day.month, day.day, tzinfo=zone).timestamp())
    with lab_pool.lease(__file__, nodes=1) as lab:
        lab.edgectl("deploy", lab.manifest("energy", METER), "--yes")
        (device,) = lab.rows("get", "nodes")
        lab.edgectl("site", "timezone", device["site"], zone.key)

        def export(*words):
            result = lab.edgectl("metrics", "export", "--sensor", *words, code=None)
            return list(csv.DictReader(result.stdout.splitlines()))

        def post_and_restart(readings):
            def post():
                with suppress(ConnectionError, FileNotFoundError):  # the daemon is starting
                    for part in batched(readings, 50, strict=False):
                        post_readings(lab, part)
                    return True

            wait(post, "the telemetry socket", within=120, every=2)
            restart_as_metered(lab, "n1")

        post_and_restart([{"sensor": "first", "at": start, "values": {"temp_c": 1}}])
        wait(lambda: export("first"), "the device's first upload", within=180, every=3)
        steps = [0.5] * 96 + [3] * 96
        readings = [
            {"sensor": "metered", "at": start + number * 900, "values": {METRIC: value}}
            for number, value in enumerate(accumulate(steps, initial=10_000))
        ]
        post_and_restart(readings)
        wait(lambda: export("metered"), "the meter's readings", within=180, every=3)
        assert {each["seconds"] for each in export("metered")} == {str(HOUR)}
        days = export("metered", "--per", "day", "--since", str(day))[:2]
        assert [(e["total"], e["estimated"]) for e in days] == [("48", "false"), ("288", "false")]
