"""Extracts the sensor's name and its values from an MQTT message."""

from collections.abc import Mapping

import msgspec

from edge import decoding
from edge.telemetry.messages import METRIC_VALUE_MAX

WHOLE_PAYLOAD = "."
SWITCH_STATES = {"true": 1.0, "on": 1.0, "open": 1.0, "online": 1.0} | dict.fromkeys(
    ("false", "off", "close", "closed", "offline"), 0.0
)
_ABSENT = object()


def sensor_name(topic_filter: str, topic: str) -> str:
    """Return the levels that the wildcards match, or the whole topic if there are none."""
    levels = topic.split("/")
    matched: list[str] = []
    for index, pattern in enumerate(topic_filter.split("/")):
        if pattern == "+":
            matched += levels[index : index + 1]
        elif pattern == "#":
            matched += levels[index:]
    return "/".join(matched) or topic


def extract_values(payload: bytes, paths: Mapping[str, str]) -> dict[str, float | None]:
    """Return the metrics that a message has, with None for each that is not a number."""
    if not payload:  # it only deletes a retained message
        return {}
    try:
        document = msgspec.json.decode(payload)
    except decoding.DECODE_ERRORS:
        if payload.lstrip().startswith(b"{"):
            return dict.fromkeys(paths)
        document = payload.decode(errors="replace")
    values = {}
    for name, path in paths.items():
        value = document if path == WHOLE_PAYLOAD else _find_field(document, path)
        if value is not _ABSENT:
            values[name] = _to_number(value)
    return values


def _find_field(document: object, path: str) -> object:
    """Follow a dotted path. Its last key may contain dots, like Tasmota's ``PM2.5``."""
    if isinstance(document, dict) and path in document:
        return document[path]
    key, _, rest = path.partition(".")
    if isinstance(document, dict):
        child = document.get(key, _ABSENT)
    elif isinstance(document, list) and key.isdecimal() and int(key) < len(document):
        child = document[int(key)]
    else:
        return _ABSENT
    return _find_field(child, rest) if rest else child


def _to_number(value: object) -> float | None:
    if isinstance(value, str) and "_" not in value:  # Python would read 1_2 as 12
        text = value.strip().lower()
        try:
            value = float(text)
        except ValueError:
            return SWITCH_STATES.get(text)
    if isinstance(value, int | float) and abs(value) <= METRIC_VALUE_MAX:
        return float(value)
    return None
