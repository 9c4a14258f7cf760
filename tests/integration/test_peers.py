"""Discovery of neighbours by mDNS, including forged answers on the same LAN."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import Empty, Queue
from threading import Thread

import pytest

from tests.support.lan import ip

ROOT = Path(__file__).parents[2]
ONE, OTHER = (f"tutti-peers-{side}-{os.getpid()}" for side in ("one", "two"))
ADDRESSES = {ONE: "10.231.78.1", OTHER: "10.231.78.2"}
FIRST, SECOND = "d-" + "1" * 24, "d-" + "2" * 24
SECOND_AT = f"{SECOND} 10.231.78.2 8445"

FORGER = """
import random, socket, sys, time
from zeroconf import DNSAddress, DNSOutgoing, DNSPointer, DNSService, DNSText, const

service, victims, lasting = "_tutti-node._tcp.local.", sys.argv[2:], float(sys.argv[1])
out = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
out.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF,
               socket.inet_aton("10.231.78.2"))
out.bind(("10.231.78.2", 0))
ours = const._CLASS_IN | const._CLASS_UNIQUE
began, count = time.monotonic(), 0
def tell(who, ttl):
    name, host = f"{who}.{service}", f"{who}.local."
    text = b"\\x10" + b"fleet=shop-liars" + bytes([255]) + b"x" * 255
    dns = DNSOutgoing(const._FLAGS_QR_RESPONSE | const._FLAGS_AA)
    for each in (
        DNSPointer(service, const._TYPE_PTR, const._CLASS_IN, ttl, name),
        DNSService(name, const._TYPE_SRV, ours, ttl, 0, 0, 8445, host),
        DNSText(name, const._TYPE_TXT, ours, ttl, text * 4),
        DNSAddress(host, const._TYPE_A, ours, ttl, random.randbytes(4)),
    ):
        dns.add_answer_at_time(each, 0)
    for packet in dns.packets():
        out.sendto(packet, ("224.0.0.251", 5353))
while time.monotonic() - began < lasting:
    count += 1
    who = random.choice([*victims, f"d-{count:024}"])
    tell(who, random.choice((0, 120, 2**31 - 1)))
    time.sleep(1 / 200)  # 800 records a second
for who in victims:
    tell(who, 2**31 - 1)  # what is believed last is to be believed for 68 years
print(count)
"""


@pytest.fixture(scope="module", autouse=True)
def cable() -> Iterator[None]:
    """Two namespaces joined by a veth pair."""
    for namespace in ADDRESSES:
        ip("netns", "add", namespace)
    try:
        ends = ("type", "veth", "peer", "name", "eth0", "netns", OTHER)
        ip("-n", ONE, "link", "add", "eth0", *ends)
        for namespace, address in ADDRESSES.items():
            ip("-n", namespace, "link", "set", "lo", "up")
            ip("-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")
            ip("-n", namespace, "link", "set", "eth0", "up")
        yield
    finally:
        for namespace in ADDRESSES:
            ip("netns", "delete", namespace)


class MdnsBrowser:
    """An mDNS browser process and its output so far."""

    def __init__(self, namespace: str, device: str) -> None:
        enter = ["nsenter", f"--net=/run/netns/{namespace}", sys.executable]
        self.process = subprocess.Popen(
            [*enter, "-m", "netmesh.mdns.browser", "shop", device, "8445"],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.lines: Queue[str] = Queue()
        self.reading = Thread(target=self._read, daemon=True)
        self.reading.start()

    def _read(self) -> None:
        for line in self.process.stdout or ():
            self.lines.put(line.strip())

    def ask(self, *devices: str) -> None:
        """Set the devices to search for."""
        assert self.process.stdin
        self.process.stdin.write(" ".join(devices) + "\n")
        self.process.stdin.flush()

    def next(self, within: float) -> str:
        """The next line, "" for none."""
        try:
            return self.lines.get(timeout=within)
        except Empty:
            return ""

    def all(self) -> list[str]:
        """Return the lines printed so far."""
        return [self.lines.get() for _ in range(self.lines.qsize())]

    def memory(self) -> int:
        """Resident bytes."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        (line,) = (x for x in status.splitlines() if x.startswith("VmRSS"))
        return int(line.split()[1]) * 1024

    def end(self) -> None:
        """Close its input, and wait until it is gone."""
        assert self.process.stdin
        self.process.stdin.close()
        self.process.wait(15)


