"""Writes the Prometheus text exposition format, with samples grouped by metric.

Metric names come from the hub and `edge.telemetry.keys`, never from a device. Text from
a device only ever appears as an escaped label value.
"""

from collections.abc import Iterator, Mapping
from typing import Literal

from msgspec import Struct

MetricType = Literal["gauge", "counter"]
CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
LABEL_VALUE_MAX_CHARS = 128
LABEL_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class Metric(Struct, frozen=True):
    """A Prometheus metric's name, help text and type."""

    name: str
    text: str
    kind: MetricType = "gauge"
    label_max_chars: int = LABEL_VALUE_MAX_CHARS


class MetricsPage(Struct):
    """The samples of one scrape, grouped by metric."""

    metrics: dict[str, Metric] = {}
    lines: dict[str, list[str]] = {}

    def add_sample(self, metric: Metric, value: float, labels: Mapping[str, str]) -> None:
        """Add one sample."""
        self.metrics.setdefault(metric.name, metric)
        pairs = ",".join(f'{name}="{_escaped(text, metric)}"' for name, text in labels.items())
        braces = f"{{{pairs}}}" if pairs else ""
        line = f"{metric.name}{braces} {value:.15g}\n"
        self.lines.setdefault(metric.name, []).append(line)

    def render(self) -> Iterator[str]:
        """Yield each metric's HELP and TYPE lines, followed by its samples."""
        for name, metric in sorted(self.metrics.items()):
            help_text = metric.text.replace("\\", r"\\").replace("\n", r"\n")
            yield f"# HELP {name} {help_text}\n# TYPE {name} {metric.kind}\n"
            yield "".join(self.lines[name])


def _escaped(text: str, metric: Metric) -> str:
    return text[: metric.label_max_chars].translate(LABEL_ESCAPES)
