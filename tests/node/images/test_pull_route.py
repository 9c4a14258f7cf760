"""By which road an image comes."""

from typing import Any

import pytest

from edge.registry.access import ANONYMOUS, RegistryAccess
from node.images import pull_route

LOGIN = RegistryAccess(username="shop", password="till")


def setting(prefix: str, **changes: Any) -> dict[str, object]:
    """Return an entry as Podman 4.3 shows it."""
    usual = {"Insecure": False, "Blocked": False, "Mirrors": None}
    return {prefix: {"Prefix": prefix, "Location": prefix, **usual, **changes}}


def test_usual_registry_is_asked_by_us() -> None:
    """Podman has a list beside its entries, which is none."""
    settings = {"search": ["docker.io"], **setting("other.example", Blocked=True)}
    assert pull_route.proxy_access("r.example/web", settings, None) == ANONYMOUS


@pytest.mark.parametrize(
    "changes",
    [
        {"Mirrors": [{"Location": "cache.example", "Insecure": True}]},
        {"Location": "elsewhere.example"},
        {"Blocked": True},
    ],
)
def test_what_the_device_is_told_of_a_registry_counts(changes: dict[str, Any]) -> None:
    """A cache on the same network saves the allowance of a whole shop."""
    settings = setting("r.example", **changes)
    assert pull_route.proxy_access("r.example/web", settings, None) is None
    assert pull_route.proxy_access("r.example.org/web", settings, None) == ANONYMOUS


def test_word_of_an_operator_comes_first() -> None:
    """It reached every device."""
    settings = setting("r.example", Blocked=True)
    assert pull_route.proxy_access("r.example/web", settings, LOGIN) == LOGIN


def test_registry_without_tls_is_asked_without() -> None:
    """The longest prefix decides, as with Podman."""
    settings = setting("r.example") | setting("r.example/open", Insecure=True)
    settings |= setting("*.lan", Insecure=True)
    found = {
        each: pull_route.proxy_access(each, settings, None)
        for each in ("r.example/web", "r.example/open/web", "box.lan/web")
    }
    assert [bool(each and each.is_plain) for each in found.values()] == [False, True, True]
