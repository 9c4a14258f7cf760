"""YAML as people write it, and where each part of it stood."""

import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.ctl.compose.document import yaml_parser
from edge.ctl.compose.document.nodes import YamlCursor
from edge.errors import ManifestError

JSON = st.recursive(
    st.text(st.characters(min_codepoint=32, max_codepoint=126), max_size=8),
    lambda inside: st.lists(inside) | st.dictionaries(st.text("abc", min_size=1), inside),
    max_leaves=12,
)


def plain(text):
    """All of a document as values of Python."""
    return YamlCursor(node=yaml_parser.parse_yaml(text, "a.yaml")).to_python()


@given(JSON)
def test_json_is_yaml(value):
    """A list, a table and a text in quotes mean what they say."""
    assert plain(json.dumps(value)) == value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("a: 53:53", "53:53"),
        ("a: 0755", 755),
        ("a: on", "on"),
        ("a: no", "no"),
        ("a: True", True),
        ('a: "1"', "1"),
        ("a: 1.5", 1.5),
        ("a: 2024-01-02", "2024-01-02"),
        ("\ufeffa: b\r\n", "b"),
        ("a:\tb\t# said by a tab\n\t\n", "b"),
        ("a: |\n  one\n  two\n", "one\ntwo\n"),
    ],
)
def test_values_are_those_of_yaml_1_2(text, value):
    """PyYAML alone reads a port as minutes, and a file mode in eights."""
    assert plain(text) == {"a": value}


def test_keys_are_merged_behind_a_map_s_own():
    """By `<<`, from one or several."""
    text = "x: &x {a: 1, b: 1}\ny: &y {b: 2, c: 2}\nz: {<<: [*x, *y], a: 3}"
    assert plain(text)["z"] == {"a": 3, "b": 1, "c": 2}


def test_each_part_knows_its_line():
    """Also where it is repeated."""
    root = YamlCursor(node=yaml_parser.parse_yaml("a: &a\n  - b\nc: *a\n", "a.yaml"))
    with pytest.raises(ManifestError, match=r"^a\.yaml:2: c\[0\]: cannot use \"b\": no"):
        raise root.fields()["c"].items()[0].invalid("no")


@pytest.mark.parametrize(
    ("text", "line", "problem"),
    [
        ("a: 1\nb: 2\na: 3", 3, '"a" twice, it is in line 1 already'),
        ("a:\n\tb: 1", 2, "the line is indented with a tab"),
        ("a: @b", 1, 'quote a value that begins with "@"'),
        ("```yaml\na: b\n```", 1, "remove the backticks of the code block"),
        ("a:\n  b:\xa02\n  c: 3", 3, "(U+00A0) is a lookalike character"),
        ("a: *b", 1, "cannot find anchor &b"),
        ("a: &a [*a]", 1, "inside its own anchor"),
        ("a: 1\n---\nb: 2", 2, "a second document"),
        ("", 0, "an empty file"),
        ("a: b: c", 1, "cannot read this as YAML"),
        ("a: 'b", 1, "cannot read this as YAML"),
        ("a: {<<: b}", 1, "cannot merge"),
        ("[a]: b", 1, "as a key"),
        ("\0", 0, "cannot read this as YAML"),
        ("[" * 60 + "]" * 60, 1, "more than 50 levels"),
    ],
)
def test_what_is_wrong_has_its_line(text, line, problem):
    """And a sentence that says what to do."""
    with pytest.raises(ManifestError) as found:
        yaml_parser.parse_yaml(text, "a.yaml")
    assert problem in found.value.problem
    assert found.value.line == line


def test_what_grows_without_end_is_refused():
    """By repeating a list of lists, by nesting what repeats, and by `<<`."""
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 9)}]" for n in range(1, 40)]
    root = yaml_parser.parse_yaml("\n".join(lines), "a.yaml")
    with pytest.raises(ManifestError, match="more than 10000 values"):
        YamlCursor(node=root).fields()["a39"].to_python()
    lines += [f"a{n}: &a{n} [*a{n - 1}]" for n in range(40, 80)]
    with pytest.raises(ManifestError, match="levels"):
        yaml_parser.parse_yaml("\n".join(lines), "a.yaml")
    keys = ", ".join(f"k{n}: 1" for n in range(1000))
    merges = "\n".join(f"b{n}: {{<<: *a}}" for n in range(200))
    with pytest.raises(ManifestError, match="more than 100000 entries"):
        yaml_parser.parse_yaml(f"a: &a {{{keys}}}\n{merges}", "a.yaml")


def test_a_large_file_is_refused_at_once():
    """Before any of it is parsed."""
    with pytest.raises(ManifestError, match="is 262144"):
        yaml_parser.parse_yaml("{" * 2_000_000, "a.yaml")


@given(st.text(st.characters(codec="utf-8"), max_size=40))
def test_any_text_is_read_or_refused(text):
    """By no other error than ours."""
    with suppress(ManifestError):
        yaml_parser.parse_yaml(text, "a.yaml")


def test_a_blank_of_a_web_page_is_named_across_empty_lines():
    """YAML stumbles only at the next key."""
    with pytest.raises(ManifestError, match=r"\\xa0"):
        yaml_parser.parse_yaml("name:\xa0shop\n\nservices:\n  a: b\n", "f")
