"""Proxy selection from the environment."""

import pytest

from edge.errors import ConfigError
from edge.web import proxies


def host(url, exceptions="", **more):
    """Return the proxy for a URL, "" for none."""
    scheme, _, rest = url.partition("://")
    name, _, port = rest.rpartition(":")
    environment = {"HTTPS_PROXY": "http://gate:8080", "no_proxy": exceptions, **more}
    proxy = proxies.choose_proxy(scheme, name, int(port), environment)
    return f"{proxy.host}:{proxy.port}" if proxy else ""


def test_uses_the_schemes_variable_and_prefers_lower_case():
    assert host("https://quay.io:443") == "gate:8080"
    assert host("http://quay.io:80") == ""
    assert host("http://quay.io:80", ALL_PROXY="other") == "other:3128"
    assert host("https://quay.io:443", https_proxy="http://small:1") == "small:1"


@pytest.mark.parametrize(
    "name", ["localhost", "127.0.0.1", "::1", "10.1.2.3", "fd00::5", "fe80::1", "nas", "a.local"]
)
def test_the_local_network_bypasses_the_proxy(name):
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
def test_no_proxy_matches_domains_addresses_networks_and_ports(name, exceptions, is_direct):
    assert (host(f"https://{name}:443", exceptions) == "") is is_direct


def test_proxy_credentials_become_a_header():
    environment = {"HTTPS_PROXY": "http://me:p%40ss@gate:8080"}
    proxy = proxies.choose_proxy("https", "quay.io", 443, environment)
    assert proxy is not None
    assert proxy.headers == {"Proxy-Authorization": "Basic bWU6cEBzcw=="}


@pytest.mark.parametrize("url", ["socks5://gate:1080", "http://", "http://gate:x"])
def test_rejects_a_proxy_url_that_is_not_http(url):
    with pytest.raises(ConfigError, match="HTTPS_PROXY"):
        host("https://quay.io:443", HTTPS_PROXY=url)
