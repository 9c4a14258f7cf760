import pytest

from netmesh.addresses import Interface, InterfaceAddress, NetworkState
from node.floating.interfaces import choose_interface

WIFI, WIRED, DOCKER, VPN = 2, 3, 4, 5


def machine(*, has_cable=True):
    own = {WIFI: "192.168.1.12", WIRED: "192.168.1.11", DOCKER: "172.17.0.1", VPN: "10.8.0.2"}
    return NetworkState(
        interfaces=(
            Interface(index=WIFI, mac=b"wi-fi!"),
            Interface(index=WIRED, mac=b"wired!", has_carrier=has_cable),
            Interface(index=DOCKER, mac=b"docker", kind="bridge"),
            Interface(index=VPN, kind="wireguard"),
        ),
        addresses=tuple(
            InterfaceAddress(address=v, interface=k, prefix=24) for k, v in own.items()
        ),
        routers=frozenset({"192.168.1.1"}),
    )


def test_wired_interface_is_preferred_and_both_macs_are_claimed():
    chosen = choose_interface("192.168.1.250", machine(), {WIFI})
    assert (chosen.index, chosen.is_wireless, chosen.obstacle) == (WIRED, False, None)
    assert set(chosen.macs) == {b"wi-fi!", b"wired!"}


def test_wifi_is_used_without_a_cable():
    chosen = choose_interface("192.168.1.250", machine(has_cable=False), {WIFI})
    assert (chosen.index, chosen.is_wireless) == (WIFI, True)


@pytest.mark.parametrize(
    ("address", "state"),
    [
        *((f"192.168.1.{host}", "reserved") for host in (0, 1, 11, 12, 255)),
        *((each, "no-subnet") for each in ("192.168.2.250", "172.17.0.250", "10.8.0.250")),
    ],
)
def test_unusable_address_is_refused_with_the_subnets(address, state):
    obstacle = choose_interface(address, machine(), {WIFI}).obstacle
    assert (obstacle.state, obstacle.detail) == (state, "192.168.1.0/24")
