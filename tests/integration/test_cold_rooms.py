"""docs/examples/cold-rooms at two stores, while a sensor on each LAN publishes a known curve.

The tests share one lab and run in order, in real time. The second store's clock is in 1970.
"""

import csv
import json
import math
import shutil
import subprocess
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from datetime import datetime

import pytest

from edge.ctl.lab.lab_fleet import NODE_PROGRAM, LabFleet
from edge.lab.controller import LabController
from tests.support import labs, manual, manual_node, receivers
from tests.support.labs import wait
from tests.support.podman_box import run

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]
IMAGE = "docker.io/library/eclipse-mosquitto:2"
FIRST, SECOND = "store-1", "store-2"
SECOND_DEVICE, OFFICE_DEVICE = "n3", "n4"
WINDOW = 60
WINDOW_MARGIN = 5
"""Seconds at each end of a window without a reading, so that each reading's window is certain."""
PATIENCE = 300.0
RECONNECT_TIME = 20


def next_window():
    return math.ceil(time.time() / WINDOW) * WINDOW


def sleep_until(moment):
    time.sleep(max(0, moment - time.time()))


class Freezer:
    """A sensor on a store's LAN that publishes with mosquitto_pub, and remembers what it sent."""

    def __init__(self, lab, site, address):
        self.site = site
        self.client = lab.lab("add", "--client", "--site", site).strip()
        self.readings = defaultdict(list)
        self.thawed = range(0)
        self.replaced_at = math.inf
        """When it gets another name. Excursions of one sensor in a row would count as one."""
        self.paused = threading.Lock()
        self._namespace = lab.layout.machine(self.client).namespace_path
        self._address = address

    def publish(self, celsius):
        window = next_window() - WINDOW
        message = json.dumps({"temperature": celsius, "battery": 97})
        name = "freezer-1" if window < self.replaced_at else "freezer-2"
        options = ("-h", self._address, "-t", f"zigbee2mqtt/{name}", "-m", message)
        run("nsenter", f"--net={self._namespace}", "mosquitto_pub", *options)
        self.readings[window].append(celsius)

    @contextmanager
    def running(self):
        stopping = threading.Event()
        thread = threading.Thread(target=self._follow_curve, args=(stopping,))
        thread.start()
        try:
            yield self
        finally:
            stopping.set()
            thread.join()

    def _follow_curve(self, stopping):
        while not stopping.wait(3):
            with self.paused:
                now = time.time()
                if WINDOW_MARGIN < now % WINDOW < WINDOW - WINDOW_MARGIN:
                    level = 6 if int(now) in self.thawed else -18
                    self.publish(round(level + math.sin(now / 13), 4))


class Stores:
    """The fleet, its sensors, and the webhook receiver."""

    def __init__(self, lab, receiver):
        self.lab = lab
        self.receiver = receiver
        self.freezers = {}
        self.excursions = {FIRST: [], SECOND: []}
        self.raw_messages = lab.folder / "raw.txt"

    def restart_daemon(self, device):
        fleet = LabFleet(LabController(self.lab.layout), print)
        manual_node.end_daemon(self.lab, device, within=60)
        words, environment = fleet.daemon_command_and_env(device)
        if device == SECOND_DEVICE:
            clock = manual_node.Clock(self.lab.folder / "clock")
            clock.set("@1970-01-01 00:10:17")
            environment = {**environment, **clock.environment}
        fleet.substrate.start(device, NODE_PROGRAM, words, environment)

    def broker_device(self, site):
        (row,) = (each for each in self.lab.rows("ps", "cold") if each["site"] == site)
        return row["node"]

    def exported(self, site):
        """Return each window's time, minimum, last value and maximum."""
        text = self.lab.edgectl("metrics", "export", "cold", "--since=2h", code=None).stdout
        return [
            (
                datetime.fromisoformat(row["time"]).timestamp(),
                *(float(row[column]) for column in ("min", "last", "max")),
            )
            for row in csv.DictReader(text.splitlines())
            if row["source"].endswith(site)
        ]

    def check_export(self, site, since, until):
        sleep_until(until + WINDOW / 2)  # after an alert, a part of the last window arrives early
        readings = self.freezers[site].readings
        windows = range(since, until, WINDOW)
        expected = [(at, min(readings[at]), readings[at][-1], max(readings[at])) for at in windows]

        def exported():
            return sorted(row for row in self.exported(site) if since <= row[0] < until)

        wait(lambda: len(exported()) >= len(expected), "all windows", within=PATIENCE, every=5)
        assert exported() == expected
        print(f"{site}: all {len(expected)} windows are right")

    def notified(self, site):
        """Return the start and end in each notification about a store's metrics."""
        alerts = (json.loads(body)["data"] for _, body in self.receiver.posted)
        return [
            (each["began_at"], each["ended_at"])
            for each in alerts
            if each["kind"].startswith("metric") and site in each["sites"]
        ]

    def check_outage(self, until):
        for site, freezer in self.freezers.items():
            self.check_export(site, min(freezer.readings), until)
            self.excursions[site].append((freezer.thawed.start, freezer.thawed.stop))
        self.check_notifications()

    def check_notifications(self):
        def have_arrived():
            return all(len(self.notified(s)) >= len(e) for s, e in self.excursions.items())

        wait(have_arrived, "the notifications", within=PATIENCE)
        assert {site: self.notified(site) for site in self.freezers} == self.excursions


