"""Building and parsing of MQTT topics."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import names, topics

FLEET = names.FleetName("shop")
N1 = names.NodeName("n1")
NAMES = st.from_regex(names.NAME, fullmatch=True)


@pytest.mark.parametrize(
    ("build", "expected"),
    [
        (topics.reads, "edge/v1/shop/fleet/reads"),
        (topics.soon, "edge/v1/shop/fleet/soon"),
        (topics.trust, "edge/v1/shop/fleet/trust"),
        (topics.revocation, "edge/v1/shop/fleet/revocation"),
        (topics.beacon, "edge/v1/shop/fleet/beacon"),
    ],
)
def test_builds_fleet_wide_topics(build, expected):
    assert build(FLEET) == expected


@pytest.mark.parametrize(
    ("build", "leaf"),
    [
        (topics.desired, "desired"),
        (topics.secrets, "secrets"),
        (topics.plan, "plan"),
        (topics.wanted, "wanted"),
        (topics.report, "report"),
        (topics.status, "status"),
        (topics.event, "event"),
        (topics.telemetry_system, "telemetry/system"),
        (topics.telemetry_past, "telemetry/past"),
    ],
)
def test_node_topics_round_trip(build, leaf):
    """The hub takes the sender from the topic, which the broker's ACL enforces."""
    assert build(FLEET, N1) == f"edge/v1/shop/nodes/n1/{leaf}"
    assert topics.parse_node(FLEET, build(FLEET, N1)) == ("n1", leaf)


def test_a_mesh_topic_names_receiver_and_sender():
    topic = topics.mesh(FLEET, N1, names.NodeName("n2"))
    assert topic == "edge/v1/shop/nodes/n1/mesh/n2"
    assert topics.parse_node(FLEET, topic) == ("n1", "mesh/n2")
    assert "edge/v1/shop/nodes/n1/mesh/+" in topics.for_node(FLEET, N1)


def test_a_workload_metrics_topic_names_the_workload():
    topic = topics.telemetry_workload(FLEET, N1, "web", "proxy")
    parsed = topics.parse_node(FLEET, topic)
    assert parsed == ("n1", "telemetry/workload/web/proxy")


@given(NAMES, NAMES, NAMES)
def test_a_topic_belongs_to_one_node_of_one_fleet(fleet, node, other):
    topic = topics.report(names.FleetName(fleet), names.NodeName(node))
    assert topics.parse_node(names.FleetName(fleet), topic) == (node, "report")
    if other != fleet:
        assert topics.parse_node(names.FleetName(other), topic) is None


@pytest.mark.parametrize(
    "topic",
    [
        "edge/v1/other/nodes/n1/report",
        "edge/v2/shop/nodes/n1/report",
        "edge/v1/shop/fleet/trust",
        "edge/v1/shop/nodes/n1",
        "edge/v1/shop/nodes/n1/",
        "edge/v1/shop/nodes//report",
        "edge/v1/shop/nodes/+/report",
        "edge/v1/shop/nodes/N1/report",
        "",
    ],
)
def test_parse_node_rejects_other_topics(topic):
    assert topics.parse_node(FLEET, topic) is None


def test_a_node_subscribes_to_fleet_topics_and_its_own():
    own = (topics.desired, topics.secrets, topics.plan, topics.wanted, topics.call)
    mine = [*(topic(FLEET, N1) for topic in own), f"{topics.MAJOR}/shop/nodes/n1/mesh/+"]
    everyones = (topics.reads, topics.trust, topics.revocation, topics.beacon, topics.soon)
    fleet = [topic(FLEET) for topic in everyones]
    assert sorted(topics.for_node(FLEET, N1)) == sorted(mine + fleet)


def test_the_hub_subscribes_to_five_topics_of_every_node():
    assert set(topics.for_hub(FLEET)) == {
        "edge/v1/shop/nodes/+/report",
        "edge/v1/shop/nodes/+/status",
        "edge/v1/shop/nodes/+/event",
        "edge/v1/shop/nodes/+/documents",
        "edge/v1/shop/nodes/+/answer",
    }


def test_the_telemetry_filter_matches_system_metrics():
    assert topics.telemetry(FLEET) == "edge/v1/shop/nodes/+/telemetry/#"
    front = topics.telemetry(FLEET).replace("+", "n1").removesuffix("#")
    assert topics.telemetry_system(FLEET, N1).startswith(front)
