"""Reads the body of an HTTP request, which has a Content-Length or is chunked (RFC 9112)."""

import re
from email.message import Message
from http import HTTPStatus
from io import BufferedIOBase

from edge.model import MESSAGE_MAX

MAX_CONTENT_LENGTH_DIGITS = 12
"""The longest Content-Length value that is parsed."""
MAX_LINE_BYTES = 1024
MAX_TRAILERS = 32
METHODS_WITHOUT_BODY = frozenset({"GET", "DELETE"})
CHUNK_SIZE_LINE = re.compile(rb"([0-9A-Fa-f]+)[ \t]*(;[^\r\n]*)?\r\n")
CRLF = b"\r\n"


def read_body(method: str, headers: Message, stream: BufferedIOBase) -> bytes | HTTPStatus:
    """Return the complete body, or the status with which to reject the request."""
    lengths = {each.strip() for each in headers.get_all("Content-Length", ())}
    encodings = [each.strip().lower() for each in headers.get_all("Transfer-Encoding", ())]
    if len(lengths) + bool(encodings) > 1:  # a proxy may have seen another end of the request
        return HTTPStatus.BAD_REQUEST
    if encodings:
        return _read_chunks(stream) if encodings == ["chunked"] else HTTPStatus.NOT_IMPLEMENTED
    if not lengths and method in METHODS_WITHOUT_BODY:
        return b""
    length = min(lengths, default="")
    if not (length.isascii() and length.isdecimal()):
        return HTTPStatus.LENGTH_REQUIRED
    if len(length) > MAX_CONTENT_LENGTH_DIGITS or int(length) > MESSAGE_MAX:
        return HTTPStatus.REQUEST_ENTITY_TOO_LARGE
    body = stream.read(int(length))
    return body if len(body) == int(length) else HTTPStatus.BAD_REQUEST


def _read_chunks(stream: BufferedIOBase) -> bytes | HTTPStatus:
    body = bytearray()
    while match := CHUNK_SIZE_LINE.fullmatch(stream.readline(MAX_LINE_BYTES)):
        size = int(match[1], 16)
        if size == 0:
            return bytes(body) if _skip_trailers(stream) else HTTPStatus.BAD_REQUEST
        if len(body) + size > MESSAGE_MAX:
            return HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        body += stream.read(size)
        if stream.read(len(CRLF)) != CRLF:
            break
    return HTTPStatus.BAD_REQUEST


def _skip_trailers(stream: BufferedIOBase) -> bool:
    """Read up to the empty line that ends a chunked body; return whether it came."""
    for _ in range(MAX_TRAILERS):
        line = stream.readline(MAX_LINE_BYTES)
        if line == CRLF or not line.endswith(CRLF):
            return line == CRLF
    return False
