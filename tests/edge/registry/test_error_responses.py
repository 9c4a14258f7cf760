"""Conversion of a registry's error responses into exceptions."""

import pytest

from edge.errors import RequestError, TemporaryError
from edge.registry import error_responses
from edge.registry.error_responses import RegistryErrorResponse

NOW = 1_800_000_000.0
LIMIT = b'{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your limit."}]}'


def error(status, **more):
    """Return the exception for a response from Docker Hub."""
    given = {"registry": "docker.io", "path": "/v2/a/manifests/1", "status": status}
    return error_responses.to_exception(RegistryErrorResponse(**given, **more), NOW)


def test_a_rate_limit_has_the_registrys_message_and_delay():
    exception = error(429, body=LIMIT, retry_after="21600")
    assert isinstance(exception, TemporaryError)
    assert exception.retry_after == 21600
    assert "You have reached your limit; try again in 6 h, or log in" in str(exception)
    assert "`edgectl registry login docker.io`" in str(exception)


def test_a_rate_limit_suggests_no_login_if_logged_in():
    assert "log in" not in str(error(429, has_login=True))


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("120", 120),
        (str(int(NOW) + 90), 90),
        ("Fri, 15 Jan 2027 08:05:00 GMT", 300),
        ("Fri, 15 Jan 2021 08:05:00 GMT", 0),
        ("", error_responses.DEFAULT_RETRY_AFTER),
        ("soon", error_responses.DEFAULT_RETRY_AFTER),
        ("-5", error_responses.DEFAULT_RETRY_AFTER),
    ],
)
def test_retry_after_may_be_seconds_a_timestamp_or_a_date(header, seconds):
    """RFC 9110 allows seconds and dates; Docker Hub sends a timestamp."""
    assert error_responses.parse_retry_after(header, NOW) == seconds


def test_distinguishes_missing_from_rejected_credentials():
    missing, wrong = error(401), error(403, has_login=True)
    assert isinstance(missing, RequestError)
    assert isinstance(wrong, RequestError)
    assert (missing.reason, wrong.reason) == ("login-needed", "login-refused")
    for each in (missing, wrong):
        assert "`edgectl registry login docker.io`" in str(each)


def test_not_found_names_the_resource():
    assert "a/manifests/1 at docker.io" in str(error(404))


def test_sanitises_the_registrys_message():
    exception = error(503, body=b'{"errors":[{"message":"a\\u001b[2Jb\\n\\nc"}]}')
    assert "503: a [2Jb c" in str(exception)
    assert "503;" in str(error(503, body=b"<html>"))


def test_detects_a_server_that_requires_tls():
    exception = error(400, body=b"Client sent an HTTP request to an HTTPS server.\n")
    assert isinstance(exception, RequestError)
    assert exception.reason == "wants-tls"
