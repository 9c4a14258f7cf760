"""Parsing and validation of custom metrics requests."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.telemetry import custom_metrics
from node.telemetry.custom_metrics import ErrorResponse

CURL = (
    b"POST / HTTP/1.1\r\nHost: tutti\r\nUser-Agent: curl/7.88.1\r\nAccept: */*\r\n"
    b"Content-Length: 17\r\nContent-Type: application/x-www-form-urlencoded\r\n\r\n"
)


def test_parses_a_curl_request_once_it_is_complete():
    whole = CURL + b'{"water_c": 21.5}'
    assert custom_metrics.parse_body(whole) == b'{"water_c": 21.5}'
    assert all(custom_metrics.parse_body(whole[:end]) is None for end in range(len(whole)))


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "405"),
        (b"\r\n\r\n", "405"),
        (b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", "411"),
        (b"POST / HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n", "413"),
        (b"x" * 9000, "413"),
    ],
)
def test_rejects_invalid_requests_with_an_http_status(request_, status):
    refused = custom_metrics.parse_body(request_)
    assert refused.to_http_bytes.startswith(f"HTTP/1.1 {status} ".encode())


def test_custom_metric_names_get_a_prefix():
    """They can then never collide with a built-in metric."""
    assert custom_metrics.parse_metrics(b'{"cpu_percent": 1}') == {"app_cpu_percent": 1.0}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (b"21.5", "object of numbers"),
        (b'{"a": "x"}', "object of numbers"),
        (b'{"a": NaN}', "object of numbers"),
        (b'{"a": {"b": 1}}', "object of numbers"),
        (b"[" * 5000, "object of numbers"),
        (b'{"a": 1e300}', "larger than 2^53"),
        (b'{"Temp C": 1}', "begin with a letter"),
        (b'{"<script>": 1}', "begin with a letter"),
        (b'{"\\u001b[31m": 1}', r"'\x1b[31m'"),
        (b'{"queue_max": 1}', "are reserved"),
        (str({f"a{n}": 1 for n in range(33)}).replace("'", '"').encode(), "too many"),
    ],
)
def test_explains_invalid_metrics(text, problem):
    refused = custom_metrics.parse_metrics(text)
    assert isinstance(refused, ErrorResponse)
    assert problem in refused.problem


@given(st.binary(max_size=300))
def test_arbitrary_bytes_never_raise(data):
    custom_metrics.parse_body(data)
    custom_metrics.parse_metrics(data)