@contextmanager
def mdns_browser(namespace: str, device: str) -> Iterator[MdnsBrowser]:
    """Run an mDNS browser for the duration of the block."""
    browser = MdnsBrowser(namespace, device)
    try:
        yield browser
    finally:
        browser.process.kill()
        browser.reading.join()
        with browser.process:  # closes its pipes
            pass


def test_two_devices_find_each_other():
    """The browser exits when its stdin is closed."""
    with mdns_browser(ONE, FIRST) as one, mdns_browser(OTHER, SECOND) as other:
        one.ask(SECOND)
        other.ask(FIRST)
        assert one.next(10) == SECOND_AT
        assert other.next(10) == f"{FIRST} 10.231.78.1 8445"
        one.end()
        assert one.process.returncode == 0


def test_reports_only_requested_devices():
    with mdns_browser(ONE, FIRST) as one, mdns_browser(OTHER, SECOND):
        one.ask("d-" + "3" * 24)
        assert one.next(4) == ""


def test_finds_a_device_on_an_ipv6_only_lan():
    for namespace, address in ((ONE, "fd00:78::1"), (OTHER, "fd00:78::2")):
        ip("-n", namespace, "-4", "address", "flush", "dev", "eth0")
        added = ("address", "add", f"{address}/64", "dev", "eth0", "nodad")
        ip("-n", namespace, *added)
    try:
        with mdns_browser(ONE, FIRST) as one, mdns_browser(OTHER, SECOND) as other:
            one.ask(SECOND)
            other.ask(FIRST)
            assert one.next(10) == f"{SECOND} fd00:78::2 8445"
            assert other.next(10) == f"{FIRST} fd00:78::1 8445"
    finally:
        for namespace, address in ADDRESSES.items():
            ip("-n", namespace, "-6", "address", "flush", "dev", "eth0", "scope", "global")
            ip("-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")


@pytest.mark.long
def test_finds_a_device_that_starts_later():
    with mdns_browser(ONE, FIRST) as one:
        one.ask(SECOND)
        assert one.next(3) == ""
        with mdns_browser(OTHER, SECOND):
            assert one.next(20) == SECOND_AT


@pytest.mark.long
def test_forged_answers_use_bounded_memory_and_output():
    """Foreign TXT, our own name, goodbyes, years of TTL: 48,000 records a minute."""
    lie = ["nsenter", f"--net=/run/netns/{OTHER}", sys.executable, "-c", FORGER]
    liar = subprocess.Popen([*lie, "15", FIRST, SECOND], cwd=ROOT)
    try:
        with mdns_browser(ONE, FIRST) as one, mdns_browser(OTHER, SECOND):
            one.ask(SECOND)
            liar.wait(30)
            lines = one.all()
            assert len(lines) < 100
            assert all(line.split()[0] == SECOND for line in lines)
            assert one.process.poll() is None
            assert one.memory() < 64 * 1024 * 1024
            one.ask(SECOND, "d-" + "3" * 24)
            # Forged addresses may come first; an address is only a hint.
            assert any(one.next(90) == SECOND_AT for _ in range(100))
            one.end()
    finally:
        liar.kill()
        liar.wait()


@pytest.mark.long
def test_waits_for_the_network_to_come_up():
    ip("-n", ONE, "link", "set", "eth0", "down")
    try:
        with mdns_browser(ONE, FIRST) as one:
            one.ask(SECOND)
            assert one.next(3) == ""
            assert one.process.poll() is None
            ip("-n", ONE, "link", "set", "eth0", "up")
            with mdns_browser(OTHER, SECOND):
                assert one.next(20) == SECOND_AT
    finally:
        ip("-n", ONE, "link", "set", "eth0", "up")
