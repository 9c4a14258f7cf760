"""Generates the metrics table in docs/observability.md from the code.

Run `python -m tests.telemetry_keys` to update it.
"""

from pathlib import Path

from edge.telemetry.keys import METRICS

MANUAL = Path("docs/observability.md")
BEGIN, END = "python -m tests.telemetry_keys -->\n", "<!-- end -->"
AGGREGATIONS = {
    "last": "the newest",
    "extremes": "the newest, lowest and highest",
    "mean": "their mean",
    "drop": "the newest; nothing while the hub is away",
}


def table() -> str:
    """Return the table as Markdown."""
    rows = [
        f"| `{each.name}` | {each.unit} | {' and '.join(each.subjects)} | {each.text} "
        f"| {AGGREGATIONS[each.aggregation]} |"
        for each in METRICS
    ]
    head = "| key | in | of | what it says | what is left of many |"
    return "\n".join(["", head, "|---|---|---|---|---|", *rows, "", ""])


def written(manual: str) -> str:
    """Return the manual with an up-to-date table."""
    before, _, rest = manual.partition(BEGIN)
    _, end, after = rest.partition(END)
    assert end, f"{MANUAL} has no place for the table"
    return before + BEGIN + table() + end + after


if __name__ == "__main__":
    MANUAL.write_text(written(MANUAL.read_text(encoding="utf-8")), encoding="utf-8")
