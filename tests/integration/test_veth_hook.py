"""The veth pair that the OCI hook creates, in bare network namespaces."""

import sys

import pytest

from tests.support import small_network
from tests.support.small_network import CONTAINER_ADDRESS, DEVICE_ADDRESS

RECEIVE = """
import socket
receiver = socket.socket(type=socket.SOCK_DGRAM)
receiver.bind(("", 9000))
receiver.settimeout(20)
print("ready", flush=True)
print(len(receiver.recv(2000)), flush=True)
"""
SEND = """
import socket, sys
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.setsockopt(socket.IPPROTO_IP, 10, 2)  # IP_MTU_DISCOVER: do not fragment
for address, size in zip(sys.argv[1::2], sys.argv[2::2]):
    sender.sendto(bytes(int(size)), (address, 9000))
"""


@pytest.fixture
def network():
    with small_network.create() as made:
        yield made


def first_datagram(receiver, sender, datagrams):
    """Send datagrams, given as ``ADDRESS SIZE…``; return the size of the first that arrives."""
    output = receiver.start(sys.executable, "-c", RECEIVE).stdout
    output.readline()
    sender.run(f"{sys.executable} - {datagrams}", SEND)
    return int(output.readline())


def test_accepts_state_on_many_lines(network):
    """Crun 1.28 indents it."""
    device, container, _ = network
    device.run("ip link delete tt2")
    small_network.run_hook(device, container, indent=2)
    assert first_datagram(device, container, "240.0.0.1 5") == 5


def test_mac_address_is_one_that_udev_leaves_alone(network):
    """Udev replaces only addresses that the kernel chose at random."""
    set_by_user = "3"  # NET_ADDR_SET
    script = "mount -t sysfs sysfs /sys; cat /sys/class/net/tt2/addr_assign_type"
    assert network[0].run(script) == set_by_user


def test_only_the_uplink_accepts_router_advertisements(network):
    script = "cd /proc/sys/net/ipv6/conf; cat eth0/accept_ra tt2/accept_ra"
    assert network[0].run(script).split() == ["2", "0"]


def test_container_cannot_reach_the_loopback_of_its_device(network):
    device, container, _ = network
    container.run("""ip address flush dev lo
        echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet""")
    assert first_datagram(device, container, "127.0.0.1 1 240.0.0.1 2") == 2


def test_full_size_datagram_from_the_lan_reaches_a_published_port(network):
    device, container, neighbour = network
    device.run(f"nft add element inet tutti ports {{ udp . 9000 : {CONTAINER_ADDRESS} . 9000 }}")
    assert first_datagram(container, neighbour, f"{DEVICE_ADDRESS} 1472") == 1472


def test_container_sends_no_packet_too_large_for_a_tunnel(network):
    for address in ("241.0.0.1", "2001:db8::1"):
        assert "mtu 1420" in network[1].run(f"ip route get {address}")
