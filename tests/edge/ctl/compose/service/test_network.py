"""Ports, and names for others."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import converted, parse, remarks, service


@pytest.mark.parametrize(
    ("port", "published"),
    [
        ("8080:80", "8080:80"),
        ("53:53/udp", "53:53/udp"),
        ("127.0.0.1:80:80", "127.0.0.1:80:80"),
        ("0.0.0.0:80:80", "80:80"),
        ("'[::1]:80:80'", "[::1]:80:80"),
        ("'::1:80:80'", "[::1]:80:80"),
        ("8000-8002:9000-9002", "8000-8002:9000-9002"),
        ("{target: 80, published: '8080', protocol: tcp, mode: host}", "8080:80"),
        ("{target: 5, published: 5, protocol: udp, host_ip: 10.0.0.1}", "10.0.0.1:5:5/udp"),
    ],
)
def test_a_port_is_published(port, published):
    """In its short and its long form."""
    assert service(f"ports: [{port}]")["ports"] == [published]


@pytest.mark.parametrize(
    ("port", "advice"),
    [
        ("80", 'write "80:80"'),
        ("'127.0.0.1::80'", 'write "80:80"'),
        ("':80'", 'write "80:80"'),
        ("8000-9000:80", 'write one, "8000:80"'),
        ("a:b", 'write "8080:80"'),
        ("{published: 80}", "without `target`"),
        ("80:80/sctp", "services.web.ports"),
        ("99999:80", "a port must be from 1 to 65535"),
    ],
)
def test_a_port_that_cannot_be_published_says_what_to_write(port, advice):
    """At its line, also where the manifest's own parser refuses it."""
    with pytest.raises(ManifestError) as found:
        service(f"ports:\n  - {port}")
    assert str(found.value).startswith("compose.yaml:5: services.web.ports[0]: cannot")
    assert advice in str(found.value)


def test_others_reach_what_is_published_exposed_or_called():
    """Many services that others call write no port at all."""
    text = """
services:
  db: {image: a.b/c, ports: ["1:2"], expose: [3, "4/udp"]}
  web: {image: a.b/c, environment: {URL: "sql://me@db:5432/x?db=9:1"}, command: "db:6"}
"""
    found = converted(text).content["workload"]
    assert found["db"]["serves"] == [2, 3, "4/udp", 5432, "exposed"]
    assert found["web"]["serves"] == ["exposed"]


def test_the_device_s_own_network_needs_no_ports():
    """They are open there."""
    lines = "network_mode: host\nports: ['80:80']"
    found = service(lines)
    assert (found["network"], "ports" in found, "serves" in found) == ("host", False, False)
    assert "with network_mode host all ports are open" in remarks(lines)


def test_a_shared_network_is_refused():
    """There is none between containers."""
    with pytest.raises(ManifestError, match="write `network_mode: host` for both"):
        service("network_mode: service:vpn")


def test_others_find_a_service_by_all_its_names():
    """Also by one that no workload can have, but not by that of another service."""
    text = """
services:
  my_db:
    image: a.b/c
    container_name: store
    networks: {inner: {aliases: [sql, web]}}
  web: {image: a.b/c, container_name: web, links: ["my_db:database"]}
networks: {inner: }
"""
    found = converted(text)
    parse(found)
    tables = found.content["workload"]
    assert tables["my-db"]["aliases"] == ["my_db", "store", "sql", "database"]
    assert "aliases" not in tables["web"]


@pytest.mark.parametrize(
    "said",
    [
        "[a.example:192.0.2.1, 'b=::1', host.docker.internal:host-gateway]",
        "{a.example: 192.0.2.1, b: '[::1]'}",
    ],
)
def test_names_with_addresses(said):
    """The device itself is known by a name already."""
    hosts = service(f"extra_hosts: {said}")["hosts"]
    assert hosts == {"a.example": "192.0.2.1", "b": "::1"}
