"""Variable interpolation and ``.env`` files, by the Compose specification."""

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
def test_substitutes_variables_and_defaults(text, filled):
    assert interpolation.interpolate_text(text, VALUES, []) == filled


def test_records_unset_variables_with_their_message():
    lacks = []
    interpolation.interpolate_text("$B ${C:?set it} ${D:-d} ${EMPTY?no}", VALUES, lacks)
    assert [(lack.name, lack.problem) for lack in lacks] == [("B", ""), ("C", "set it")]


@pytest.mark.parametrize("text", ["a$", "${A", "${}", "${A/b/c}", "$(pwd)", "$1"])
def test_rejects_a_stray_dollar_sign_when_the_value_is_read(text):
    root = interpolation.interpolate_tree(yaml_parser.parse_yaml(f"a: '{text}'", "f"), VALUES)
    with pytest.raises(ManifestError, match=r"write \$\$ for|write \}|write \"\$\{NAME"):
        YamlCursor(node=root).mapping_entries()["a"].text()


@given(st.text("${}:-?+Aa", max_size=30))
def test_arbitrary_text_raises_only_value_error(text):
    with suppress(ValueError):
        interpolation.interpolate_text(text, VALUES, [])


def test_rejects_deeply_nested_variables():
    with pytest.raises(ValueError, match="more than 20"):
        interpolation.interpolate_text("${B:-" * 1000 + "}" * 1000, {}, [])


def test_parses_an_env_file():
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


def test_raw_env_file_keeps_quotes_and_dollar_signs():
    result = interpolation.parse_env_file("A='$x'\n", "f", {}, is_raw=True)
    assert result == {"A": "'$x'"}


def test_rejects_an_unquoted_dollar_sign_in_a_password():
    """Compose would truncate the password, with an easily missed warning."""
    with pytest.raises(ManifestError, match=r"^\.env:2: cannot substitute word, .* single quotes"):
        interpolation.parse_env_file("A=1\nP=pass$word\n", ".env", {})


def test_invalid_env_line_has_its_line_number():
    with pytest.raises(ManifestError, match=r"^\.env:2: "):
        interpolation.parse_env_file("A=1\nnot a variable\n", ".env", {})


@given(st.text("AB='\"\\$#\n ", max_size=40))
def test_arbitrary_env_file_raises_only_manifest_error(text):
    with suppress(ManifestError):
        interpolation.parse_env_file(text, "f", {})
