"""Builds metrics messages from devices."""

from edge.telemetry import aggregation
from edge.telemetry.messages import MetricsMessage


def metrics_message(values: dict[str, float], at: float, workload: str = "") -> MetricsMessage:
    """Return a message with a single sample of each value."""
    window = aggregation.window_from_sample(values, at, 60.0)
    return MetricsMessage(workload=workload, window=window, is_past=False)
