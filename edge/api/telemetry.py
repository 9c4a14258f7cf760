"""API types for device and workload metrics."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.api import doc
from edge.api.nodes import NODE_STATES, Timestamp


class TelemetryPoint(Struct, frozen=True, kw_only=True):
    """The values of one metric over a five-minute window."""

    at: Annotated[float, doc("window start, in seconds since the epoch")]
    low: float
    last: float
    high: float


class Telemetry(Struct, frozen=True, kw_only=True):
    """A device's metrics: the latest values, and a day's history of requested ones.

    Keys of workload metrics are prefixed with ``<deployment>/<workload>/``.
    """

    node: str
    at: Annotated[Timestamp, doc("time of the device's last metrics, 0 for never")]
    latest: dict[str, float] = {}
    series: Annotated[
        dict[str, tuple[TelemetryPoint, ...]],
        doc("metric name → the last day's points, oldest first, with gaps"),
    ] = {}


class FiguresRow(Struct, frozen=True, kw_only=True):
    """The latest metrics of one device and its workloads."""

    node: str
    site: str
    state: Annotated[str, Meta(extra_json_schema={"enum": NODE_STATES})]
    at: Annotated[Timestamp, doc("time of the device's last metrics, 0 for never")]
    latest: dict[str, float] = {}
    speeds: Annotated[dict[str, float], doc("the device's network traffic per second")] = {}


class DeviceMetricsPage(Struct, frozen=True, kw_only=True):
    """A page of devices with their latest metrics, sorted by name."""

    nodes: tuple[FiguresRow, ...] = ()
    next: Annotated[str, doc("cursor to pass as `after` for the next page, or empty")] = ""
