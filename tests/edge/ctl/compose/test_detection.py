"""Compose files among other YAML."""

import pytest

from edge.ctl.compose import detection


@pytest.mark.parametrize(
    "text",
    [
        "include: [sub/a.yaml]",
        '"services": {w: {image: a}}',
        '{"services": {"w": {"image": "a"}}}',
        " services:\n   w: {image: a}",
        "servces: {w: {image: a}}",
        "services:\n\tw:",
        "name: shop",
        "---\n# later\n",
        "",
    ],
)
def test_a_compose_file_is_one_however_it_is_written_or_damaged(text):
    """Else its deployment would count as gone."""
    assert detection.is_compose(text, "shop.yaml")


@pytest.mark.parametrize(
    "text",
    [
        "- hosts: all",
        "service: {pipelines: {logs: {}}}",
        "steps: {test: {image: a}}",
        "kind: A\n---\nkind: B",
    ],
)
def test_other_yaml_is_none_unless_it_is_called_so(text):
    """Playbooks, settings and pipelines lie in the same folder."""
    assert not detection.is_compose(text, "site.yaml")
    assert detection.is_compose(text, "compose.yaml")


def test_what_a_file_includes_is_known_in_each_form():
    """By the names that they have beside it."""
    text = "include: [./a.yaml, {path: b.yaml}, {path: [c/d.yaml]}]"
    assert detection.included_files(text, "f") == ({"a.yaml", "b.yaml", "c/d.yaml"}, False)
    assert detection.included_files("services: {}", "f") == (set(), True)
