"""Which variables are secrets, and by which names."""

import pytest

from edge.ctl.compose.service import passwords
from tests.support.composed import converted, parse


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("POSTGRES_PASSWORD", "hunter2"),
        ("DB_PASS", "hunter2"),
        ("API_KEY", "abcd"),
        ("GITHUB_TOKEN", "abcd"),
        ("DATABASE_URL", "postgres://me:hunter2@db/shop"),
    ],
)
def test_a_password_is_known_by_its_name(name, text):
    """Or by its place in an address."""
    assert passwords.is_secret(name, text)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("POSTGRES_PASSWORD_FILE", "/run/secrets/p"),
        ("PASSWORD_ACCESS", "true"),
        ("KEYBOARD", "german"),
        ("MONKEY", "a"),
        ("API_KEY", ""),
        ("spring.password", "hunter2"),
        ("URL", "http://db:80/a@b"),
    ],
)
def test_what_only_sounds_like_one_stays_a_variable(name, text):
    """A switch, a path, and what no shell could set."""
    assert not passwords.is_secret(name, text)


def test_a_password_is_sealed_and_not_signed():
    """One that two services share is one secret, two of one name are two."""
    text = """
services:
  a: {image: a.b/c, environment: {DB_PASSWORD: one, API_TOKEN: same}}
  b: {image: a.b/c, environment: {DB_PASSWORD: two, API_TOKEN: same}}
"""
    found = converted(text)
    parse(found)
    tables = found.content["workload"]
    assert tables["a"]["secrets"] == {"a-db-password": "$DB_PASSWORD", "api-token": "$API_TOKEN"}
    assert "env" not in tables["b"]
    assert {each.name: each.text for each in found.secrets} == {
        "a-db-password": "one",
        "b-db-password": "two",
        "api-token": "same",
    }


def test_a_command_with_a_password_in_it_is_told():
    """Everybody who may see the manifest could read it."""
    text = """
services:
  web:
    image: a.b/c
    environment: {DB_PASSWORD: "${PW}"}
    command: serve --password ${PW}
    healthcheck: {test: "ping $$DB_PASSWORD"}
"""
    (told,) = converted(text, environment={"PW": "hunter2"}).notices
    assert "compose.yaml:6: web: its command shows db-password" in told
