"""The logins that people have, found as Podman and Docker find them."""

import base64
import json

import pytest

from edge.ctl.registry import auth_files
from edge.ctl.registry.auth_files import CredentialHelper
from edge.errors import ConfigError
from edge.registry.access import RegistryAccess


def login(name):
    """An entry for a user; the password is the name backwards."""
    return {"auth": base64.b64encode(f"{name}:{name[::-1]}".encode()).decode()}


def user(content, registry="quay.io", repository="shop/till"):
    """Whose login an image gets, "" for nobody's."""
    file = auth_files.parse_auth_file(json.dumps(content).encode(), "auth.json")
    found = auth_files.find_login(file, registry, repository)
    return found.username if isinstance(found, RegistryAccess) else (found and found.name) or ""


def test_the_longest_name_wins():
    """A team has its own login inside of a company's registry."""
    auths = {
        "quay.io": login("company"),
        "quay.io/shop": login("team"),
        "quay.io/shop/till": login("one"),
        "quay.io/sho": login("nobody"),
    }
    assert user({"auths": auths}) == "one"
    assert user({"auths": auths}, repository="shop/web") == "team"
    assert user({"auths": auths}, repository="other") == "company"
    del auths["quay.io"]
    assert user({"auths": auths}, repository="other") == ""
    assert user({"auths": auths}, "ghcr.io") == ""


@pytest.mark.parametrize(
    "key", ["https://index.docker.io/v1/", "docker.io", "index.docker.io", "docker.io/library"]
)
def test_docker_hub_has_many_names(key):
    """`docker login` writes the oldest."""
    assert user({"auths": {key: login("me")}}, "docker.io", "library/nginx") == "me"


def test_an_address_of_old_still_counts():
    """Docker once wrote what was typed."""
    auths = {"https://registry.shop.example:5000/v1/": login("me")}
    assert user({"auths": auths}, "registry.shop.example:5000") == "me"
    assert user({"auths": auths}, "registry.shop.example") == ""


def test_helpers_know_what_files_do_not():
    """One for a registry, or one for all; Docker leaves an empty entry then."""
    one = {"credHelpers": {"quay.io": "one"}, "auths": {"quay.io": login("me")}}
    assert user(one) == "one"
    every = {"credsStore": "all", "auths": {"quay.io": {}, "ghcr.io": login("me")}}
    assert user(every) == "all"
    assert user(every, "ghcr.io") == "me"
    hub = {"credHelpers": {"docker.io": "one"}}
    file = auth_files.parse_auth_file(json.dumps(hub).encode(), "auth.json")
    found = auth_files.find_login(file, "docker.io", "library/nginx")
    assert isinstance(found, CredentialHelper)
    assert found.servers[0] == auth_files.DOCKER_HUB_LEGACY_KEY


def test_a_token_may_stand_for_a_password():
    """Some registries give one to keep; helpers have a word for it."""
    file = auth_files.parse_auth_file(b'{"auths":{"a.b":{"identitytoken":"t"}}}', "auth.json")
    assert auth_files.find_login(file, "a.b", "c") == RegistryAccess(identity_token="t")
    answer = b'{"ServerURL":"a.b","Username":"<token>","Secret":"t"}'
    assert auth_files.parse_helper_output(answer) == RegistryAccess(identity_token="t")
    assert auth_files.parse_helper_output(b"credentials not found") is None


def test_null_is_nothing():
    """Some programs write it; a public image must not wait for that."""
    file = {"auths": {"quay.io": None, "a.b": {"auth": None}}, "credHelpers": None}
    assert user(file) == user(file, "a.b") == ""
    assert user({"auths": None, "credsStore": None}) == ""


def test_a_damaged_entry_is_no_login():
    """The next file may have a good one."""
    assert user({"auths": {"quay.io": {"auth": "no base64!"}}}) == ""


@pytest.mark.parametrize("content", [b"[]", b"{", b'{"auths":{"quay.io":"secret"}}'])
def test_a_damaged_file_is_named_and_not_quoted(content):
    """It is full of passwords."""
    with pytest.raises(ConfigError, match=r"logins in auth\.json") as caught:
        auth_files.parse_auth_file(content, "auth.json")
    assert "secret" not in str(caught.value)


def test_a_file_that_an_editor_marked_is_read():
    """Some put a mark before the text."""
    content = b"\xef\xbb\xbf" + json.dumps({"auths": {"quay.io": {}}}).encode()
    assert auth_files.parse_auth_file(content, "auth.json").auths is not None


def test_where_the_files_are():
    """One that is named counts alone."""
    said = {"XDG_RUNTIME_DIR": "/run/user/7"}
    assert auth_files.auth_file_paths(said, "/home/me", 7) == (
        "/run/user/7/containers/auth.json",
        "/home/me/.config/containers/auth.json",
        "/home/me/.docker/config.json",
    )
    said = {"XDG_CONFIG_HOME": "/c", "DOCKER_CONFIG": "/d"}
    assert auth_files.auth_file_paths(said, "/home/me", 7) == (
        "/run/containers/7/auth.json",
        "/c/containers/auth.json",
        "/d/config.json",
    )
    assert auth_files.auth_file_paths({"REGISTRY_AUTH_FILE": "/x"}, "/", 0) == ("/x",)
