"""Variables, as Compose's specification has them."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.ctl.compose.document import interpolation, yaml_parser
from edge.ctl.compose.document.nodes import YamlCursor
from edge.errors import ManifestError

VALUES = {"A": "a", "EMPTY": ""}


@pytest.mark.parametrize(
    ("text", "filled"),
    [
        ("$A-${A}", "a-a"),
        ("$$A", "$A"),
        ("${B:-b}${B-b}", "bb"),
        ("${EMPTY:-b}${EMPTY-b}", "b"),
        ("${B:-${C:-$A}}", "a"),
        ("${A:+there}${B+there}", "there"),
        ("${A:?not said}", "a"),
        ("${B:-a:b}", "a:b"),
    ],
)
def test_a_variable_is_filled_in(text, filled):
    """With its default, or instead of it."""
    assert interpolation.interpolate_text(text, VALUES, []) == filled


def test_what_has_no_value_is_remembered():
    """With what the file says about it, and not where a default is there."""
    lacks = []
    interpolation.interpolate_text("$B ${C:?set it} ${D:-d} ${EMPTY?no}", VALUES, lacks)
    assert [(lack.name, lack.problem) for lack in lacks] == [("B", ""), ("C", "set it")]


@pytest.mark.parametrize("text", ["a$", "${A", "${}", "${A/b/c}", "$(pwd)", "$1"])
def test_a_dollar_sign_of_its_own_is_refused_where_it_is_read(text):
    """With what to write instead."""
    root = interpolation.interpolate_tree(yaml_parser.parse_yaml(f"a: '{text}'", "f"), VALUES)
    with pytest.raises(ManifestError, match=r"write \$\$ for|write \}|write \"\$\{NAME"):
        YamlCursor(node=root).fields()["a"].text()


@given(st.text("${}:-?+Aa", max_size=30))
def test_any_mark_is_read_or_refused(text):
    """By `ValueError`, and by nothing else."""
    with suppress(ValueError):
        interpolation.interpolate_text(text, VALUES, [])


def test_deep_variables_are_refused():
    """Before they cost much."""
    with pytest.raises(ValueError, match="more than 20"):
        interpolation.interpolate_text("${B:-" * 1000 + "}" * 1000, {}, [])


def test_a_file_of_variables():
    """Comments, quotes, escapes, lines of several, and variables of before."""
    text = (
        '# one\n\nA=1 # said\nB=\'$A #\'\nC="$A\\n\\"x\\""\r\nexport D=d#d\n'
        'E="a\nb"\nF=\nG\nH = h\n'
    )
    assert interpolation.parse_env_file(text, ".env", {}) == {
        "A": "1",
        "B": "$A #",
        "C": '1\n"x"',
        "D": "d#d",
        "E": "a\nb",
        "F": "",
        "G": None,
        "H": "h",
    }


def test_a_raw_file_is_taken_as_it_stands():
    """Quotes and dollar signs included."""
    found = interpolation.parse_env_file("A='$x'\n", "f", {}, is_raw=True)
    assert found == {"A": "'$x'"}


def test_a_password_with_a_dollar_sign_is_not_cut():
    """Compose would make it shorter, and say so where nobody looks."""
    with pytest.raises(ManifestError, match=r"^\.env:2: cannot substitute word, .* '…'"):
        interpolation.parse_env_file("A=1\nP=pass$word\n", ".env", {})


def test_a_line_that_is_none_has_its_number():
    """As every fault of a file."""
    with pytest.raises(ManifestError, match=r"^\.env:2: "):
        interpolation.parse_env_file("A=1\nnot a variable\n", ".env", {})


@given(st.text("AB='\"\\$#\n ", max_size=40))
def test_any_file_is_read_or_refused(text):
    """By no other error than ours."""
    with suppress(ManifestError):
        interpolation.parse_env_file(text, "f", {})
