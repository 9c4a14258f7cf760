"""What a refusal means for who asked."""

import pytest

from edge.errors import RequestError, TemporaryError
from edge.registry import error_responses
from edge.registry.error_responses import RegistryErrorResponse

NOW = 1_800_000_000.0
LIMIT = b'{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your limit."}]}'


def error(status, **more):
    """The error for an answer of Docker Hub."""
    given = {"registry": "docker.io", "path": "/v2/a/manifests/1", "status": status}
    return error_responses.to_exception(RegistryErrorResponse(**given, **more), NOW)


def test_too_many_questions_have_the_registrys_words_and_its_time():
    """Trying again at once makes it worse."""
    found = error(429, body=LIMIT, retry_after="21600")
    assert isinstance(found, TemporaryError)
    assert found.retry_after == 21600
    assert "You have reached your limit; try again in 6 h, or log in" in str(found)
    assert "`edgectl registry login docker.io`" in str(found)


def test_who_is_logged_in_is_not_told_to():
    """They wait."""
    assert "log in" not in str(error(429, has_login=True))


@pytest.mark.parametrize(
    ("said", "seconds"),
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
def test_a_pause_is_a_number_or_a_date(said, seconds):
    """RFC 9110 has both; Docker Hub names an instant as a number."""
    assert error_responses.parse_retry_after(said, NOW) == seconds


def test_a_login_is_missing_or_wrong():
    """Two things to do, with the command for each."""
    missing, wrong = error(401), error(403, has_login=True)
    assert isinstance(missing, RequestError)
    assert isinstance(wrong, RequestError)
    assert (missing.reason, wrong.reason) == ("login-needed", "login-refused")
    for each in (missing, wrong):
        assert "`edgectl registry login docker.io`" in str(each)


def test_what_is_not_there_is_named():
    """By what was asked for."""
    assert "a/manifests/1 at docker.io" in str(error(404))


def test_words_of_a_registry_do_nothing_to_a_terminal():
    """And nonsense is left out."""
    found = error(503, body=b'{"errors":[{"message":"a\\u001b[2Jb\\n\\nc"}]}')
    assert "503: a [2Jb c" in str(found)
    assert "503;" in str(error(503, body=b"<html>"))


def test_a_server_with_tls_says_so():
    """Ours was asked without, at this machine or because somebody said so."""
    found = error(400, body=b"Client sent an HTTP request to an HTTPS server.\n")
    assert isinstance(found, RequestError)
    assert found.reason == "wants-tls"
