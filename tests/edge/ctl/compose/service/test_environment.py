"""Variables, and the files they come from."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted, remarks, service


def test_values_are_text_as_written():
    """A version is no number, and a time no date."""
    found = service("environment:\n  A: 1.10\n  B: 0755\n  C: True\n  D: 'True'")
    assert found["env"] == {"A": "1.10", "B": "0755", "C": "true", "D": "True"}


def test_a_list_says_the_same():
    """With everything behind the first equals sign."""
    found = service("environment: [A=1, B=a=b, C=]")
    assert found["env"] == {"A": "1", "B": "a=b", "C": ""}


def test_a_name_alone_has_the_value_of_the_shell():
    """Or of the file beside it; without one it is not set."""
    lines = "environment: [A, B=1]"
    assert service(lines)["env"] == {"B": "1"}
    assert "A has no value and is not set" in remarks(lines)
    assert service(lines, {".env": "A=2"})["env"] == {"A": "2", "B": "1"}


def test_files_come_before_the_table():
    """The last word counts."""
    files = {"a.env": "A=1\nB=1\nC=1\n", "b.env": "B=2\nC=2\n"}
    found = service("env_file: [a.env, b.env]\nenvironment: {C: 3}", files)
    assert found["env"] == {"A": "1", "B": "2", "C": "3"}


def test_a_missing_file_is_refused_unless_it_may_be():
    """At its line."""
    with pytest.raises(ManifestError, match=r"compose.yaml:4: .* a\.env: No such file"):
        service("env_file: a.env")
    assert "env" not in service("env_file: [{path: a.env, required: false}]")


def test_a_mark_of_ours_stays_what_it_was():
    """`@{` is a label in a manifest, and nothing in Compose."""
    assert service("environment: {A: '@{x}'}")["env"] == {"A": "@@{x}"}


def test_many_names_without_a_value_are_one_line():
    """What else is said of the file has to be seen."""
    told = remarks(f"environment: {[f'V{number}' for number in range(100)]}")
    assert told.endswith("web: V0, V1, V2 and 97 more have no value and are not set")


@pytest.mark.parametrize("value", ["", "null", "~", "True", "FALSE"])
@pytest.mark.parametrize("shell", [{}, {"EDITOR": "the operator's"}])
def test_an_interpolated_value_is_text(value, shell):
    """Read as YAML, an empty one would take the value from the operator's shell."""
    default = f"environment:\n  EDITOR: ${{NOT_SET:-{value}}}"
    assert service(default, environment=shell)["env"] == {"EDITOR": value}
    direct = service("environment:\n  EDITOR: $V", environment={**shell, "V": value})
    assert direct["env"] == {"EDITOR": value}


def test_a_reset_variable_is_not_taken_from_the_shell():
    """`!reset null` removes the variable; it is not a name without a value."""
    text = """
services:
  base: {image: a.b/c, environment: {HOME: /base, A: b}}
  web: {extends: base, environment: {HOME: !reset null}}
"""
    found = converted(text, environment={"HOME": "/home/operator"})
    assert found.content["workload"]["web"]["env"] == {"A": "b"}
