"""Whether an image is pulled through the proxy or directly."""

from typing import Any

import pytest

from edge.registry.access import ANONYMOUS_ACCESS, RegistryAccess
from node.images import pull_route

LOGIN = RegistryAccess(username="shop", password="till")


def setting(prefix: str, **changes: Any) -> dict[str, object]:
    """Return an entry as Podman 4.3 shows it."""
    usual = {"Insecure": False, "Blocked": False, "Mirrors": None}
    return {prefix: {"Prefix": prefix, "Location": prefix, **usual, **changes}}


def test_ordinary_registry_uses_the_proxy() -> None:
    settings = {"search": ["docker.io"], **setting("other.example", Blocked=True)}
    assert pull_route.proxy_connection_settings("r.example/web", settings, None) == ANONYMOUS_ACCESS


@pytest.mark.parametrize(
    "changes",
    [
        {"Mirrors": [{"Location": "cache.example", "Insecure": True}]},
        {"Location": "elsewhere.example"},
        {"Blocked": True},
    ],
)
def test_mirrored_relocated_or_blocked_registry_is_pulled_directly(changes: dict[str, Any]) -> None:
    settings = setting("r.example", **changes)
    assert pull_route.proxy_connection_settings("r.example/web", settings, None) is None
    assert (
        pull_route.proxy_connection_settings("r.example.org/web", settings, None)
        == ANONYMOUS_ACCESS
    )


def test_operators_login_overrides_the_host_settings() -> None:
    settings = setting("r.example", Blocked=True)
    assert pull_route.proxy_connection_settings("r.example/web", settings, LOGIN) == LOGIN


def test_insecure_setting_uses_the_longest_prefix() -> None:
    settings = setting("r.example") | setting("r.example/open", Insecure=True)
    settings |= setting("*.lan", Insecure=True)
    result = {
        each: pull_route.proxy_connection_settings(each, settings, None)
        for each in ("r.example/web", "r.example/open/web", "box.lan/web")
    }
    assert [bool(each and each.is_plain) for each in result.values()] == [False, True, True]
