"""Reads the MQTT messages of sensors: their JSON, and the names, numbers and times in it."""

import codecs
import re
import zlib
from collections.abc import Iterator, Mapping
from datetime import datetime

import msgspec

from edge.rollout.windows import load_zone
from edge.telemetry.messages import METRIC_VALUE_MAX
from edge.telemetry.series import SENSOR_NAME_MAX, is_sensor_name
from edge.util import decoding
from edge.util.text_utils import replace_unprintable

WHOLE_PAYLOAD = "."
SWITCH_STATES = {"true": 1.0, "on": 1.0, "open": 1.0, "online": 1.0} | dict.fromkeys(
    ("false", "off", "close", "closed", "offline"), 0.0
)
NAME_END_LENGTH = (SENSOR_NAME_MAX - len("~12345678~")) // 2
UNIX_SECONDS_MAX = 1e11
"""The year 5138. A larger time is in milliseconds, microseconds or nanoseconds."""
ABSENT = object()
_STRING_OR_NON_FINITE = re.compile(
    r'("(?:[^"\\]|\\.)*+"?)|[-+]?(?:nan|inf(?:inity)?)', re.IGNORECASE
)

ItemKeys = tuple[str | int, ...]
"""The keys and indexes that the ``*`` of a path have matched."""


def matches_topic(topic_filter: str, topic: str) -> bool:
    """Return whether a broker would deliver a topic to a subscription."""
    patterns = topic_filter.split("/")
    levels = topic.split("/")
    if topic.startswith("$") and patterns[0] in {"+", "#"}:
        return False
    if patterns[-1] == "#":
        patterns.pop()
        del levels[len(patterns) :]
    pairs = zip(patterns, levels, strict=False)
    return len(patterns) == len(levels) and all(each in {"+", level} for each, level in pairs)


def name_from_topic(topic_filter: str, topic: str) -> str:
    """Return the levels that the wildcards match, or the whole topic if there are none."""
    levels = topic.split("/")
    matched: list[str] = []
    for index, pattern in enumerate(topic_filter.split("/")):
        if pattern == "+":
            matched += levels[index : index + 1]
        elif pattern == "#":
            matched += levels[index:]
    return "/".join(matched) or topic


def to_sensor_name(name: str) -> str:
    """Return a valid sensor name, shortened if needed to its start, a checksum and its end.

    Keeping the start and the end lets alert rules' patterns still match. The checksum keeps
    different names apart.
    """
    if is_sensor_name(name):
        return name
    start = name[:NAME_END_LENGTH]
    end = name[NAME_END_LENGTH:][-NAME_END_LENGTH:]
    return replace_unprintable(f"{start}~{zlib.crc32(name.encode()):08x}~{end}")


def decode_payload(payload: bytes) -> object:
    """Return a message's JSON value, or its text. Raises ValueError for a broken JSON object."""
    try:
        return msgspec.json.decode(payload)
    except decoding.DECODE_ERRORS:
        return _decode_leniently(payload)


def _decode_leniently(payload: bytes) -> object:
    """Decode a sloppy payload: plain text, NaN, a trailing NUL, a byte order mark or Latin-1."""
    payload = payload.removeprefix(codecs.BOM_UTF8).rstrip(b"\0 \r\n")
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        text = payload.decode("latin-1")
    repaired = _STRING_OR_NON_FINITE.sub(lambda match: match[1] or "null", text)
    try:
        return msgspec.json.Decoder(float_hook=float).decode(repaired)
    except decoding.DECODE_ERRORS as error:
        if text.lstrip().startswith(("{", "[{")):
            raise ValueError("invalid JSON") from error
        return text


def find_field(document: object, path: str) -> object:
    """Return the value at a dotted path in a JSON document, or `ABSENT`."""
    return document if path == WHOLE_PAYLOAD else _find_nested(document, path)


def _find_nested(document: object, path: str) -> object:
    """Follow a dotted path. Its last key may itself contain dots, like Tasmota's ``PM2.5``."""
    if isinstance(document, dict) and path in document:
        return document[path]
    key, _, rest = path.partition(".")
    if isinstance(document, dict):
        child = document.get(key, ABSENT)
    elif isinstance(document, list) and key.isdecimal() and int(key) < len(document):
        child = document[int(key)]
    else:
        return ABSENT
    if rest == "0" and not isinstance(child, dict | list):
        return child  # Tasmota sends a list only if the device has several channels
    return _find_nested(child, rest) if rest else child


def find_items(document: object, path: str) -> Iterator[tuple[ItemKeys, object]]:
    """Yield each value that a dotted path with ``*`` wildcards selects in a JSON document.

    Each value comes with the object keys or list indexes that the wildcards matched. Where the path
    matches nothing, the value is `ABSENT`, so that the caller can count the miss.
    """
    before, wildcard, after = path.partition("*")
    parent = find_field(document, before.removesuffix(".") or WHOLE_PAYLOAD)
    if not wildcard or parent is ABSENT or parent in ([], {}):
        yield (), ABSENT if wildcard else parent
        return
    as_list = parent if isinstance(parent, list) else [parent]  # as for Tasmota's channels above
    for key, child in parent.items() if isinstance(parent, dict) else enumerate(as_list):
        for keys, item in find_items(child, after.removeprefix(".")):
            yield (key, *keys), item


def to_number(value: object, words: Mapping[str, float]) -> float | None:
    """Convert a field to a number, or None. ``words`` maps lower-case texts to numbers."""
    if isinstance(value, str | bool):
        text = str(value).strip().lower()
        if text in words:
            return words[text]
        try:
            value = None if "_" in text else float(text)  # Python would read 1_2 as 12
        except ValueError:
            return SWITCH_STATES.get(text)
    if isinstance(value, int | float) and abs(value) <= METRIC_VALUE_MAX:
        return float(value)
    return None


def to_time(value: object, zone_name: str, now: float) -> float:
    """Convert a message's timestamp to Unix seconds; raise ValueError with the reason.

    A number may be in seconds, milliseconds, microseconds or nanoseconds. ISO 8601 text without an
    offset is read in the time zone ``zone_name``. If that local time occurs twice, at the end of
    daylight saving time, the one nearer to ``now`` is chosen.
    """
    if value is ABSENT:
        raise ValueError("is missing")
    if isinstance(value, str):
        if not re.fullmatch(r"[0-9]+(\.[0-9]+)?", value):
            return _parse_date(value.strip(), zone_name, now)
        value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError("is neither a number nor text")  # noqa: TRY004 - it is the sender's fault
    seconds = float(max(0, min(value, UNIX_SECONDS_MAX * 1e9)))
    for _ in ("milliseconds", "microseconds", "nanoseconds"):
        if seconds >= UNIX_SECONDS_MAX:
            seconds /= 1000
    return seconds


def _parse_date(text: str, zone_name: str, now: float) -> float:
    try:
        date = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError("is neither Unix time nor ISO 8601") from None
    if date.tzinfo:
        return date.timestamp()
    if not zone_name:
        raise ValueError("has no time zone, and `zone` is not set")
    zone = load_zone(zone_name)
    if zone is None:
        raise ValueError(f"needs the time zone {zone_name}, which is not installed")
    # An hour repeats when daylight saving time ends.
    candidates = (date.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
    return min(candidates, key=lambda each: abs(each - now))
