"""Builds API responses for device metrics, network traffic and flash writes."""

from collections.abc import Iterable, Mapping

from edge.api.cost import Costs
from edge.api.telemetry import DeviceMetricsPage, FiguresRow, Telemetry
from hub.api import rows
from hub.fleet.devices import DeviceStatus
from hub.store.state import FleetView
from hub.telemetry import cost
from hub.telemetry.cost import MqttTraffic
from hub.telemetry.history import METRICS_PER_DEVICE_MAX, MetricsHistory

SERIES_PER_RESPONSE_MAX = 32
"""Maximum number of 24-hour metric histories in one response (about half a megabyte)."""


def device_metrics(history: MetricsHistory, node: str, keys: str) -> Telemetry:
    """Return a device's latest metrics, plus a 24-hour history of the metrics named in ``keys``.

    ``keys`` is a comma-separated list.
    """
    requested = dict.fromkeys(key for key in keys.split(",") if key)
    series = history.points_of_last_day(node, list(requested)[:SERIES_PER_RESPONSE_MAX])
    return Telemetry(
        node=node,
        at=history.last_measured_at(node),
        latest=dict(sorted(history.latest(node).items())),
        series={key: points for key, points in series.items() if points},
    )


def latest_metrics(
    view: FleetView, history: MetricsHistory, keys: str, after: str, limit: int
) -> DeviceMetricsPage:
    """Return one page of devices with their latest metrics, starting after the name ``after``.

    ``keys`` is a comma-separated list of metrics; empty means all.
    """
    wanted = frozenset(list(filter(None, keys.split(",")))[:METRICS_PER_DEVICE_MAX])
    devices = [each for name, each in view.statuses.items() if name > after and not each.is_revoked]

    def row(status: DeviceStatus) -> FiguresRow:
        name = status.name
        latest = history.latest(name)
        rates = history.network_traffic_rates(name)
        return FiguresRow(
            node=name,
            site=status.site,
            state=rows.device_state(status, rows.device_connectivity(view, status)),
            at=history.last_measured_at(name),
            latest={key: latest[key] for key in sorted(_select_keys(latest, wanted))},
            speeds={key: rates[key] for key in sorted(_select_keys(rates, wanted))},
        )

    return DeviceMetricsPage(
        nodes=tuple(map(row, devices[:limit])),
        next=devices[limit - 1].name if len(devices) > limit else "",
    )


def _select_keys(values: Mapping[str, float], wanted: frozenset[str]) -> Iterable[str]:
    return wanted & values.keys() if wanted else values


def traffic_and_flash_rows(view: FleetView, history: MetricsHistory, traffic: MqttTraffic) -> Costs:
    """Return the network traffic and flash writes of each unrevoked device."""
    devices = ((name, each.site) for name, each in view.statuses.items() if not each.is_revoked)
    costs = tuple(cost.device_cost_row(history, traffic, *each) for each in devices)
    return Costs(counted_at=traffic.since, nodes=costs)