def deploy_example(lab):
    project = shutil.copytree(manual.DOCS / "examples/cold-rooms", lab.folder / "project")
    run("sh", str(project / "lab-image.sh"), str(project / "rootfs"))
    lab.lab("image", str(project / "rootfs"), IMAGE)
    for name in ("tutti.toml", "raw.toml"):
        lab.edgectl("deploy", str(project / name), "--yes", "--timeout=5m")


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    sites = f"{FIRST}:2,{SECOND}:1,office:1"
    with (
        labs.lab(tmp_path_factory.mktemp("cold"), "--site", sites) as lab,
        receivers.receiving(host=f"{lab.prefix}.1") as receiver,
        ExitStack() as cleanup,
    ):
        stores = Stores(lab, receiver)
        hub_state = next(lab.machine("hub").rglob("hub.db")).parent
        (hub_state / "alerts.toml").write_text(f'[webhook.ops]\nurl = "{receiver.url}"\n')
        stores.restart_daemon(SECOND_DEVICE)
        time.sleep(RECONNECT_TIME)
        deploy_example(lab)
        for site, address in ((FIRST, f"{lab.prefix}.10"), (SECOND, f"{lab.prefix}.9")):
            lab.edgectl("site", "address", site, address)
            stores.freezers[site] = Freezer(lab, site, address)
        subscribe = ("mosquitto_sub", "-h", lab.address(OFFICE_DEVICE), "-v", "-t", "#")
        output = cleanup.enter_context(stores.raw_messages.open("w"))
        cleanup.callback(cleanup.enter_context(subprocess.Popen(subscribe, stdout=output)).kill)
        time.sleep(RECONNECT_TIME)
        for freezer in stores.freezers.values():
            cleanup.enter_context(freezer.running())
        wait(lambda: stores.exported(FIRST), "the first point", within=PATIENCE, every=5)
        yield stores


def test_ten_minutes_without_an_uplink_and_a_restart_lose_nothing(stores):
    devices = {site: stores.broker_device(site) for site in stores.freezers}
    first, second = stores.freezers.values()
    lans = (f"n1,n2,{first.client}", f"{SECOND_DEVICE},{second.client}")
    stores.lab.lab("partition", *lans, f"{OFFICE_DEVICE},hub,broker")
    cut_at = time.time()
    start = next_window()
    first.thawed = range(start + WINDOW, start + 4 * WINDOW)
    second.thawed = range(start + 2 * WINDOW, start + 3 * WINDOW)
    for minute, (site, freezer) in enumerate(stores.freezers.items(), start=6):
        sleep_until(start + minute * WINDOW + 2 * WINDOW_MARGIN)
        with freezer.paused:
            freezer.publish(-25.0)  # the minimum of a window that is open during the restart
            time.sleep(1)
            stores.restart_daemon(devices[site])
            time.sleep(RECONNECT_TIME)
    sleep_until(cut_at + 600)
    assert stores.exported(FIRST)[-1][0] < start
    stores.lab.lab("heal")
    stores.check_outage(next_window())


def test_three_minutes_with_a_broker_but_no_hub_lose_nothing(stores):
    """The broker is a child of the hub, which is therefore frozen first, and killed at the end."""
    stores.lab.lab("cut", "hub")
    stores.lab.lab("freeze", "hub")
    frozen_at = time.time()
    start = next_window()
    for freezer in stores.freezers.values():
        freezer.replaced_at = start
        freezer.thawed = range(start, start + WINDOW)
    sleep_until(frozen_at + 180)
    for device in ("n1", "n2", SECOND_DEVICE):
        assert stores.lab.run(device, "ss -Htn state established dport = 8883")
    for verb in ("kill", "boot", "heal"):
        stores.lab.lab(verb, "hub")
    stores.check_outage(next_window())


@pytest.mark.parametrize("site", [FIRST, SECOND])
def test_the_bridge_delivers_every_raw_message(stores, site):
    def received():
        lines = stores.raw_messages.read_text().splitlines()
        payloads = (e.partition(" ")[2] for e in lines if e.startswith(f"{site}/zigbee2mqtt/"))
        return {json.loads(each)["temperature"] for each in payloads}

    freezer = stores.freezers[site]
    with freezer.paused:
        sent = {celsius for window in freezer.readings.values() for celsius in window}
    wait(lambda: sent <= received(), "all messages", within=PATIENCE, every=2)


def test_a_series_continues_after_a_failover(stores):
    with stores.freezers[FIRST].paused:
        stores.lab.lab("kill", stores.broker_device(FIRST))
        time.sleep(2 * RECONNECT_TIME)
    start = next_window()
    stores.check_export(FIRST, start, start + WINDOW)
    assert len(stores.lab.rows("metrics", "cold")) == 2 * len(stores.freezers)
    stores.check_notifications()
