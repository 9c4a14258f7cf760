"""The expiry of metrics that a device no longer reports."""

import pytest
from msgspec.structs import replace

from edge.mqtt.events import MqttMessage
from edge.telemetry import messages
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.telemetry import cost, storage
from hub.telemetry.history import METRICS_PER_DEVICE_MAX, MetricsHistory
from tests.support import asgi, builders, offline_hub
from tests.support.metric_samples import metrics_message

START = 500_000 * 3600.0
SENSOR = "cold/reader/app_room_c"


def send(history, minute, **custom):
    """Record one round of messages, in the order in which a device sends them."""
    at = START + 60 * minute
    receive(history, messages.SYSTEM_TOPIC_SUFFIX, {"temp_c": 40.0}, at)
    leaf = f"{messages.WORKLOAD_TOPIC_SUFFIX}/cold/reader"
    return receive(history, leaf, {"restarts": 0, **custom}, at)


def receive(history, leaf, values, at):
    payload = messages.encode(metrics_message(values, at).window)
    return history.record("n1", messages.decode(leaf, payload, at), at)


def minutes_with_value(history, minutes, posts):
    shown = []
    for minute in minutes:
        send(history, minute, **({"app_room_c": -18.0} if minute in posts else {}))
        if SENSOR in history.latest("n1"):
            shown.append(minute)
    return shown


@pytest.mark.parametrize("posts", [[0, 1, 2], [0, 1, 2, 100], [0, 1, 3, 4, 6]])
def test_dead_sensor_expires_after_five_minutes_but_keeps_its_history(posts):
    history = MetricsHistory()
    assert minutes_with_value(history, range(120), posts)[-1] == posts[-1] + 5
    assert history.points_of_last_day("n1", [SENSOR])[SENSOR]


@pytest.mark.parametrize(
    ("name", "posts"),
    [
        ("app_door_open", {0: 1}),
        ("app_door_open", {0: 1, 1: 0, 2: 1, 3: 0, 4: 1}),
        ("app_mode", {0: 2, 3: 4, 40: 3, 52: 5, 53: 2, 54: 3}),
        ("app_sales_total", {0: 5, 1: 6, 2: 7, 3: 8}),
    ],
)
async def test_state_or_counter_stays_for_weeks_and_over_a_restart(tmp_path, name, posts):
    history = MetricsHistory()
    for minute, value in posts.items():
        send(history, minute, **{name: float(value)})
    minutes_with_value(history, [60, 70, 20_000], [])
    await storage.save_history(history, tmp_path, START + 20_000 * 60, pytest.fail)
    loaded = MetricsHistory()
    storage.load_history(loaded, tmp_path, START + 20_000 * 60, pytest.fail)
    minutes_with_value(loaded, [20_001, 20_002], [])
    assert loaded.latest("n1").get(f"cold/reader/{name}") == value


@pytest.mark.parametrize(
    ("states", "settings", "expected"),
    [
        (["running", "running"], {}, {"door", "sales_total"}),
        (["running", "running"], {"stale_after": 3600.0}, {"door", "sales_total"}),
        (["running", "running"], {"stale_after": 600.0}, {"sales_total"}),
        (["running", "backing-off"], {}, {"sales_total"}),
        (["backing-off", "running"], {}, {"door", "sales_total"}),
        ([None, "running"], {}, set()),
    ],
)
async def test_replica_and_stale_after_decide_what_stays(tmp_path, states, settings, expected):
    device = builders.Device("n1")
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path, offline_hub.Clock()) as writer:
        await offline_hub.adopt_and_enrol(writer, device)
        reader = builders.workload("reader", telemetry=True, **settings)
        deployment = builders.deployment("cold", workloads=(reader,))
        await offline_hub.post(writer, builders.signed(deployment))
        post = metrics_message({"app_door": 1, "app_sales_total": 9}, writer.clock(), "cold/reader")
        writer.history.record("n1", post, writer.clock())
        topic = f"edge/v1/{builders.FLEET}/nodes/n1/{messages.SYSTEM_TOPIC_SUFFIX}"
        for seq, state in enumerate(["running", *states], start=1):
            writer.clock.now += 400
            replicas = (builders.status("cold/reader.1", state=state),) if state else ()
            offline_hub.report(writer, device, seq, replicas=replicas)
            payload = messages.encode(metrics_message({"temp_c": 40}, writer.clock()).window)
            writer.handle_message(MqttMessage(topic=topic, payload=payload, retain=False))
        names = {key.removeprefix("cold/reader/app_") for key in writer.history.latest("n1")}
        assert names == {"temp_c", *expected}


