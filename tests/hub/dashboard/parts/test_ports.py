import pytest

from edge.model import Port
from hub.dashboard.parts.ports import link_port

WEB = Port(host=8080, container=80)


@pytest.mark.parametrize(
    ("port", "address", "url"),
    [
        (WEB, "192.0.2.1", "http://192.0.2.1:8080/"),
        (WEB, "2001:db8::1", "http://[2001:db8::1]:8080/"),
        (Port(host=9000, container=443), "192.0.2.1", "https://192.0.2.1:9000/"),
        (Port(host=80, container=80, address="192.0.2.9"), "192.0.2.1", "http://192.0.2.9:80/"),
        (Port(host=80, container=80, address="127.0.0.1"), "192.0.2.1", ""),
        (Port(host=80, container=80, protocol="udp"), "192.0.2.1", ""),
        (Port(host=15432, container=5432), "192.0.2.1", ""),
        (Port(host=104, container=104), "192.0.2.1", ""),
        (Port(host=11112, container=11112), "192.0.2.1", ""),
        (WEB, "", ""),
        (WEB, "example.org/#", ""),
        (WEB, "fe80::1%]@example.org#", ""),
    ],
)
def test_only_ports_that_a_browser_can_open_are_links(port, address, url):
    link = link_port(port, address)
    assert link.url == url
    assert str(port.host) in link.label


def test_a_port_with_an_http_health_check_is_a_link():
    port = Port(host=4000, container=7777)
    assert link_port(port, "192.0.2.1", "http://:7777/healthz").url == "http://192.0.2.1:4000/"
    assert not link_port(port, "192.0.2.1", "http://:77/healthz").url
