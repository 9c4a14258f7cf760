"""API types for the network traffic and disk writes of devices."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.api.nodes import Timestamp


class WorkloadCost(Struct, frozen=True, kw_only=True):
    """Bytes received, sent and written by a workload's replicas on one device."""

    workload: Annotated[str, doc("deployment/workload")]
    received: float = 0.0
    sent: float = 0.0
    written: float = 0.0


class CostRow(Struct, frozen=True, kw_only=True):
    """Bytes received, sent and written by a device in the last day."""

    node: str
    site: str
    measured_for: Annotated[float, doc("the measured period in seconds, at most a day")] = 0.0
    received: float = 0.0
    sent: float = 0.0
    written: Annotated[float, doc("bytes written to disk")] = 0.0
    mesh_relayed: Annotated[float, doc("bytes of heartbeats and gossip through the broker")] = 0.0
    workloads: tuple[WorkloadCost, ...] = ()
    features: Annotated[dict[str, float], doc("feature → bytes of hub traffic it caused")] = {}


class Costs(Struct, frozen=True, kw_only=True):
    """Network traffic and disk writes of all devices, sorted by name."""

    counted_at: Annotated[Timestamp, doc("when the hub began counting traffic by feature")]
    nodes: tuple[CostRow, ...] = ()
