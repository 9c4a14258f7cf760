"""``WWW-Authenticate``, as registries write it."""

import pytest

from edge.registry import challenges

TOKEN = 'Bearer realm="https://auth.example/token",service="registry",scope="a:b:c,d"'
BASIC = 'Basic realm="Registry"'


def chosen(*headers, has_login=True):
    """The scheme that would be met, "" for none."""
    found = challenges.choose(challenges.parse(headers), has_login=has_login)
    return found.scheme if found else ""


def test_a_token_service_says_where_and_for_what():
    """A comma inside quotes ends nothing."""
    (found,) = challenges.parse([TOKEN])
    assert found.parameters == {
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
def test_several_challenges_are_all_seen(headers):
    """In one header or in several; a token is preferred."""
    assert chosen(*headers) == "bearer"


def test_a_password_is_given_only_by_who_has_one():
    """A stranger may still get a token."""
    assert chosen(BASIC) == "basic"
    assert chosen(BASIC, has_login=False) == ""
    assert chosen(TOKEN, has_login=False) == "bearer"


@pytest.mark.parametrize("header", ["", ",,", 'realm="x"', "Bearer", "Negotiate abc==", '"'])
def test_what_nobody_can_meet_is_no_challenge(header):
    """Neither a token without an address, nor noise."""
    assert chosen(header) == ""


def test_spelling_is_free():
    """Case, blanks, missing quotes and escapes (RFC 9110)."""
    (found,) = challenges.parse([r'BEARER Realm = "a\"b" , SERVICE=x'])
    assert (found.scheme, found.parameters) == ("bearer", {"realm": 'a"b', "service": "x"})
