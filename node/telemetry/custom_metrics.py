"""Parses a workload's custom metrics: a flat JSON object of numbers, over HTTP.

This is the smallest HTTP server that curl and any language's library can use. Every
error gets a readable response, so the workload's author sees it at once instead of
finding a gap in a chart.
"""

import re

import msgspec
from msgspec import Struct

from edge.telemetry import keys, messages
from edge.util import decoding

REQUEST_MAX_BYTES = 8 * 1024
MAX_CUSTOM_METRICS = 32
"""The most custom metrics per workload, since each one enlarges every telemetry message."""
HEADERS_END = b"\r\n\r\n"
CONTENT_LENGTH_PATTERN = re.compile(rb"\r\ncontent-length:[ \t]*(\d{1,9})[ \t]*\r\n", re.IGNORECASE)
ALLOWED_HTTP_METHODS = (b"POST ", b"PUT ")
OK_RESPONSE = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"
METRIC_NAME_HINT = "begin with a letter and use at most 40 of a-z, 0-9 and _"


class ErrorResponse(Struct, frozen=True):
    """The HTTP error response to a workload that posted invalid custom metrics."""

    problem: str
    status: str = "400 Bad Request"

    @property
    def to_http_bytes(self) -> bytes:
        """Return the complete HTTP response."""
        text = f"{self.problem}\n".encode()
        head = f"HTTP/1.1 {self.status}\r\nContent-Type: text/plain; charset=utf-8\r\n"
        head += f"Content-Length: {len(text)}\r\nConnection: close\r\n\r\n"
        return head.encode() + text


REQUEST_TOO_LARGE = ErrorResponse("the request is larger than 8 KiB", "413 Content Too Large")


def json_response(body: bytes) -> bytes:
    head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
    return f"{head}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n".encode() + body


def parse_body(data: bytes) -> bytes | ErrorResponse | None:
    """Return a request's body, or None while it is incomplete."""
    head, separator, rest = data.partition(HEADERS_END)
    if not separator:
        return REQUEST_TOO_LARGE if len(data) > REQUEST_MAX_BYTES else None
    if not head.startswith(ALLOWED_HTTP_METHODS):
        return ErrorResponse("send metrics with POST", "405 Method Not Allowed")
    length = CONTENT_LENGTH_PATTERN.search(head + b"\r\n")
    if length is None:
        return ErrorResponse("Content-Length is required", "411 Length Required")
    size = int(length[1])
    if size > REQUEST_MAX_BYTES:
        return REQUEST_TOO_LARGE
    return rest[:size] if len(rest) >= size else None


def parse_metrics(text: bytes) -> dict[str, float] | ErrorResponse:
    """Validate a workload's custom metrics, and return them with ``app_`` before each name."""
    try:
        values = msgspec.json.decode(text, type=dict[str, float])
    except decoding.DECODE_ERRORS as error:
        return ErrorResponse(
            f'expected a JSON object of numbers, such as {{"water_c": 21.5}}: {error}'
        )
    if len(values) > MAX_CUSTOM_METRICS:
        return ErrorResponse(f"too many metrics ({len(values)}): send {MAX_CUSTOM_METRICS} at most")
    for name, value in values.items():
        if problem := check_metric(name, value):
            return ErrorResponse(problem)
    return {keys.CUSTOM_METRIC_PREFIX + name: value for name, value in values.items()}


def check_metric(name: str, value: float) -> str:
    """Return why a metric's name or value is invalid, or ""."""
    if not keys.CUSTOM_METRIC_PATTERN.fullmatch(name):
        return f"invalid metric name {name[:60]!a}: {METRIC_NAME_HINT}"
    if name.endswith((keys.MIN_SUFFIX, keys.MAX_SUFFIX)):
        return f"invalid metric name {name}: {keys.MIN_SUFFIX} and {keys.MAX_SUFFIX} are reserved"
    if not messages.is_number(value, at_most=messages.METRIC_VALUE_MAX):
        return f"invalid value for {name}: it is NaN or larger than 2^53"
    return ""
