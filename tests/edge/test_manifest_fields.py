"""Manifest errors have a file, line and key path."""

import pytest

from edge.errors import ManifestError
from edge.manifest import fields, scalars
from edge.manifest.fields import Place, Source, TomlTable

TEXT = "name = 1\n[a]\nlist = [\n  1,\n  2,\n  1,\n]\nb = {\n  'x y' = 3,\n}\n"
CONTENT: dict[str, object] = {"name": 1, "a": {"list": [1, 2, 1], "b": {"x y": 3}}}
ROOT = TomlTable(content=CONTENT, place=Place(source=Source(text=TEXT, file="f.toml")))
KNOWN = {"name": "", "a": "", "old": "write new"}


def inner() -> TomlTable:
    """Return table ``a``."""
    return ROOT.subtable("a", {"list": "", "b": ""})


def test_invalid_value_error_has_its_position() -> None:
    with pytest.raises(ManifestError) as caught:
        ROOT.read("name", scalars.parse_text, "")
    assert str(caught.value) == "f.toml:1: name: cannot use 1: write text in quotes"


def test_missing_key_returns_the_default() -> None:
    assert ROOT.read("missing", scalars.parse_text, None) is None


def test_duplicate_error_points_at_the_second_item() -> None:
    with pytest.raises(ManifestError, match="1 twice") as caught:
        inner().read_list("list", scalars.int_parser(0, 9))
    assert (caught.value.path, caught.value.line) == ("a.list[2]", 6)


def test_key_with_a_space_is_quoted_in_the_path() -> None:
    (_, _, place) = next(inner().read_entries("b"))
    assert str(place.error("cannot")) == 'f.toml:9: a.b."x y": cannot'


def test_missing_key_has_the_line_of_its_table() -> None:
    assert inner().error("missing", "cannot").line == 2


def test_missing_top_level_key_has_no_line() -> None:
    assert ROOT.error("missing", "cannot").line == 0


def test_unknown_key_suggests_the_closest() -> None:
    table = TomlTable(content={"nmae": 1}, place=ROOT.place)
    with pytest.raises(ManifestError, match=r"did you mean name\?"):
        table.check_keys(KNOWN)


def test_unknown_key_without_a_match_lists_the_valid_keys() -> None:
    table = TomlTable(content={"zzz": 1}, place=ROOT.place)
    with pytest.raises(ManifestError, match=r"known here are name, a$"):
        table.check_keys(KNOWN)


def test_key_from_another_tool_gets_its_hint() -> None:
    table = TomlTable(content={"old": 1}, place=ROOT.place)
    with pytest.raises(ManifestError, match="write new"):
        table.check_keys(KNOWN)


@pytest.mark.parametrize("value", [1, "x", [1], True])
def test_rejects_a_non_table(value: object) -> None:
    table = TomlTable(content={"a": value}, place=ROOT.place)
    with pytest.raises(ManifestError, match="write a table"):
        table.subtable("a", {})


def test_rejects_a_non_list() -> None:
    with pytest.raises(ManifestError, match="write a list"):
        ROOT.read_list("name", scalars.parse_text)


def test_rejects_a_long_list() -> None:
    """The check for duplicates is quadratic."""
    table = TomlTable(content={"a": list(range(257))}, place=ROOT.place)
    with pytest.raises(ManifestError, match="257 entries here: at most 256"):
        table.read_list("a", scalars.int_parser(0, 999))


def test_formats_a_key_path() -> None:
    assert fields.format_path(("workload", "web", "ports", 1)) == "workload.web.ports[1]"
