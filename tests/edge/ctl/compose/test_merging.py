"""Compose's ``extends``, ``include`` and merge rules."""

import pytest

from edge.errors import ManifestError
from tests.support.compose_files import converted

BASE = """
services:
  base:
    image: a.b/base
    environment: [A=1, B=1]
    command: [one]
    volumes: ["x:/x", "y:/y"]
    ports: ["80:80"]
"""


def workload(text, files=(), name="web"):
    """The table of one workload."""
    return converted(text, files).content["workload"][name]


def test_extends_merges_tables_and_lists_but_replaces_the_command():
    text = f"""{BASE}
  web:
    extends: base
    image: a.b/web
    environment: {{B: 2}}
    command: [two]
    volumes: ["z:/x"]
    ports: ["81:81"]
"""
    result = workload(text)
    assert (result["image"], result["command"]) == ("a.b/web", ["two"])
    assert result["env"] == {"A": "1", "B": "2"}
    assert result["volumes"] == ["y:/y", "z:/x"]
    assert result["ports"] == ["80:80", "81:81"]


def test_extends_a_service_from_another_file():
    files = {
        "more/base.yaml": "services: {base: {image: a.b/c, env_file: a.env}}",
        "more/a.env": "A=1",
    }
    text = "services: {web: {extends: {file: more/base.yaml, service: base}}}"
    assert workload(text, files)["env"] == {"A": "1"}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("services: {a: {extends: b}, b: {extends: a}}", "extend each other"),
        ("services: {a: {extends: x}}", "cannot find service 'x'; known: a"),
        ("services: {a: {extends: {file: x.yaml, service: x}}}", "cannot read x.yaml"),
        ("include: [compose.yaml]\nservices: {}", "cannot read compose.yaml"),
    ],
)
def test_rejects_missing_and_circular_references(text, problem):
    with pytest.raises(ManifestError, match=problem):
        converted(text)


def test_include_adds_services_and_rejects_duplicates():
    files = {"db/compose.yaml": "services: {db: {image: a.b/db, volumes: ['./d:/d']}}"}
    text = "include: [db/compose.yaml]\nservices: {web: {image: a.b/c}}"
    assert workload(text, files, "db")["volumes"] == ["db-d:/d"]
    with pytest.raises(ManifestError, match="cannot include a second service 'db'"):
        converted(text.replace("web:", "db:"), files)


def test_rejects_circular_includes():
    files = {"b.yaml": "include: [c.yaml]", "c.yaml": "include: [b.yaml]"}
    with pytest.raises(ManifestError, match=r"cannot include b\.yaml twice"):
        converted("include: [b.yaml]\nservices: {web: {image: a.b/c}}", files)


def test_reset_and_override_tags_replace_values():
    text = f"""{BASE}
  web:
    extends: base
    ports: !reset []
    environment: !override {{C: 3}}
"""
    result = workload(text)
    assert "ports" not in result
    assert result["env"] == {"C": "3"}
