"""Extracts the sensor's name and its values from an MQTT message."""

import codecs
import re
import zlib
from collections.abc import Mapping

import msgspec

from edge import decoding
from edge.telemetry.messages import METRIC_VALUE_MAX
from edge.telemetry.series import SENSOR_NAME_MAX, is_sensor_name
from edge.text_utils import replace_unprintable

WHOLE_PAYLOAD = "."
SWITCH_STATES = {"true": 1.0, "on": 1.0, "open": 1.0, "online": 1.0} | dict.fromkeys(
    ("false", "off", "close", "closed", "offline"), 0.0
)
NAME_END_LENGTH = (SENSOR_NAME_MAX - len("~12345678~")) // 2
_ABSENT = object()
_STRING_OR_NON_FINITE = re.compile(
    r'("(?:[^"\\]|\\.)*+"?)|[-+]?(?:nan|inf(?:inity)?)', re.IGNORECASE
)


def sensor_name(topic_filter: str, topic: str) -> str:
    """Return the levels that the wildcards match, or the whole topic if there are none."""
    levels = topic.split("/")
    matched: list[str] = []
    for index, pattern in enumerate(topic_filter.split("/")):
        if pattern == "+":
            matched += levels[index : index + 1]
        elif pattern == "#":
            matched += levels[index:]
    name = "/".join(matched) or topic
    return name if is_sensor_name(name) else _shorten(name)


def _shorten(name: str) -> str:
    """Keep both ends for the patterns of alert rules. The checksum keeps names distinct."""
    start = name[:NAME_END_LENGTH]
    end = name[NAME_END_LENGTH:][-NAME_END_LENGTH:]
    return replace_unprintable(f"{start}~{zlib.crc32(name.encode()):08x}~{end}")


def extract_values(payload: bytes, paths: Mapping[str, str]) -> dict[str, float | None]:
    """Return the metrics that a message has, with None for each that is not a number.

    Raises ValueError for a broken JSON object.
    """
    if not payload:  # it only deletes a retained message
        return {}
    try:
        document = msgspec.json.decode(payload)
    except decoding.DECODE_ERRORS:
        document = _decode_leniently(payload)
    values = {}
    for name, path in paths.items():
        value = document if path == WHOLE_PAYLOAD else _find_field(document, path)
        if value is not _ABSENT:
            values[name] = _to_number(value)
    return values


def _decode_leniently(payload: bytes) -> object:
    """Accept what firmware sends: plain text, NaN, a C string's NUL, a byte order mark, Latin-1."""
    payload = payload.removeprefix(codecs.BOM_UTF8).rstrip(b"\0 \r\n")
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        text = payload.decode("latin-1")
    repaired = _STRING_OR_NON_FINITE.sub(lambda match: match[1] or "null", text)
    try:
        return msgspec.json.Decoder(float_hook=float).decode(repaired)
    except decoding.DECODE_ERRORS as error:
        if text.lstrip().startswith("{"):
            raise ValueError("invalid JSON") from error
        return text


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
    if rest == "0" and not isinstance(child, dict | list):
        return child  # Tasmota sends a list only if the device has several channels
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
