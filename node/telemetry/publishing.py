"""Parses a workload's custom metrics: a flat JSON object of numbers, over HTTP.

This is the smallest HTTP server that curl and any language's library can use. Every
error gets a readable response, so the workload's author sees it at once instead of
finding a gap in a chart.
"""

import re

import msgspec
from msgspec import Struct

from edge.telemetry import keys, messages

REQUEST_MAX = 8 * 1024
SERIES_MAX = 32
"""Custom metrics per workload; each adds bytes to every message."""
END = b"\r\n\r\n"
LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d{1,9})[ \t]*\r\n", re.IGNORECASE)
METHODS = (b"POST ", b"PUT ")
DONE = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"
RULE = "begin with a letter and use at most 40 of a-z, 0-9 and _"


class Refused(Struct, frozen=True):
    """An HTTP error for the workload's author."""

    problem: str
    status: str = "400 Bad Request"

    @property
    def answer(self) -> bytes:
        """Return the complete HTTP response."""
        text = f"{self.problem}\n".encode()
        head = f"HTTP/1.1 {self.status}\r\nContent-Type: text/plain; charset=utf-8\r\n"
        head += f"Content-Length: {len(text)}\r\nConnection: close\r\n\r\n"
        return head.encode() + text


def body(data: bytes) -> bytes | Refused | None:
    """Return a request's body, or None while it is incomplete."""
    head, separator, rest = data.partition(END)
    if not separator:
        too_long = Refused("the request is larger than 8 KiB", "413 Content Too Large")
        return too_long if len(data) > REQUEST_MAX else None
    if not head.startswith(METHODS):
        return Refused("send metrics with POST", "405 Method Not Allowed")
    length = LENGTH.search(head + b"\r\n")
    if length is None:
        return Refused("Content-Length is required", "411 Length Required")
    size = int(length[1])
    if size > REQUEST_MAX:
        return Refused("the request is larger than 8 KiB", "413 Content Too Large")
    return rest[:size] if len(rest) >= size else None


def figures(text: bytes) -> dict[str, float] | Refused:
    """Validate a workload's metrics and return them under their prefixed keys."""
    try:
        values = msgspec.json.decode(text, type=dict[str, float])
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        return Refused(f'send numbers, such as {{"water_c": 21.5}}: {error}')
    if len(values) > SERIES_MAX:
        return Refused(f"too many metrics ({len(values)}): send {SERIES_MAX} at most")
    for name, value in values.items():
        if problem := _problem(name, value):
            return Refused(problem)
    return {keys.APP + name: value for name, value in values.items()}


def _problem(name: str, value: float) -> str:
    if not keys.APP_NAME.fullmatch(name):
        return f"invalid metric name {name[:60]!a}: {RULE}"
    if name.endswith((keys.LOWEST, keys.HIGHEST)):
        return f"invalid metric name {name}: the suffix is reserved for min and max"
    if not messages.is_number(value, at_most=messages.LARGEST):
        return f"invalid value for {name}: it is larger than 2^53"
    return ""
