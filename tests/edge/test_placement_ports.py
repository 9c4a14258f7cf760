"""Conflicts between published ports."""

from typing import Any

import pytest

from edge.model import Port
from edge.placement import ports


def port(address: str = "", **changes: Any) -> Port:
    """Return port 80 of an address."""
    return Port(**{"host": 80, "container": 8080, "address": address, **changes})


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (port(), port()),
        (port(), port(container=1)),
        (port(), port("10.0.0.1")),
        (port("::"), port("10.0.0.1")),
        (port("10.0.0.1"), port("10.0.0.1")),
    ],
)
def test_equal_ports_conflict_on_overlapping_addresses(one: Port, other: Port) -> None:
    assert ports.ports_conflict(one, other)
    assert ports.ports_conflict(other, one)


@pytest.mark.parametrize(
    ("one", "other"),
    [(port(), port(host=81)), (port(), port(protocol="udp")), (port("10.0.0.1"), port("10.0.0.2"))],
)
def test_another_number_protocol_or_address_does_not_conflict(one: Port, other: Port) -> None:
    assert not ports.ports_conflict(one, other)


def test_formats_the_host_port_and_protocol() -> None:
    assert ports.format_port(port(protocol="udp")) == "80/udp"
