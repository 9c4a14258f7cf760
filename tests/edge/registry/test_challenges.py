"""Parsing and choice of ``WWW-Authenticate`` challenges."""

import pytest

from edge.registry import challenges

TOKEN = 'Bearer realm="https://auth.example/token",service="registry",scope="a:b:c,d"'
BASIC = 'Basic realm="Registry"'


def chosen(*headers, has_login=True):
    """Return the chosen scheme, "" for none."""
    challenge = challenges.choose_challenge(
        challenges.parse_auth_challenges(headers), has_login=has_login
    )
    return challenge.scheme if challenge else ""


def test_parses_bearer_parameters_with_quoted_commas():
    (challenge,) = challenges.parse_auth_challenges([TOKEN])
    assert challenge.parameters == {
        "realm": "https://auth.example/token",
        "service": "registry",
        "scope": "a:b:c,d",
    }


@pytest.mark.parametrize(
    "headers",
    [
        (BASIC, TOKEN),
        (TOKEN, BASIC),
        (f"{BASIC}, {TOKEN}",),
        (f"{TOKEN}, {BASIC}",),
        (f"Negotiate, {BASIC}", f"NTLM,{TOKEN}"),
    ],
)
def test_prefers_bearer_among_several_challenges(headers):
    assert chosen(*headers) == "bearer"


def test_basic_needs_a_login_but_bearer_does_not():
    assert chosen(BASIC) == "basic"
    assert chosen(BASIC, has_login=False) == ""
    assert chosen(TOKEN, has_login=False) == "bearer"


@pytest.mark.parametrize("header", ["", ",,", 'realm="x"', "Bearer", "Negotiate abc==", '"'])
def test_ignores_unusable_challenges(header):
    assert chosen(header) == ""


def test_tolerates_case_spaces_and_escapes():
    (challenge,) = challenges.parse_auth_challenges([r'BEARER Realm = "a\"b" , SERVICE=x'])
    assert (challenge.scheme, challenge.parameters) == ("bearer", {"realm": 'a"b', "service": "x"})
