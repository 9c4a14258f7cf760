"""Receivers that are limited to sites, from the fleet's state to real webhooks."""

import json
from contextlib import AsyncExitStack

import msgspec
import pytest

from edge.errors import ConfigError
from edge.model import DeviceProblem, VolumeStatus
from edge.model.metrics import AlertRule
from edge.telemetry.series import BatchSeries, SeriesBatch
from hub.alerts.loop import AlertEvaluator
from hub.alerts.notifications import receivers
from hub.fleet.devices import DevicePresence
from tests.support import builders, offline_hub
from tests.support.alerting import deliver_all, evaluate_for, load_notifier
from tests.support.builders import Device, signed
from tests.support.receivers import receiving

pytestmark = pytest.mark.long
SITES = ("quince", "walnut")
DEVICES = {"g1": "quince", "g2": "walnut"}
RULE = AlertRule(metric="power_w", above=100.0, missing_for=600.0)


class Hub:
    """Each site has one device and a receiver of its name. The receiver `all` has no limit."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.clock = offline_hub.Clock(builders.NOW // 60 * 60)
        self.stack = AsyncExitStack()
        self.servers = {e: stack.enter_context(receiving()) for e in (*SITES, "all")}
        self.reports = 0
        self.configure({site: [site] for site in SITES})

    def configure(self, limits, extra=""):
        tables = (
            f'[webhook.{name}]\nurl = "{server.url}"\n{extra}\n'
            + (f"sites = {json.dumps(limits[name])}\n" if name in limits else "")
            for name, server in self.servers.items()
        )
        (self.folder / receivers.ALERTS_CONFIG_FILE).write_text("".join(tables))

    async def restart(self):
        await self.stack.aclose()
        opened = offline_hub.open_writer(self.folder, self.clock)
        self.writer = await self.stack.enter_async_context(opened)
        self.stack.callback(self.writer.series.close)
        self.writer.state.subscribed_since = self.clock.now
        self.notifier = load_notifier(self.writer, self.folder)
        self.evaluator = AlertEvaluator(
            writer=self.writer,
            enqueue=self.notifier.enqueue,
            enqueue_updates=self.notifier.enqueue_updates,
            notifier=self.notifier,
            failing_receivers=self.notifier.receiver_problems,
        )
        self.notifier.firing_at_sites = self.evaluator.sites.firing
        self.evaluator.load_stored_alerts()

    async def submit(self, *documents):
        assert (await offline_hub.post(self.writer, *map(signed, documents))).status == 200

    async def report(self, name, *slots, **changes):
        self.reports += 1
        self.set_online(name, is_online=True)
        fields = {"replicas": tuple(map(builders.status, slots)), **changes}
        offline_hub.report(self.writer, Device(name), self.reports, **fields)
        await self.writer.run_scheduler()
        await self.writer.flush()

    def set_online(self, *names, is_online):
        for name in names:
            presence = DevicePresence(is_online=is_online, at=self.clock.now)
            self.writer.state.presence[Device(name).id] = presence

    async def send(self, node, source, sensor, *values, age=0):
        """Send a value for each of the last minutes."""
        points = tuple((60 * each, value, value, value) for each, value in enumerate(values))
        series = BatchSeries(of=source, sensor=sensor, name="power_w", points=points)
        now = int(self.clock.now // 60 * 60)
        start = now - 60 * (len(values) + age)
        batch = SeriesBatch(id="1", at=start, for_s=60, until=now, series=(series,))
        assert not self.writer.series.receive(node, msgspec.json.encode(batch))
        await self.writer.series.commit()

    async def wait(self, seconds):
        self.notifier.reload_receivers()
        await evaluate_for(self.evaluator, self.clock, seconds)
        await deliver_all(self.notifier)

    def received(self, name, kind=""):
        rows = [json.loads(body)["data"] for _, body in self.servers[name].posted]
        return [each for each in rows if kind in {"", each["kind"]}]

    def text(self, name):
        return b"".join(body for _, body in self.servers[name].posted).decode()


@pytest.fixture
async def hub(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with AsyncExitStack() as stack:
        result = Hub(tmp_path, stack)
        stack.push_async_callback(result.stack.aclose)
        await result.restart()
        await offline_hub.adopt_and_enrol(result.writer, *map(Device, DEVICES))
        await result.submit(*(builders.node(Device(n), site=site) for n, site in DEVICES.items()))
        meter = builders.workload("meter", every="site")
        probe = builders.workload("probe", every="*", telemetry=True, alerts={"high": RULE})
        await result.submit(builders.deployment("app", workloads=(meter, probe)))
        for name, site in DEVICES.items():
            await result.report(name, f"app/meter~{site}", f"app/probe@{name}")
        await result.wait(130)
        yield result


async def test_a_shared_outage_is_one_alert_for_the_fleet_and_one_for_each_site(hub):
    hub.set_online(*DEVICES, is_online=False)
    await hub.wait(400)
    assert [each["sites"] for each in hub.received("all")] == [list(SITES)]
    await hub.restart()
    hub.set_online(*DEVICES, is_online=False)
    await hub.wait(400)
    for name, site in DEVICES.items():
        await hub.report(name, f"app/meter~{site}", f"app/probe@{name}")
    await hub.wait(200)
    for name, site in DEVICES.items():
        began, ended = hub.received(site, "device-gone")
        assert (began["sites"], began["subjects"], began["ended_at"]) == ([site], [name], 0)
        assert (ended["id"], ended["ended_at"] > 0) == (began["id"], True)
    assert not [each for each in ("walnut", "g2") if each in hub.text("quince")]
    assert len(hub.received("all", "device-gone")) == 2


async def test_a_receiver_of_two_sites_can_tell_their_alerts_apart(hub):
    hub.configure({"quince": SITES})
    hub.set_online(*DEVICES, is_online=False)
    await hub.wait(400)
    rows = hub.received("quince")
    assert [each["text"].partition(":")[0] for each in rows] == list(SITES)
    assert len({each["id"] for each in rows}) == 2


async def test_a_moved_device_brings_no_text_sensor_or_peak_along(hub):
    source = "app/probe@g1"
    for sensor in ("main", "quince-mixer"):
        await hub.send("g1", source, sensor, 731.5)
    await hub.wait(120)
    for sensor in ("main", "quince-mixer"):
        await hub.send("g1", source, sensor, 731.5, 731.5)
    await hub.wait(60)
    await hub.submit(builders.node(Device("g1"), 2, site="walnut"))
    fault = DeviceProblem(kind="dns", summary="cannot resolve nas.quince", advice="quince")
    failing = builders.status("app/meter~quince", healthy=False, reason="quince-tariff")
    await hub.report("g1", replicas=(failing, builders.status(source)), problems=(fault,))
    for _ in range(14):
        await hub.wait(60)
        await hub.send("g1", source, "main", 142.5)
    assert {"metric-limit", "device-degraded"} <= {e["kind"] for e in hub.received("walnut")}
    assert "142.5" in hub.text("walnut")
    for marker in ("quince-mixer", "nas.quince", "731.5"):
        assert marker in hub.text("all")
    shown = hub.text("walnut") + repr(hub.writer.site_alerts["walnut"])
    assert not [each for each in ("quince", "731.5") if each in shown]
    assert not [each for each in ("walnut", "142.5") if each in hub.text("quince")]


async def test_an_excursion_that_arrives_late_notifies_its_site_once(hub):
    await hub.send("g1", "app/probe@g1", "main", 1)
    await hub.wait(360)
    await hub.send("g1", "app/probe@g1", "main", 1, 500, 1, 1, 1)
    await hub.wait(200)
    counts = [len(hub.received(name, "metric-limit")) for name in (*SITES, "all")]
    assert counts == [1, 0, 1]


async def test_a_new_limit_drops_the_queued_notifications_of_other_sites(hub):
    hub.configure({"quince": SITES})  # and walnut gets the fleet's
    for server in hub.servers.values():
        server.status = 500
    hub.set_online(*DEVICES, is_online=False)
    await hub.wait(400)
    for server in hub.servers.values():
        server.status = 200
        server.posted.clear()
    hub.configure({site: [site] for site in SITES})
    await hub.wait(10)
    assert [each["sites"] for each in hub.received("quince")] == [["quince"]]
    assert "quince" not in hub.text("walnut")


async def test_notifications_wait_while_the_file_is_invalid_after_a_restart(hub):
    hub.set_online("g1", is_online=False)
    await hub.wait(400)
    hub.configure({site: [site] for site in SITES}, "typo")
    await hub.restart()
    await hub.report("g1", "app/meter~quince", "app/probe@g1")
    await hub.wait(300)
    hub.configure({site: [site] for site in SITES})
    await hub.wait(10)
    assert [bool(e["ended_at"]) for e in hub.received("quince", "device-gone")] == [False, True]


async def test_alertmanager_gets_only_its_sites_alerts_again(hub):
    hub.configure({site: [site] for site in SITES}, 'format = "alertmanager"')
    hub.set_online(*DEVICES, is_online=False)
    await hub.wait(400)
    await hub.notifier.resend_to_alertmanagers()
    assert len(hub.servers["quince"].posted) == 2
    assert "walnut" not in hub.text("quince")


async def test_a_mistyped_site_raises_an_alert_for_the_fleet_only(hub):
    hub.configure({"quince": ["quinse"], "walnut": ["walnut"]})
    await hub.wait(400)
    (alert,) = hub.received("all", "notifications-failing")
    assert "quinse" in alert["text"]
    assert not hub.text("walnut") + hub.text("quince")


@pytest.mark.parametrize("sites", ["[]", '"north"', '["north-*"]'])
def test_sites_must_be_a_list_of_names(sites):
    with pytest.raises(ConfigError, match="sites"):
        receivers.parse_receivers(f'[webhook.a]\nurl = "https://a"\nsites = {sites}'.encode(), "f")


async def test_each_replaced_volume_raises_the_sites_alert_as_it_does_the_fleets(hub):
    for number in (1, 2):
        name = f"data-diverged-{number}"
        volumes = (VolumeStatus(deployment="app", volume=name, divergence="replaced"),)
        for stored in (volumes, ()):
            await hub.report("g1", "app/meter~quince", "app/probe@g1", volumes=stored)
            await hub.wait(200)
            active = [each.kind for each in hub.writer.site_alerts["quince"].alerts]
            assert ("data-left-behind" in active) == bool(stored)


@pytest.mark.parametrize("divergence", ["replaced", ""], ids=["second restore", "fork"])
async def test_an_alert_that_a_new_one_replaces_is_not_listed_as_ended(hub, divergence):
    first = VolumeStatus(deployment="app", volume="data-diverged-1", divergence="replaced")
    second = VolumeStatus(deployment="app", volume="data-diverged-2", divergence=divergence)
    for volumes, counts in (((first,), (1, 0)), ((first, second), (1, 0)), ((), (0, 1))):
        await hub.report("g1", "app/meter~quince", "app/probe@g1", volumes=volumes)
        await hub.wait(200)
        shown = hub.writer.site_alerts["quince"]
        kinds = ([each.kind for each in rows] for rows in (shown.alerts, shown.ended))
        assert tuple(each.count("data-left-behind") for each in kinds) == counts
    notifications = hub.received("quince", "data-left-behind")
    assert [bool(each.get("ended_at")) for each in notifications].count(True) == 2  # or one sticks
