"""The variables that people set for every program."""

import pytest

from edge.errors import ConfigError
from edge.web import proxies


def host(url, exceptions="", **more):
    """Which proxy stands before a server, "" for none."""
    scheme, _, rest = url.partition("://")
    name, _, port = rest.rpartition(":")
    said = {"HTTPS_PROXY": "http://gate:8080", "no_proxy": exceptions, **more}
    found = proxies.choose(scheme, name, int(port), said)
    return f"{found.host}:{found.port}" if found else ""


def test_a_scheme_has_its_own_variable():
    """Small letters win, as in curl."""
    assert host("https://quay.io:443") == "gate:8080"
    assert host("http://quay.io:80") == ""
    assert host("http://quay.io:80", ALL_PROXY="other") == "other:3128"
    assert host("https://quay.io:443", https_proxy="http://small:1") == "small:1"


@pytest.mark.parametrize(
    "name", ["localhost", "127.0.0.1", "::1", "10.1.2.3", "fd00::5", "fe80::1", "nas", "a.local"]
)
def test_the_own_network_is_asked_directly(name):
    """A proxy leads out of it, and rarely back."""
    assert host(f"https://{name}:5000") == ""


@pytest.mark.parametrize(
    ("name", "exceptions", "is_direct"),
    [
        ("quay.io", "*", True),
        ("quay.io", "quay.io", True),
        ("cdn.quay.io", "a.b, .quay.io", True),
        ("cdn.quay.io", "*.quay.io", True),
        ("notquay.io", "quay.io", False),
        ("quay.io", "quay.io:443", True),
        ("quay.io", "quay.io:5000", False),
        ("9.1.2.3", "9.0.0.0/8", True),
        ("8.1.2.3", "9.0.0.0/8", False),
        ("9.1.2.3", "9.1.2.3", True),
        ("9.1.2.3", "2.3", False),
        ("2a01::5", "2a01::/16", True),
        ("2a01::5", "[2a01:0::5]:443", True),
        ("quay.io", "9.0.0.0/8,x/y,,", False),
        ("9.1.2.3", "x/y", False),
    ],
)
def test_exceptions(name, exceptions, is_direct):
    """Domains, addresses, networks and ports."""
    assert (host(f"https://{name}:443", exceptions) == "") is is_direct


def test_a_proxy_may_want_a_login():
    """Written into its address."""
    said = {"HTTPS_PROXY": "http://me:p%40ss@gate:8080"}
    found = proxies.choose("https", "quay.io", 443, said)
    assert found is not None
    assert found.headers == {"Proxy-Authorization": "Basic bWU6cEBzcw=="}


@pytest.mark.parametrize("url", ["socks5://gate:1080", "http://", "http://gate:x"])
def test_another_kind_of_proxy_is_an_error(url):
    """That names the variable, and not the password in it."""
    with pytest.raises(ConfigError, match="HTTPS_PROXY"):
        host("https://quay.io:443", HTTPS_PROXY=url)
