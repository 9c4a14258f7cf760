"""Registry credentials: their encoding, secret names and selection."""

import pytest

from edge import documents, names
from edge.documents import Secret
from edge.errors import WireError
from edge.registry import access
from edge.registry.access import RegistryAccess


def test_access_settings_round_trip():
    original = RegistryAccess(username="till", password="pä:ss", ca="PEM", is_plain=True)
    assert access.decode_registry_access(access.encode_registry_access(original)) == original


def test_ignores_unknown_fields():
    """A newer edgectl may seal a login for older devices."""
    assert access.decode_registry_access(b'{"username":"a","colour":"red"}') == RegistryAccess(
        username="a"
    )


@pytest.mark.parametrize("content", [b"", b"[]", b'{"username":7}', b"\xff", b"[" * 9999])
def test_a_decode_error_does_not_quote_the_content(content):
    """It may be half a password."""
    with pytest.raises(WireError, match="damaged") as caught:
        access.decode_registry_access(content)
    assert caught.value.__cause__ is None


def test_repr_hides_the_password():
    assert "hidden" not in repr(RegistryAccess(username="a", password="hidden"))


def test_maps_docker_hub_host_and_library_namespace():
    assert access.api_host("docker.io") == "registry-1.docker.io"
    assert access.repository_path("docker.io", "nginx") == "library/nginx"
    assert access.repository_path("docker.io", "shop/till") == "shop/till"
    assert access.repository_path("quay.io", "till") == "till"


@pytest.mark.parametrize(
    "registry",
    ["docker.io", "registry.shop.example:5000", "[fd00::1]:5000", "ghcr.io/team-a", "x" * 200],
)
def test_a_login_secret_name_is_valid_and_no_deployments(registry):
    name = access.login_secret_name(registry)
    original = Secret(fleet="f", name=name, version=1, recipient="d-1", box="b", issued_at=0.0)
    assert documents.parse(documents.type_of(original), documents.encode(original)) == original
    assert access.is_login_secret_name(name)
    assert not names.is_name(name.partition("/")[0])


def test_login_prefixes_are_listed_longest_first():
    assert access.credential_lookup_prefixes("ghcr.io/team-a/till") == (
        "ghcr.io/team-a/till",
        "ghcr.io/team-a",
        "ghcr.io",
    )
    assert access.registry_of("[fd00::1]:5000/team-a") == "[fd00::1]:5000"


def test_different_registries_get_different_secret_names():
    assert access.login_secret_name("a.b:50") != access.login_secret_name("a-b.50")
    assert access.login_secret_name("Quay.io") == access.login_secret_name("quay.io")


@pytest.mark.parametrize(
    ("logins", "scopes", "expected"),
    [
        ({"r.example": "", "r.example/x": "x"}, ["x"], "r.example/x"),
        ({"r.example": "", "r.example/x": "x"}, [""], "r.example"),
        ({"r.example": "", "r.example/x": "x"}, ["x", "y"], "r.example"),
        ({"r.example": "y", "r.example/x": "x"}, ["y"], "r.example"),
        ({"r.example/x": "x"}, [""], "r.example/x"),
    ],
)
def test_a_scopes_login_is_the_last_resort_for_other_scopes(logins, scopes, expected):
    """``logins`` maps each prefix to the scope that sealed its login."""
    known = {prefix: RegistryAccess(registry=prefix, username="u") for prefix in logins}
    chosen = access.select_access_for_scopes(
        "r.example/x/web", scopes, known.get, lambda prefix: logins.get(prefix, "")
    )
    assert chosen.registry == expected
