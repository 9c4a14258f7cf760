"""Rendering, parsing and validation of the join file."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, joinfile
from edge.errors import ConfigError
from tests.support.join_files import OPERATOR, a_join


def test_a_join_file_round_trips():
    assert joinfile.parse(joinfile.render(a_join())) == a_join()


def test_round_trips_without_hubs_and_floors():
    join = a_join(hubs=(), floors={})
    assert joinfile.parse(joinfile.render(join)) == join


def test_the_header_comment_shows_site_uses_and_expiry():
    text = joinfile.render(a_join())
    assert "# Site store-7, 20 devices, until 2001-09-09 01:46 UTC." in text


def test_repr_hides_the_seed():
    assert "jjjj" not in repr(a_join())


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ('fleet = "shop"', "", "fleet"),
        ('fleet = "shop"', 'fleet = "shop"\nextra = 1', "extra"),
        ('fleet = "shop"', 'fleet = "other"', "of fleet 'shop', not 'other'"),
        ('fleet = "shop"', 'fleet = "Shop"', "no name"),
        ('fleet = "shop"', "fleet = 7", "no text"),
        ('root = "sha256:aa', 'root = "md5:aa', "no fingerprint"),
        ("https://hub:8443", "http://hub:8443", "no https:// address"),
        ("https://hub:8443", "https://hub:99999999", "no https:// address"),
        ("https://hub:8443", "https://hub x", "no https:// address"),
        ('["https://hub:8443"]', '"https://hub"', "no list"),
        ('seed = "', 'seed = "!', "seed is damaged"),
        ('seed = "ampqampq', 'seed = "', "seed has 26 bytes"),
        ('seed = "ampq', 'seed = "aaaa', "another seed"),
        ("vnd.tutti.voucher", "vnd.tutti.member", "voucher is damaged"),
        ('{"payloadType"', '{"payload', "voucher is damaged"),
        ('"trust" = 3', '"trust" = -3', "no counter"),
        ('"trust" = 3', '"trust" = true', "no counter"),
        ('"trust" = 3', '"tr ust" = 3', "no stream"),
        ('{ "trust" = 3 }', "[]", "no table"),
        ("# Whoever", "x" * joinfile.JOIN_MAX, "larger than"),
        ("# Whoever", "Whoever", "it is damaged"),
    ],
)
def test_rejects_an_invalid_file_and_names_the_field(old, new, problem):
    text = joinfile.render(a_join())
    assert old in text
    with pytest.raises(ConfigError, match="cannot use the join file") as caught:
        joinfile.parse(text.replace(old, new))
    assert problem in str(caught.value)


def test_render_rejects_what_parse_would_reject():
    with pytest.raises(ConfigError, match="no https"):
        joinfile.render(a_join(hubs=("http://hub",)))


def test_rejects_a_document_that_is_not_a_voucher():
    other = documents.Beacon(fleet="shop", generation=1, term=1, seq=1, at=0.0)
    with pytest.raises(ConfigError, match="carries no voucher"):
        joinfile.render(a_join(voucher=documents.sign(other, OPERATOR)))


@given(st.text(max_size=300))
def test_random_text_raises_only_config_errors(text):
    with pytest.raises(ConfigError):
        joinfile.parse(text)
