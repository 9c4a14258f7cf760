"""Builds the HTTP response from the files that a function's successful run wrote."""

import re

STATUS_PATTERN = re.compile(rb"[2-5][0-9][0-9]")
"""A final status. A client would keep waiting after a 1xx status."""
OK = 200
INTERNAL_SERVER_ERROR = 500
STATUSES_WITHOUT_BODY = frozenset({204, 205, 304})


def build_response(run: str, status_file: bytes, body: bytes) -> tuple[int, bytes]:
    """Return the status and body; a missing or empty status file means 200."""
    if not status_file:
        return OK, body
    if not STATUS_PATTERN.fullmatch(status_file.strip()):
        problem = f"{run} wrote an invalid status to /run/edge/out/http-status"
        return INTERNAL_SERVER_ERROR, f"{problem}; write 200 to 599\n".encode()
    status = int(status_file)
    return status, b"" if status in STATUSES_WITHOUT_BODY else body
