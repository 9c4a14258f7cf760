"""Registry mirrors and their logins."""

from edge.registry import access, mirrors
from edge.registry.access import RegistryAccess
from edge.registry.mirrors import PullSource

CACHE = RegistryAccess(registry="cache.lan:5000", username="till", is_plain=True)


def test_without_a_mirror_the_registry_is_the_only_source():
    login = RegistryAccess(username="shop")
    (source,) = mirrors.pull_sources("docker.io", "nginx", login)
    assert source == PullSource("docker.io", "library/nginx", login)


def test_a_mirror_comes_first_with_its_own_login_and_path():
    hub = mirrors.access_with_mirror(RegistryAccess(password="hidden"), "cache.lan:5000/hub", CACHE)
    first, second = mirrors.pull_sources("docker.io", "nginx", hub)
    assert first[:2] == ("cache.lan:5000", "hub/library/nginx")
    assert (first.access.username, first.access.password) == ("till", "")
    assert second[:2] == ("docker.io", "library/nginx")
    bare = mirrors.access_with_mirror(RegistryAccess(), "cache.lan:5000", CACHE)
    assert mirrors.pull_sources("docker.io", "nginx", bare)[0].repository == "library/nginx"


def test_access_settings_with_a_mirror_round_trip():
    hub = mirrors.access_with_mirror(
        RegistryAccess(registry="docker.io"), "cache.lan:5000/hub", CACHE
    )
    assert access.decode_registry_access(access.encode_registry_access(hub)) == hub
    assert not hub.is_logged_out


def test_a_new_login_updates_only_registries_that_use_that_mirror():
    hub = mirrors.access_with_mirror(
        RegistryAccess(registry="docker.io"), "cache.lan:5000/hub", CACHE
    )
    new = RegistryAccess(registry="cache.lan:5000", username="new", mirror=CACHE)
    changed = mirrors.access_with_mirror_login(hub, new).mirror
    assert changed == RegistryAccess(registry="cache.lan:5000/hub", username="new")
    for other in (RegistryAccess(registry="quay.io"), hub):
        assert mirrors.access_with_mirror_login(other, RegistryAccess(registry="else.lan")) == other
