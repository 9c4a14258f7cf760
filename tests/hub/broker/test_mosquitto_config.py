"""Mosquitto's configuration file and access control list."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import names, topics
from edge.errors import ConfigError
from edge.names import FleetName, NodeName
from hub.broker import mosquitto_config
from hub.broker.mosquitto_config import BrokerLimits, BrokerSettings

SETTINGS = BrokerSettings(folder="/var/lib/tutti-hub/broker")
SHOP, N1 = FleetName("shop"), NodeName("n1")


def options(settings: BrokerSettings = SETTINGS) -> dict[str, str]:
    """The configuration as option → value."""
    lines = mosquitto_config.render_config(settings).splitlines()
    pairs = (line.partition(" ") for line in lines if line and line[0] != "#")
    return {name: value for name, _, value in pairs}


def matches(pattern: str, topic: str, name: str) -> bool:
    """Mosquitto's rule: %u is the name, + one level, # the rest."""
    wanted, given_ = pattern.replace("%u", name).split("/"), topic.split("/")
    for index, level in enumerate(wanted):
        if level == "#":
            return True
        if index >= len(given_) or level not in {"+", given_[index]}:
            return False
    return len(wanted) == len(given_)


def granted(access: str, topic: str, name: str = "n1") -> bool:
    """Whether a device of this name may read or write a topic."""
    rules = mosquitto_config.render_acl(SHOP).splitlines()
    start = f"pattern {access} "
    patterns = [line.removeprefix(start) for line in rules if line.startswith(start)]
    return any(matches(pattern, topic, name) for pattern in patterns)


@pytest.mark.parametrize(
    "option",
    [
        "require_certificate true",
        "use_identity_as_username true",
        "use_username_as_clientid true",
        "allow_anonymous false",
        "set_tcp_nodelay true",
        "tls_version tlsv1.3",
        "max_packet_size 2097152",
        "max_keepalive 3600",
        "max_queued_messages 72000",
        "max_queued_bytes 134217728",
        "memory_limit 536870912",
        "max_connections 12000",
        "persistent_client_expiration 1d",
        "crlfile /var/lib/tutti-hub/broker/crl.pem",
    ],
)
def test_sets_every_limit_and_security_option(option):
    """None of them is Mosquitto's default."""
    name, _, value = option.partition(" ")
    assert options()[name] == value


def test_limits_are_configurable():
    changed = BrokerSettings(folder="/x", limits=BrokerLimits(connections_max=7, save_interval=9))
    rendered = options(changed)
    assert (rendered["max_connections"], rendered["autosave_interval"]) == ("7", "9")


@pytest.mark.parametrize(("address", "expected"), [("", "8883"), ("::1", "8883 ::1")])
def test_listens_on_the_configured_address(address, expected):
    assert options(BrokerSettings(folder="/x", address=address))["listener"] == expected


@pytest.mark.parametrize(("keeps_root", "account"), [(True, "root"), (False, None)])
def test_keeps_running_as_root_only_if_configured(keeps_root, account):
    rendered = options(BrokerSettings(folder="/x", keeps_root=keeps_root))
    assert rendered.get("user") == account


@pytest.mark.parametrize("bad", ["/a\nallow_anonymous true", "/a ", "\t/a", "/a\x00"])
@pytest.mark.parametrize("part", ["folder", "address"])
def test_rejects_values_that_could_inject_another_line(bad, part):
    with pytest.raises(ConfigError, match=f"cannot use the {part}"):
        mosquitto_config.render_config(BrokerSettings(**{"folder": "/x", part: bad}))


@given(st.text(max_size=20))
def test_fleet_name_cannot_inject_a_rule(name):
    expected = mosquitto_config.render_acl(SHOP).count("\n")
    try:
        rendered = mosquitto_config.render_acl(FleetName(name))
    except ConfigError:
        assert not names.is_name(name)
    else:
        assert rendered.count("\n") == expected


@pytest.mark.parametrize("name", ["", "view.wall", "a b", "a\nuser Hub", "#"])
def test_dashboard_name_cannot_inject_a_rule(name):
    with pytest.raises(ConfigError, match="cannot write rules for dashboard"):
        mosquitto_config.render_acl(SHOP, [name])


def test_device_may_read_every_topic_it_subscribes_to():
    for topic in topics.for_node(SHOP, N1):
        assert granted("read", topic)


@pytest.mark.parametrize(
    "topic", [topics.report, topics.status, topics.event, topics.telemetry_system]
)
def test_device_may_write_only_its_own_topics(topic):
    assert granted("write", topic(SHOP, N1))
    assert not granted("write", topic(SHOP, NodeName("n2")))


def test_device_may_publish_only_its_own_workload_metrics():
    for node, may in ((N1, True), (NodeName("n2"), False)):
        topic = topics.telemetry_workload(SHOP, node, "web", "proxy")
        assert granted("write", topic) is may
        assert granted("write", topics.telemetry_past(SHOP, node)) is may


def test_only_workload_metrics_use_a_wildcard_under_the_device_name():
    """Each topic may hold a retained message in the broker's memory."""
    rules = mosquitto_config.render_acl(SHOP).splitlines()
    own = [r for r in rules if r.startswith("pattern write") and "/nodes/%u/" in r]
    assert own
    endless = [rule for rule in own if "#" in rule or "+" in rule]
    root = "pattern write edge/v1/shop/nodes/%u"
    assert endless == [f"{root}/telemetry/workload/+/+"]


@pytest.mark.parametrize("topic", [topics.desired, topics.secrets])
def test_device_cannot_write_its_desired_state_or_read_that_of_others(topic):
    assert not granted("write", topic(SHOP, N1))
    assert not granted("read", topic(SHOP, NodeName("n2")))


def test_device_cannot_read_reports_or_telemetry():
    for build in (topics.report, topics.status, topics.event, topics.telemetry_system):
        assert not granted("read", build(SHOP, N1))
        assert not granted("read", build(SHOP, NodeName("n2")))


def test_device_cannot_read_topics_of_another_fleet():
    assert not granted("read", topics.desired(FleetName("else"), N1))


def test_hub_may_write_everything_under_the_fleet_root():
    assert "user Hub\ntopic readwrite edge/v1/shop/#\n" in mosquitto_config.render_acl(SHOP)


def test_each_dashboard_is_a_separate_user():
    """They are sorted and deduplicated, so that equal lists give equal files."""
    rendered = mosquitto_config.render_acl(SHOP, ["wall", "b", "wall"])
    assert rendered == mosquitto_config.render_acl(SHOP, ["b", "wall"])
    assert (
        "user view.b\n"
        "topic read edge/v1/shop/nodes/+/status\n"
        "topic read edge/v1/shop/nodes/+/versions\n"
        "topic read edge/v1/shop/nodes/+/telemetry/#\n"
        "topic read edge/v1/shop/alerts/+\n"
        "topic read edge/v1/shop/series/+\n"
    ) in rendered


def test_queue_limit_fits_a_whole_fleet_reconnecting() -> None:
    """Otherwise retained messages fill the queue, and the first devices count as offline."""
    limits = mosquitto_config.BrokerLimits()
    kept, will, new = 2, 1, 3
    assert limits.queued_max >= (kept + will + new) * limits.connections_max
