"""The status that a function chooses for its HTTP response."""

import pytest

from node.functions.http_response import build_response


@pytest.mark.parametrize(
    ("written", "response"),
    [(b"", (200, b"body")), (b"401\n", (401, b"body")), (b"204", (204, b""))],
)
def test_function_chooses_the_status(written, response):
    assert build_response("web/web@m1", written, b"body") == response


@pytest.mark.parametrize("written", [b"\n", b"100", b"600", b"4010", b"401 No", b"\xff"])
def test_invalid_status_is_a_server_error_without_the_body(written):
    status, body = build_response("web/web@m1", written, b"private")
    assert status == 500
    assert b"private" not in body
