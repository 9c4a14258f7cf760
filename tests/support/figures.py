"""What devices tell of themselves in numbers."""

from edge.telemetry import aggregation
from edge.telemetry.messages import MetricsMessage


def told(values: dict[str, float], at: float, workload: str = "") -> MetricsMessage:
    """Figures that were measured at one moment."""
    stretch = aggregation.window_from_sample(values, at, 60.0)
    return MetricsMessage(workload=workload, window=stretch, is_past=False)
