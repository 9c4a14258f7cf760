"""Builds the metrics that devices send, and parses those that the hub exports."""

from edge.telemetry import aggregation
from edge.telemetry.messages import MetricsMessage
from hub.integrations.exposition import MetricsPage
from node.telemetry.backlog import BacklogEntry


def metrics_message(values: dict[str, float], at: float, workload: str = "") -> MetricsMessage:
    """Return a message with a single sample of each value."""
    window = aggregation.window_from_sample(values, at, 60.0)
    return MetricsMessage(workload=workload, window=window, is_past=False)


def entry(number, temperature=40.0, workload="", **more):
    """Return a 15-minute window."""
    values = {"temp_c": temperature}
    return BacklogEntry(
        workload, aggregation.window_from_sample(values, number * 900.0, 900.0), **more
    )


def samples(output: MetricsPage) -> dict[str, float]:
    """Return each sample's value, by name and labels."""
    lines = "".join(output.render()).splitlines()
    pairs = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    return {name: float(value) for name, value in pairs}
