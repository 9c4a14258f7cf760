"""Configs and secrets."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted, parse

TEXT = """
services:
  web:
    image: a.b/c
    configs: [one.conf, {source: one.conf, target: /etc/x/two.conf}]
    secrets: [db_password, {source: token, target: /run/tokens/t}]
configs: {one.conf: {file: ./one.conf}}
secrets:
  db_password: {file: ./secret.txt}
  token: {environment: TOKEN}
"""


def test_configs_are_files_and_secrets_are_sealed():
    """Each where Compose puts it."""
    found = converted(TEXT, environment={"TOKEN": "t"})
    parse(found)
    table = found.content["workload"]["web"]
    assert table["files"] == {"/one.conf": "one.conf", "/etc/x/two.conf": "one.conf"}
    assert table["secrets"] == {"db-password": "/run/secrets/db_password", "token": "/run/tokens/t"}
    assert [(e.name, e.file, e.text) for e in found.secrets] == [
        ("db-password", "secret.txt", ""),
        ("token", "", "t"),
    ]


def test_what_is_attached_has_to_be_somewhere():
    """A name without a source is a typing error."""
    with pytest.raises(ManifestError, match="'a' at the top level"):
        converted("services: {web: {image: a.b/c, secrets: [a]}}")
    with pytest.raises(ManifestError, match="cannot read TOKEN"):
        converted(TEXT)


def test_a_secret_of_elsewhere_has_to_be_set():
    """With the command for it."""
    text = """
services: {web: {image: a.b/c, secrets: [a]}}
secrets: {a: {external: true}}
"""
    assert "edgectl secret set shop/a" in converted(text).notices[0]


def test_a_config_may_have_its_text_in_the_file():
    """It is one beside the manifest then."""
    text = """
services: {web: {image: a.b/c, configs: [{source: site, target: /etc/site}]}}
configs: {site: {content: "port $$1"}}
"""
    found = converted(text)
    assert found.content["workload"]["web"]["files"] == {"/etc/site": "site"}
    assert found.files == {"site": "port $1"}
