"""What a person hears."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted


def test_all_that_is_wrong_is_told_at_once():
    """Whoever mends one thing after another gives up."""
    text = """
services:
  web: {image: "a.b/c:${TAG}", environment: {A: "${KEY:?see the manual}"}, ports: [80]}
  db: {image: a.b/c, labels: {a: "${NOT_NEEDED}"}, environment: {A: "$TAG"}}
"""
    with pytest.raises(ManifestError) as found:
        converted(text)
    lines = str(found.value).split("\n")
    assert len(lines) == 3
    assert "TAG is not set: add TAG=… to the .env file" in lines[0]
    assert "KEY is not set (see the manual)" in lines[1]
    assert "cannot publish port 80" in lines[2]


def test_many_errors_are_counted():
    """The first ten say enough."""
    names = ", ".join(f"s{n}: {{}}" for n in range(20))
    with pytest.raises(ManifestError, match="and 10 more"):
        converted(f"services: {{{names}}}")


def test_a_variable_is_told_once():
    """However often one text has it."""
    with pytest.raises(ManifestError) as found:
        converted("services: {web: {image: a.b/c, command: $A$A $A}}")
    assert "\n" not in str(found.value)
