"""The address that a new hub advertises on a machine with several networks."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
MACHINE = f"tutti-address-{os.getpid()}"
HOME = "192.168.1.5"
NETWORK = f"""
ip link set lo up
ip link add eth0 type veth peer name cable
ip link add docker0 type bridge
ip link add br-0123456789ab type bridge
ip addr add 172.17.0.1/16 dev docker0
ip addr add 172.18.0.1/16 dev br-0123456789ab
ip addr add {HOME}/24 dev eth0
ip -6 addr add 2001:db8::5/64 dev eth0 nodad
for each in eth0 cable docker0 br-0123456789ab; do ip link set $each up; done
ip route add default via 192.168.1.1
"""
# Of the machine: its name, and where it looks names up.
INSIDE = r"""
hostname "$1"; mount --bind "$2" /etc/resolv.conf; shift 2; exec "$@"
"""
# The timeout exceeds any test's, so code that waits for a silent DNS server fails.
RESOLVER = """
nameserver 127.0.0.1
search lan
options timeout:30 attempts:5
"""
# Knows hub.lan; is silent for all else.
NAMES = r"""
import socket, sys
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.bind(("127.0.0.1", 53))
    print("up", flush=True)
    while True:
        asked, who = server.recvfrom(512)
        end = asked.index(b"\0", 12) + 5
        if asked[12:end - 4] != b"\3hub\3lan\0":
            continue
        is_ipv4 = asked[end - 4:end - 2] == b"\0\1"
        head = asked[:2] + b"\x81\x80\0\1" + bytes([0, is_ipv4]) + bytes(4)
        address = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(sys.argv[1])
        server.sendto(head + asked[12:end] + address * is_ipv4, who)
"""

# A daemon whose hub has a name, and which is to end while nobody answers.
CONNECT = """
import asyncio, random
from edge.mqtt.client import MqttClient, MqttSettings

async def main():
    turns = 0
    settings = MqttSettings(host="hub.silent", port=8883, client_id="n1", response_timeout=1)
    async with MqttClient(settings, rng=random.Random(1)) as broker:
        event = asyncio.ensure_future(anext(broker))
        while not event.done():
            turns += 1
            await asyncio.sleep(0.01)
        print(event.result().reason)
        print(turns)

asyncio.run(main())
"""


@pytest.fixture(scope="module", autouse=True)
def machine() -> Iterator[None]:
    """A machine with a LAN, and with two of Docker's networks."""
    subprocess.run(["ip", "netns", "add", MACHINE], check=True)
    try:
        subprocess.run([*nsenter_prefix(), "sh", "-ec", NETWORK], check=True)
        yield
    finally:
        subprocess.run(["ip", "netns", "delete", MACHINE], check=True)


def nsenter_prefix() -> tuple[str, ...]:
    return ("nsenter", f"--net=/run/netns/{MACHINE}")


@contextmanager
def name_server(address: str) -> Iterator[None]:
    """Run a DNS server that resolves hub.lan."""
    command = [*nsenter_prefix(), sys.executable, "-c", NAMES, address]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            assert server.stdout.readline() == b"up\n"
            yield
        finally:
            server.kill()


def command_line(folder: Path, *words: str, name: str = "hub") -> list[str]:
    """The command line of a program of ours on the machine, which has this name."""
    resolver = folder / "resolv.conf"
    resolver.write_text(RESOLVER)
    unshared = ("unshare", "--mount", "--uts", "sh", "-ec", INSIDE, "sh")
    program = str(Path(sys.executable).with_name(words[0]))
    return [*nsenter_prefix(), *unshared, name, str(resolver), program, *words[1:]]


def run_json(folder: Path, *words: str, name: str = "hub") -> Any:
    """Run a Tutti program and return its JSON output."""
    result = subprocess.run(
        [*command_line(folder, *words, name=name), "-o", "json"],
        cwd=ROOT,
        check=True,
        stdout=subprocess.PIPE,
        env={**os.environ, "EDGE_HOME": str(folder / "home")},
    )
    return json.loads(result.stdout)


def advertised_urls(folder: Path, *flags: str, name: str = "hub") -> tuple[str, str]:
    """Return the hub and broker URLs that `edge-hub init` prints."""
    state = ("--state", str(folder))
    word = run_json(folder.parent, "edge-hub", "init", *state, *flags, name=name)
    return word["url"], word["broker"]


def test_advertises_its_dns_name_or_its_lan_address(tmp_path):
    """An unresponsive DNS server delays it by only a few seconds."""
    home = (f"https://{HOME}:8443", f"mqtts://{HOME}:8883")
    with name_server(HOME):
        named = ("https://hub.lan:8443", "mqtts://hub.lan:8883")
        assert advertised_urls(tmp_path / "1") == named
        assert advertised_urls(tmp_path / "2", name="other") == home  # the server is silent


def test_silent_dns_server_does_not_block_the_daemon(tmp_path):
    """Leases need the event loop to keep running."""
    with name_server(HOME):
        command = command_line(tmp_path, "python", "-c", CONNECT)
        result = subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE)
    reason, turns = result.stdout.decode().splitlines()
    assert reason == "cannot resolve hub.silent: the DNS server does not respond"
    assert int(turns) > 5


@contextmanager
def running(folder: Path, *flags: str) -> Iterator[str]:
    """A hub on the machine; gives its fingerprint and code."""
    state = ("--state", str(folder / "hub"))
    word = run_json(folder, "edge-hub", "init", *state, *flags)
    command = command_line(folder, "edge-hub", "run", *state)
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE) as hub:
        try:
            assert hub.stderr
            assert any(b"adopt it" in line for line in hub.stderr)
            yield word["fingerprint"]
        finally:
            hub.terminate()


def is_reachable(host: str) -> bool:
    """Whether the API answers there."""
    ask = ("curl", "--silent", "--insecure", f"https://{host}:8443/v1/hub")
    answer = subprocess.run([*nsenter_prefix(), *ask], check=True, stdout=subprocess.PIPE)
    return b'"broker"' in answer.stdout


def test_hub_is_adopted_under_a_new_dns_name(tmp_path):
    """Root signs the URL that the operator typed, and the certificate gains that name."""
    with name_server(HOME), running(tmp_path, "--url", "https://172.17.0.1:8443") as it:
        assert is_reachable(HOME)
        assert is_reachable("[2001:db8::5]")
        run_json(tmp_path, "edgectl", "fleet", "init", "shop", "--no-passphrase")
        adopt = ("hub", "adopt", "https://hub.lan:8443", "--fingerprint", it)
        signed = run_json(tmp_path, "edgectl", *adopt)
        assert signed["url"] == "https://hub.lan:8443"
        assert signed["broker"] == "mqtts://hub.lan:8883"
        assert run_json(tmp_path, "edgectl", "get", "nodes") == []
