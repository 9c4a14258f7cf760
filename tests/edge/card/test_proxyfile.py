"""The proxy setting: its file, and which servers it applies to."""

import pytest

from edge.card import proxyfile
from edge.errors import ConfigError
from edge.tools.ctl.commands.shared import proxy_option
from node.device import proxy_store

PROXY = proxyfile.parse_url(
    "http://a%40b:s3cret%2F%22@[fd00::1]:8080", ["10.1.0.0/16", "shop.test"]
)


def test_a_stored_proxy_is_private_and_reads_back(tmp_path):
    path = tmp_path / "proxy.toml"
    proxy_store.save(path, PROXY)
    path.chmod(0o644)
    assert proxy_store.load(path) == PROXY
    assert (PROXY.user, PROXY.password) == ("a@b", 's3cret/"')
    assert path.stat().st_mode & 0o777 == 0o600
    assert "s3cret" not in repr(PROXY)
    proxy_store.save(path, None)
    assert proxy_store.load(path) is None


@pytest.mark.parametrize(
    "text",
    [
        'proxy = "https://a:s3cret@proxy:3128"',
        'proxy = "http://a:s3cret/x@proxy:3128"',
        'proxy = "http://a:s3cret"',
        'proxy = "http://a:1#s3cret@proxy"',
        "proxy = http://a:s3cret@proxy",
        'proxy = "http://a:s3cret@proxy"\nno_proxy = "a.test"',
        'proxy = "http://a:s3cret@proxy"\nno_proxy = ["a.test, b.test"]',
        's3cret = "x"',
    ],
)
def test_an_invalid_file_is_refused_without_quoting_the_password(text):
    with pytest.raises(ConfigError) as caught:
        proxyfile.parse(text)
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "hub.local", "10.1.2.3", "a.shop.test"])
def test_loopback_and_exceptions_are_direct(host):
    assert not PROXY.is_used_for(host, 443)


def test_a_neighbour_is_direct_but_a_hub_with_a_private_address_is_not():
    hubs = ["https://10.2.0.1:8443"]
    assert PROXY.except_neighbour(hubs[0], hubs).is_used_for("10.2.0.1", 8443)
    assert not PROXY.except_neighbour("https://10.2.0.7:8445", hubs).is_used_for("10.2.0.7", 8445)


@pytest.mark.parametrize(
    ("entry", "advice"),
    [
        ("192.168.1.*", "'192.168.1.0/24'"),
        ("10.*", "'10.0.0.0/8'"),
        ("10.*.*.*", "'10.0.0.0/8'"),
        ("192.168/16", "'192.168.0.0/16'"),
        ("192.168.", "'192.168.0.0/16'"),
        ("192.168.1.0-192.168.1.47", "'192.168.1.0/27' and '192.168.1.32/28'"),
        ("reg*.shop.example", "'shop.example'"),
        ("http://reg.shop.example/v2", "'reg.shop.example'"),
        ("reg.shop.example.", "'reg.shop.example'"),
        ("10.0.0.0/33", "a network"),
        ("10.0.0.0/8:443", "a network"),
        ("reg.shop.example:https", "HOST:PORT"),
        ("*.*", "a domain"),
    ],
)
def test_an_exception_that_never_matches_is_refused_but_a_stored_one_loads(entry, advice):
    with pytest.raises(ConfigError, match=advice):
        proxy_option.read_proxy("http://proxy.example", [entry])
    assert proxyfile.parse(f'proxy = "http://proxy.example"\nno_proxy = ["{entry}"]')


@pytest.mark.parametrize(
    ("entry", "host"),
    [
        ("*", "a.test"),
        ("nas", "nas"),
        ("*.shop.example", "reg.shop.example"),
        (".shop.example", "reg.shop.example"),
        ("Reg.shop.example:443", "reg.shop.example"),
        ("192.168.1.7/24", "192.168.1.9"),
        ("192.168.1.7:443", "192.168.1.7"),
        ("fd00::7", "fd00::7"),
        ("[fd00::7]:443", "fd00::7"),
        ("fd00::/8", "fd00::7"),
    ],
)
def test_an_accepted_exception_matches(entry, host):
    assert not proxy_option.read_proxy("http://proxy.example", [entry]).is_used_for(host, 443)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (r'proxy = "http://CORP\till:s3cret@proxy"', "%5C"),
        (r'proxy = "http://CORP\nina:s3cret@proxy"', "%5C"),
        (r'proxy = "http://CORP\jan:s3cret@proxy"', "%5C"),
        ('\nproxy =\N{NO-BREAK SPACE}"http://a:s3cret@proxy"', "line 2.*00A0"),
        ('```toml\nproxy = "http://a:s3cret@proxy"\n```', "line 1.*backticks"),
    ],
)
def test_a_pasted_mistake_is_named(text, expected):
    with pytest.raises(ConfigError, match=expected) as caught:
        proxyfile.parse(text)
    assert "s3cret" not in str(caught.value)
