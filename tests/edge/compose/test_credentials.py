"""The heuristics that recognise credentials."""

import pytest

from edge.compose import credentials


@pytest.mark.parametrize(
    ("text", "value", "expected"),
    [
        ("user:example@host", "example", True),
        ("see examples", "example", False),
        ("x7", "x7", True),
        ("model x7", "x7", False),
        ("Bearer0123456789abcdef", "0123456789abcdef", True),
    ],
)
def test_a_short_secret_is_not_found_by_chance(text, value, expected):
    """The longer a value is, the less its surroundings matter."""
    assert credentials.contains_value(text, [value]) is expected


def test_a_key_that_begins_with_a_slash_is_not_taken_for_a_path():
    """One in 64 base64 values does."""
    assert credentials.is_credential("MASTERKEY", "/k3Jd9sLq0/Zx81mPw")
    assert not credentials.is_credential("MASTERKEY", "/keys/master.pem")