def test_hourly_sensor_stays_until_it_misses_two_posts():
    shown = minutes_with_value(MetricsHistory(), range(400), [0, 60, 120])
    assert [each for each in shown if each >= 60] == list(range(60, 271))


def test_metered_link_expires_only_what_its_messages_lack():
    history = MetricsHistory()
    minutes_with_value(history, [-2, -1, 0], [-2, -1, 0])
    later = START + 6 * 3600
    history.record("n1", metrics_message({"temp_c": 40.0}, later), later)
    assert SENSOR in history.latest("n1")
    send(history, 720)
    assert set(history.latest("n1")) == {"temp_c", "cold/reader/restarts"}


def test_expired_series_do_not_count_towards_the_limit():
    history = MetricsHistory()
    for number in range(METRICS_PER_DEVICE_MAX):  # they do not fit into one message
        send(history, 0, **{f"app_m{number}": 1.0})
    assert minutes_with_value(history, range(1, 8), [1, 7]) == [7]


def test_remembered_series_are_bounded():
    history = MetricsHistory()
    for number in range(40):
        send(history, 10 * number, **{f"app_m{number}_{n}": 1.0 for n in range(32)})
    assert len(history.known_keys("n1")) <= 2 * METRICS_PER_DEVICE_MAX


def test_cost_still_counts_an_expired_series():
    history = MetricsHistory()
    send(history, 0, net_tx_bytes=0.0)
    send(history, 5, net_tx_bytes=700.0)
    minutes_with_value(history, range(6, 30), [])
    (row,) = cost.device_cost_row(history, cost.MqttTraffic(since=0), "n1", "home").workloads
    assert row.sent == 700.0


def test_values_follow_a_clock_that_was_set_back():
    history = MetricsHistory()
    for minute in (598, 599, 600):
        send(history, minute, app_room_c=-18.0, app_dead=1.0)
    send(history, 0, app_room_c=7.0)
    assert history.latest("n1") == {"temp_c": 40.0, "cold/reader/restarts": 0, SENSOR: 7.0}


def test_buffered_value_does_not_replace_a_newer_one():
    history = MetricsHistory()
    send(history, 3, app_room_c=-18.0)
    for at in (START + 60, START + 9000):  # the second is from a clock that is ahead
        past = replace(metrics_message({"app_room_c": 7.0}, at, "cold/reader"), is_past=True)
        history.record("n1", past, START + 200)
    (point,) = history.points_of_last_day("n1", [SENSOR])[SENSOR]
    assert (history.latest("n1")[SENSOR], point.last, point.high) == (-18.0, -18.0, 7.0)


@pytest.mark.parametrize(("posts", "is_current"), [([0, 100], True), ([120, 121, 122], False)])
async def test_restart_keeps_a_slow_sensor_and_revives_no_dead_one(tmp_path, posts, is_current):
    history, loaded = MetricsHistory(), MetricsHistory()
    minutes_with_value(history, range(150), posts)
    await storage.save_history(history, tmp_path, START + 9000, pytest.fail)
    storage.load_history(loaded, tmp_path, START + 9000, pytest.fail)
    assert (SENSOR in loaded.latest("n1")) == is_current
    assert (169 in minutes_with_value(loaded, range(150, 170), [])) == is_current


async def test_prometheus_loses_a_workload_when_its_device_has_removed_it(tmp_path):
    device = builders.Device("n1")
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, device)
        await offline_hub.post(writer, builders.signed(builders.integration()))
        app = Api(writer, ApiInfo(url="", broker="", version="9")).app
        running = (builders.status("cold/reader.1"),)
        message = metrics_message({"app_room_c": -18, "restarts": 0}, writer.clock(), "cold/reader")
        for seq, replicas in enumerate((running, running, (), running), start=1):
            offline_hub.report(writer, device, seq, replicas=replicas)
            writer.history.record("n1", message, writer.clock())
            page = await asgi.send_request(
                app, "GET", "/metrics", Authorization="Bearer prometheus"
            )
            assert (b"tutti_workload_" in page.body) == bool(replicas)
