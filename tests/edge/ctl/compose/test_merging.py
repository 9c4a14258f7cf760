"""Services that build on others, and files that bring others along."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted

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


def test_a_service_builds_on_another():
    """Tables and lists are continued, a command is replaced."""
    text = f"""{BASE}
  web:
    extends: base
    image: a.b/web
    environment: {{B: 2}}
    command: [two]
    volumes: ["z:/x"]
    ports: ["81:81"]
"""
    found = workload(text)
    assert (found["image"], found["command"]) == ("a.b/web", ["two"])
    assert found["env"] == {"A": "1", "B": "2"}
    assert found["volumes"] == ["y:/y", "z:/x"]
    assert found["ports"] == ["80:80", "81:81"]


def test_a_service_builds_on_one_of_another_file():
    """Whose own files are beside that one."""
    files = {
        "more/base.yaml": "services: {base: {image: a.b/c, env_file: a.env}}",
        "more/a.env": "A=1",
    }
    text = "services: {web: {extends: {file: more/base.yaml, service: base}}}"
    assert workload(text, files)["env"] == {"A": "1"}


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("services: {a: {extends: b}, b: {extends: a}}", "it extends this one"),
        ("services: {a: {extends: x}}", "cannot find service 'x'; known: a"),
        ("services: {a: {extends: {file: x.yaml, service: x}}}", "cannot read x.yaml"),
        ("include: [compose.yaml]\nservices: {}", "cannot read compose.yaml"),
    ],
)
def test_what_leads_nowhere_is_refused(text, problem):
    """Circles as well."""
    with pytest.raises(ManifestError, match=problem):
        converted(text)


def test_a_file_includes_others():
    """With their volumes; a second service of one name is refused."""
    files = {"db/compose.yaml": "services: {db: {image: a.b/db, volumes: ['./d:/d']}}"}
    text = "include: [db/compose.yaml]\nservices: {web: {image: a.b/c}}"
    assert workload(text, files, "db")["volumes"] == ["db-d:/d"]
    with pytest.raises(ManifestError, match="cannot include a second service 'db'"):
        converted(text.replace("web:", "db:"), files)


def test_files_that_include_each_other_end():
    """As a circle that is named."""
    files = {"b.yaml": "include: [c.yaml]", "c.yaml": "include: [b.yaml]"}
    with pytest.raises(ManifestError, match=r"cannot include b\.yaml twice"):
        converted("include: [b.yaml]\nservices: {web: {image: a.b/c}}", files)


def test_a_value_can_be_taken_back():
    """By Compose's own marks."""
    text = f"""{BASE}
  web:
    extends: base
    ports: !reset []
    environment: !override {{C: 3}}
"""
    found = workload(text)
    assert "ports" not in found
    assert found["env"] == {"C": "3"}
