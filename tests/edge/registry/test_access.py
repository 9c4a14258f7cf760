"""What a registry is told about us."""

import pytest

from edge import documents, names
from edge.documents import Secret
from edge.errors import WireError
from edge.registry import access
from edge.registry.access import RegistryAccess


def test_what_was_encoded_is_decoded():
    """Devices open what `edgectl` sealed."""
    made = RegistryAccess(username="till", password="pä:ss", ca="PEM", is_plain=True)
    assert access.decode(access.encode(made)) == made


def test_a_field_of_a_later_release_is_ignored():
    """Who logs in with a new edgectl has old devices too."""
    assert access.decode(b'{"username":"a","colour":"red"}') == RegistryAccess(username="a")


@pytest.mark.parametrize("content", [b"", b"[]", b'{"username":7}', b"\xff", b"[" * 9999])
def test_nonsense_is_refused_without_being_quoted(content):
    """It may be half a password."""
    with pytest.raises(WireError, match="damaged") as caught:
        access.decode(content)
    assert caught.value.__cause__ is None


def test_a_password_is_never_shown():
    """Tracebacks and logs are read by others."""
    assert "hidden" not in repr(RegistryAccess(username="a", password="hidden"))


def test_docker_hub_answers_under_another_name():
    """And keeps its own images in a folder."""
    assert access.api_host("docker.io") == "registry-1.docker.io"
    assert access.repository("docker.io", "nginx") == "library/nginx"
    assert access.repository("docker.io", "shop/till") == "shop/till"
    assert access.repository("quay.io", "till") == "till"


@pytest.mark.parametrize(
    "registry",
    ["docker.io", "registry.shop.example:5000", "[fd00::1]:5000", "ghcr.io/team-a", "x" * 200],
)
def test_a_fleets_login_has_a_name_that_every_release_takes(registry):
    """And that no deployment can have."""
    name = access.secret_name(registry)
    made = Secret(fleet="f", name=name, version=1, recipient="d-1", box="b", issued_at=0.0)
    assert documents.parse(documents.type_of(made), documents.encode(made)) == made
    assert access.is_secret_name(name)
    assert not names.is_name(name.partition("/")[0])


def test_a_login_is_for_a_registry_or_a_folder_of_it():
    """The narrowest first, as Podman's own files have it."""
    assert access.login_prefixes("ghcr.io/team-a/till") == (
        "ghcr.io/team-a/till",
        "ghcr.io/team-a",
        "ghcr.io",
    )
    assert access.registry_of("[fd00::1]:5000/team-a") == "[fd00::1]:5000"


def test_two_registries_never_share_a_name():
    """Whatever is left out of it."""
    assert access.secret_name("a.b:50") != access.secret_name("a-b.50")
    assert access.secret_name("Quay.io") == access.secret_name("quay.io")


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
    """``logins`` maps each place to the scope that sealed its login."""
    known = {place: RegistryAccess(registry=place, username="u") for place in logins}
    chosen = access.select_access_for_scopes(
        "r.example/x/web", scopes, known.get, lambda place: logins.get(place, "")
    )
    assert chosen.registry == expected
