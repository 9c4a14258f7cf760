"""The running cost of a device: network traffic and bytes written to flash.

Devices count both since boot; a day's cost is the increase of those counters. Traffic
between hub and device is also counted here, by feature, since the hub started. Sizes
are on-the-wire estimates that include TLS, TCP and the acknowledgement.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import pairwise

from msgspec import Struct

from edge.api.cost import CostRow, WorkloadCost
from edge.api.telemetry import TelemetryPoint
from hub.telemetry.history import MetricsHistory

MESSAGE_OVERHEAD_BYTES = 200
"""Bytes of overhead per message, with its acknowledgement; measured at QoS 1."""
RX_BYTES_METRIC = "net_rx_bytes"
TX_BYTES_METRIC = "net_tx_bytes"
DISK_WRITES_METRIC = "disk_written_bytes"
RELAYED_BYTES_METRIC = "mesh_relayed_bytes"
BYTE_COUNTER_METRICS = (RX_BYTES_METRIC, TX_BYTES_METRIC, DISK_WRITES_METRIC, RELAYED_BYTES_METRIC)
TRAFFIC_CATEGORY_BY_TOPIC: Mapping[str, str] = {
    "report": "reports",
    "status": "reports",
    "event": "events",
    "telemetry": "telemetry",
    "stored": "telemetry",
    "documents": "documents",
    "desired": "documents",
    "plan": "documents",
    "wanted": "documents",
    "secrets": "secrets",
}
"""The category under which MQTT traffic is reported, by the topic level after the device name."""


class MqttTraffic(Struct, kw_only=True):
    """Counts the bytes of MQTT traffic with each device, by category such as events."""

    since: float
    """When the hub started counting, in Unix time."""
    nodes: dict[str, Counter[str]] = {}

    def count(self, node: str, leaf: str, size: int) -> None:
        """Count one MQTT message; ``size`` is the length of its topic and payload in bytes."""
        feature = TRAFFIC_CATEGORY_BY_TOPIC.get(leaf.partition("/")[0])
        if feature:
            self.nodes.setdefault(node, Counter())[feature] += size + MESSAGE_OVERHEAD_BYTES


def counter_increase(points: Iterable[TelemetryPoint]) -> float:
    """Return a counter's total increase, allowing for resets when a device boots."""
    total = 0.0
    for before, value in pairwise(point.last for point in points):
        was_reset = value < before
        total += value if was_reset else value - before
    return total


def device_cost_row(history: MetricsHistory, traffic: MqttTraffic, node: str, site: str) -> CostRow:
    """Return a device's network traffic and flash writes over the last 24 hours at most."""
    known = history.known_keys(node)
    keys = [key for key in known if key.rpartition("/")[2] in BYTE_COUNTER_METRICS]
    day = history.points_of_last_day(node, keys)
    costs = {key: counter_increase(points) for key, points in day.items()}
    workloads = sorted({key.rpartition("/")[0] for key in keys if day[key]} - {""})
    own = [points for key, points in day.items() if "/" not in key and points]
    begins_at = min((points[0].at for points in own), default=0.0)
    return CostRow(
        node=node,
        site=site,
        measured_for=history.last_measured_at(node) - begins_at if own else 0.0,
        received=costs.get(RX_BYTES_METRIC, 0.0),
        sent=costs.get(TX_BYTES_METRIC, 0.0),
        written=costs.get(DISK_WRITES_METRIC, 0.0),
        mesh_relayed=costs.get(RELAYED_BYTES_METRIC, 0.0),
        workloads=tuple(
            WorkloadCost(
                workload=each,
                received=costs.get(f"{each}/{RX_BYTES_METRIC}", 0.0),
                sent=costs.get(f"{each}/{TX_BYTES_METRIC}", 0.0),
                written=costs.get(f"{each}/{DISK_WRITES_METRIC}", 0.0),
            )
            for each in workloads
        ),
        features=dict(sorted(traffic.nodes.get(node, {}).items())),
    )
