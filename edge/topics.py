"""Builds and parses all MQTT topics.

The root is ``edge/v1/<fleet>/``, which includes the protocol's major version. Retained
topics hold state; the others carry events. The node name comes before the subject, so
one filter matches all topics of a node.
"""

from edge.names import DeploymentName, FleetName, NodeName, WorkloadName, is_name

MAJOR = "edge/v1"
HOME_ASSISTANT = "homeassistant"
"""The discovery prefix that Home Assistant subscribes to."""


def root(fleet: FleetName) -> str:
    """Return the prefix of all topics of a fleet, without a trailing slash."""
    return f"{MAJOR}/{fleet}"


def trust(fleet: FleetName) -> str:
    """Return the topic of the fleet's signed list of operator and hub keys."""
    return f"{root(fleet)}/fleet/trust"


def revocation(fleet: FleetName) -> str:
    """Return the topic of the newest revocation list."""
    return f"{root(fleet)}/fleet/revocation"


def beacon(fleet: FleetName) -> str:
    """Return the topic of the hub's periodic signed heartbeat."""
    return f"{root(fleet)}/fleet/beacon"


def reads(fleet: FleetName) -> str:
    """Return the topic on which the hub announces the document schema version that it supports."""
    return f"{root(fleet)}/fleet/reads"


def soon(fleet: FleetName) -> str:
    """Return the topic on which the hub announces that a deploy is starting."""
    return f"{root(fleet)}/fleet/soon"


def desired(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which a node receives its assigned replicas and their specs."""
    return f"{root(fleet)}/nodes/{node}/desired"


def plan(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which a node receives its site's failover plan."""
    return f"{root(fleet)}/nodes/{node}/plan"


def wanted(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which a restored hub asks a node for signed documents it lost."""
    return f"{root(fleet)}/nodes/{node}/wanted"


def documents(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which a node uploads signed documents that the hub asked for."""
    return f"{root(fleet)}/nodes/{node}/documents"


def mesh(fleet: FleetName, to: NodeName, sender: NodeName) -> str:
    """Return the topic that carries mesh datagrams from one node to another."""
    return f"{root(fleet)}/nodes/{to}/mesh/{sender}"


def secrets(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of the secrets encrypted for a node."""
    return f"{root(fleet)}/nodes/{node}/secrets"


def report(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's status report: its replicas and documents."""
    return f"{root(fleet)}/nodes/{node}/report"


def status(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's online status, which its MQTT last will sets to offline."""
    return f"{root(fleet)}/nodes/{node}/status"


def event(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which a node publishes its events."""
    return f"{root(fleet)}/nodes/{node}/event"


def telemetry_system(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's system metrics, as flat JSON."""
    return f"{root(fleet)}/nodes/{node}/telemetry/system"


def alert(fleet: FleetName, identity: str) -> str:
    """Return the topic on which the hub publishes one alert."""
    return f"{root(fleet)}/alerts/{identity}"


def telemetry_workload(
    fleet: FleetName, node: NodeName, deployment: DeploymentName, workload: WorkloadName
) -> str:
    """Return the topic of a workload's metrics on one node, as flat JSON."""
    return f"{root(fleet)}/nodes/{node}/telemetry/workload/{deployment}/{workload}"


def telemetry_past(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of metrics that a node buffered while the hub was offline."""
    return f"{root(fleet)}/nodes/{node}/telemetry/past"


def telemetry_series(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's application metrics, with times and sensor names."""
    return f"{root(fleet)}/nodes/{node}/telemetry/series"


def stored(fleet: FleetName, node: NodeName) -> str:
    """Return the topic on which the hub acknowledges a node's application metrics."""
    return f"{root(fleet)}/nodes/{node}/stored"


def versions(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's current and newest release, for Home Assistant."""
    return f"{root(fleet)}/nodes/{node}/versions"


def home_assistant(fleet: FleetName, node: NodeName) -> str:
    """Return a node's Home Assistant discovery topic, which has no fleet prefix."""
    return f"{HOME_ASSISTANT}/device/{fleet}-{node}/config"


def series_value(fleet: FleetName, digest: str) -> str:
    """Return the topic of the current value of an application metric, for Home Assistant."""
    return f"{root(fleet)}/series/{digest}"


def home_assistant_sensor(fleet: FleetName, digest: str) -> str:
    """Return the Home Assistant discovery topic of an application metric."""
    return f"{HOME_ASSISTANT}/sensor/{fleet}-{digest}/config"


def call(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of operators' encrypted remote calls (exec, logs…) to a node."""
    return f"{root(fleet)}/nodes/{node}/call"


def answer(fleet: FleetName, node: NodeName) -> str:
    """Return the topic of a node's encrypted responses to remote calls (exec, logs…)."""
    return f"{root(fleet)}/nodes/{node}/answer"


def for_node(fleet: FleetName, node: NodeName) -> tuple[str, ...]:
    """Return the topic filters that a node subscribes to."""
    return (
        reads(fleet),
        trust(fleet),
        revocation(fleet),
        beacon(fleet),
        soon(fleet),
        desired(fleet, node),
        plan(fleet, node),
        wanted(fleet, node),
        secrets(fleet, node),
        call(fleet, node),
        f"{root(fleet)}/nodes/{node}/mesh/+",
    )


def for_hub(fleet: FleetName) -> tuple[str, ...]:
    """Return the topic filters that the hub subscribes to."""
    nodes = f"{root(fleet)}/nodes/+"
    leaves = ("report", "status", "event", "documents", "answer")
    return tuple(f"{nodes}/{leaf}" for leaf in leaves)


def telemetry(fleet: FleetName) -> str:
    """Return the topic filter that matches the metrics of all nodes."""
    return f"{root(fleet)}/nodes/+/telemetry/#"


def parse_node(fleet: FleetName, topic: str) -> tuple[NodeName, str] | None:
    """Split a node's topic into (node, suffix); return None for other topics."""
    prefix = f"{root(fleet)}/nodes/"
    if not topic.startswith(prefix):
        return None
    node, _, leaf = topic[len(prefix) :].partition("/")
    return (NodeName(node), leaf) if is_name(node) and leaf else None
