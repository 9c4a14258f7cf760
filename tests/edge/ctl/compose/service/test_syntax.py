"""Compose's way to write things, in a manifest's."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.ctl.compose.document.nodes import ScalarNode, YamlCursor
from edge.ctl.compose.service import syntax
from edge.errors import ManifestError
from edge.manifest import scalars
from edge.names import is_name


def spot(text):
    """A value as somebody wrote it."""
    return YamlCursor(node=ScalarNode(text=text))


@given(st.integers(0, 2**50), st.sampled_from(["", "b", "k", "kb", "M", "mb", "g", "gib"]))
def test_a_size_is_the_same_size(count, unit):
    """To the last byte; Compose's units are those of 1024."""
    bytes_of = {"": 1, "b": 1, "k": 2**10, "m": 2**20, "g": 2**30}[unit[:1].lower()]
    if count * bytes_of < 2**53:
        written = syntax.to_size(spot(f"{count}{unit}"))
        assert scalars.size_parser(0)(written) == count * bytes_of


@given(st.integers(0, 10), st.integers(0, 90), st.integers(0, 90), st.integers(0, 999))
def test_a_duration_is_the_same_time(hours, minutes, seconds, milliseconds):
    """However it is put together."""
    written = syntax.to_duration(spot(f"{hours}h{minutes}m{seconds}s{milliseconds}ms"))
    said = hours * 3600 + minutes * 60 + seconds + milliseconds / 1000
    assert scalars.duration_parser(0, 1e9)(written) == pytest.approx(said)


@pytest.mark.parametrize("text", ["", "5", "x", "1 m", "s", "-1s"])
def test_what_is_no_duration_is_refused(text):
    """A bare number is none in Compose."""
    with pytest.raises(ManifestError, match='write a duration such as "30s"'):
        syntax.to_duration(spot(text))


@given(st.text())
def test_a_name_is_one_or_nothing(text):
    """Whatever somebody called a service."""
    assert syntax.to_name(text) == "" or is_name(syntax.to_name(text))


def test_a_command_line_is_split_as_by_a_shell():
    """Quotes hold words together."""
    assert syntax.to_arguments(spot("sh -c 'a b' \"c d\"")) == ["sh", "-c", "a b", "c d"]
    with pytest.raises(ManifestError, match="quotation mark"):
        syntax.to_arguments(spot("sh -c 'a"))
