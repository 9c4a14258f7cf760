"""Under the real units, a shutdown stops dependants first, and a boot never makes a router."""

import pytest

from tests.stock.device import Device

ORDER = """\
name = "order"
together = true

[workload.db]
image = "REGISTRY/web:1"
serves = [80]
init = true
failover = "none"

[workload.app]
image = "REGISTRY/web:1"
user = "0"
needs = ["db"]
failover = "none"
stop_after = "60s"
volumes = ["/srv/order:/out"]
entrypoint = ["sh", "-c"]
command = ['''
    trap 'sleep 5; timeout 20 wget -q -O /out/last http://db/; exit' TERM
    while :; do sleep 1; done''']
"""
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
HAS_STATUS = """
pid=$(systemctl show -p MainPID --value edge-node)
grep -Eq '"pid": ?'$pid, /run/tutti-node/status.json
""".strip()
TWO_NETWORKS = """
modprobe bonding; modprobe 8021q
for n in 1 2; do ip netns add net$n; ip link add cable$n type veth peer eth0 netns net$n; done
ip link add uplink type bond; ip link set cable1 master uplink
ip link add link cable2 name tagged type vlan id 7
ip -n net2 link add link eth0 name tagged type vlan id 7
ip address add 172.31.1.1/24 dev uplink; ip address add 172.31.2.1/24 dev tagged
for link in uplink cable2 tagged; do ip link set $link up; done
ip -n net1 address add 172.31.1.2/24 dev eth0; ip -n net1 link set eth0 up
ip -n net2 address add 172.31.2.2/24 dev tagged
ip -n net2 link set eth0 up; ip -n net2 link set tagged up
for n in 1 2; do ip -n net$n route add default via 172.31.$n.1; done
"""
"""A bond and a VLAN, each with a neighbour in a namespace."""
REFUSED = 7
"""curl's exit code if a closed port answers."""


def reaches(device: Device, address: str) -> bool:
    probe = f"ip netns exec net1 curl -s -m 5 http://{address}:9/; [ $? = {REFUSED} ]"
    return device.succeeds(probe)


def test_nothing_is_routed_between_a_bond_and_a_vlan_even_before_the_daemon_runs(
    guest: Device, request: pytest.FixtureRequest
) -> None:
    """If this file runs alone, Tutti is installed on a device that has both networks."""
    guest.run(f"set -e; {TWO_NETWORKS}")
    device: Device = request.getfixturevalue("device")
    try:
        device.wait(lambda: reaches(device, "172.31.1.1"), "the bond is up")
        assert not reaches(device, "172.31.2.2")
        device.run("edge-node forwarding allow")
        assert reaches(device, "172.31.2.2")
        device.run("edge-node forwarding auto; systemctl stop edge-node; nft flush ruleset")
        device.run("echo 0 >/proc/sys/net/ipv4/ip_forward")
        device.run("systemctl set-environment EDGE_NODE_UPLINK=invalid")
        device.run("systemctl start edge-node || :")
        assert device.run("cat /proc/sys/net/ipv4/ip_forward") == "1"
        assert not reaches(device, "172.31.2.2")
    finally:
        device.run("systemctl unset-environment EDGE_NODE_UPLINK; systemctl restart edge-node")
        device.run("ip link delete uplink; ip netns delete net1; ip netns delete net2")
        device.wait(lambda: device.succeeds(HAS_STATUS), "the new daemon's first status")
        device.wait_until_ready()


def test_a_shutdown_stops_the_application_before_its_database(device: Device) -> None:
    device.run("mkdir -p /srv/order")
    device.deploy(ORDER)
    try:
        running = device.containers("order")
        device.run("systemctl restart edge-node; systemctl stop edge-shutdown || :")
        assert device.containers("order") == running
        device.wait(lambda: device.succeeds(HAS_STATUS), "the new daemon's first status")
        boot_id = device.run(BOOT_ID)
        device.machine.try_command("systemctl reboot")
        device.machine.reconnect()
        device.wait(
            lambda: device.machine.try_command(BOOT_ID).strip() not in {"", boot_id}, "boot"
        )
        device.machine.wait()
        log = device.run("journalctl -b -1 -n 60 -u edge-shutdown -u edge-node -u 'libpod-*'")
        assert device.succeeds("test -s /srv/order/last"), log
        device.wait(lambda: len(device.containers("order")) == 2, "both start again")
    finally:
        device.delete("order")
