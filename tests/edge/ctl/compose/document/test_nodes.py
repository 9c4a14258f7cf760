"""What a value is, asked when it is wanted."""

import pytest

from edge.ctl.compose.document import yaml_parser
from edge.ctl.compose.document.nodes import YamlCursor
from edge.errors import ManifestError


def spot(text):
    """The value of `a` in a document."""
    return YamlCursor(node=yaml_parser.parse_yaml(f"a: {text}", "f")).fields()["a"]


def test_a_switch_may_be_said_in_many_ways():
    """As older files do; a number is none."""
    words = ("true", '"true"', "yes", "on", "False", "no")
    assert [spot(word).as_bool() for word in words] == [True] * 4 + [False] * 2
    with pytest.raises(ManifestError, match="write true or false"):
        spot("1").as_bool()


def test_numbers_may_stand_in_quotes():
    """`cpus: "0.5"` is how the documentation has it."""
    assert (spot('"0.5"').as_float(), spot(".5").as_float(), spot("-1").as_int()) == (0.5, 0.5, -1)


@pytest.mark.parametrize("text", ["nan", "1e999", "x", "[1]", "9" * 400, "", "\u0661"])
def test_what_is_no_number_is_refused(text):
    """Also what Python would take."""
    with pytest.raises(ManifestError):
        spot(f"{text}").as_float()


def test_nothing_is_no_list_and_no_table():
    """A key without a value says nothing."""
    assert spot("").items() == () == spot("~").as_list()
    assert spot("null").fields() == {}
    assert [each.text() for each in spot("one").as_list()] == ["one"]


def test_a_list_is_not_walked_beyond_what_is_wanted():
    """So what repeats itself costs no more than that."""
    assert sum(1 for _ in spot("[1, 2, 3]").walk(2)) == 2


def test_long_lists_are_refused():
    """A manifest takes no longer ones."""
    with pytest.raises(ManifestError, match="cannot have 300 entries here: at most 256"):
        spot(f"[{'1, ' * 300}]").items()
