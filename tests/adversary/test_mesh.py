"""Fuzzes a site's simulated mesh with recorded, mutated, replayed and flooded datagrams.

The attacker has every datagram sent so far, and the keys of a non-member device. No device may
appear dead or moved, no forged data may be accepted, and each attempt must be counted under a
reason.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

import pytest

from edge.sealing import to_text
from netmesh import wire
from netmesh.cipher import PairwiseKeyCipher
from netmesh.gossip import GossipStore
from netmesh.transport import SendDatagram
from netmesh.view import Address, SiteMemberList
from netmesh.wire import AppMessage, GossipOnly, Hello, Payload, Ping
from tests.adversary import attack
from tests.support import mesh_net
from tests.support.builders import Device
from tests.support.mesh_net import Net

PART = 1.0
NAMES = ("n1", "n2", "n3")
STRANGER = Device("n9")
ELSEWHERE: Address = ("10.6.6.6", 9)
AT_ONCE = 20
FLIGHT = 0.01  # seconds; an attacker faster than the network needs no replay
REASONS = {"stranger", "forged", "flood", "other session", "replayed"}


@dataclass
class MeshFuzzer:
    """An attacker on the same LAN."""

    net: Net
    rng: Random
    recorded: list[tuple[float, str, bytes]] = field(default_factory=list)
    """Time, sender and datagram."""
    kinds: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Start recording."""
        self.cipher = PairwiseKeyCipher(STRANGER.mesh, STRANGER.sign)
        self.cipher.set_member_keys(self._roster())
        self.net.tap = self._record

    def attack(self, count: int) -> None:
        """Send ``count`` hostile datagrams while time advances."""
        for number in range(count):
            way = self.rng.choice(MUTATORS)
            self.kinds[way.__name__] = self.kinds.get(way.__name__, 0) + 1
            self.send(self.rng.choice(NAMES), way(self))
            if number % AT_ONCE == 0:
                self.net.run(0.05)

    def send(self, target: str, datagram: bytes) -> None:
        """Deliver a datagram; it is refused, and counted once."""
        machine = self.net.machines[target]
        before = machine.transport.refused.total()
        source = self.rng.choice((ELSEWHERE, None))
        effects = machine.receive(datagram, source, self.net.now)
        assert machine.transport.refused.total() == before + 1, "it was not counted"
        assert not [each for each in effects if isinstance(each, SendDatagram)][1:]
        self.net.act(target, effects)

    def noise(self) -> bytes:
        """Return random bytes."""
        return self.rng.randbytes(self.rng.randrange(wire.DATAGRAM_BYTES_MAX + 2))

    def headed(self) -> bytes:
        """Noise under the header of a member."""
        return self._some()[: wire.HEADER_BYTES] + self.noise()[:1000]

    def cut(self) -> bytes:
        """A datagram without its end."""
        data = self._some()
        return data[: self.rng.randrange(len(data))]

    def longer(self) -> bytes:
        """A datagram with something behind it."""
        return self._some() + self.noise()[:200] + b"."

    def flipped(self) -> bytes:
        """One to four bits of a datagram, changed."""
        data = bytearray(self._some())
        for place in self.rng.sample(range(len(data)), self.rng.randint(1, 4)):
            data[place] ^= 1 << self.rng.randrange(8)
        return bytes(data)

    def replayed(self) -> bytes:
        """Return a recorded datagram unchanged."""
        return self._some()

    def spliced(self) -> bytes:
        """The header of one on the content of another."""
        one, other = self._some(), self._some()
        middle = self.rng.choice((1, 9, 17, wire.HEADER_BYTES))
        spliced = one[:middle] + other[middle:]
        return spliced if spliced != other else other + b"."

    def foreign(self) -> bytes:
        """Return a datagram sealed with a non-member's key, under its own or a member's ID."""
        to = self.net.devices[self.rng.choice(NAMES)]
        who = self.rng.choice((STRANGER, *self.net.devices.values()))
        machine = self.net.machines[to.name]
        header = wire.DatagramHeader(
            hint=wire.hash_device_id(who.id),
            session=self.rng.randbytes(wire.SESSION_BYTES),
            count=self.rng.randrange(2**32),
        )
        plain = Payload(machine.transport.session, 0, 2**31, self._body(), self._gossip())
        sealed = wire.encode(plain)
        return self.cipher.seal(to.id, wire.encode_header(header), sealed)

    def _body(self) -> wire.MessageBody:
        return self.rng.choice((Hello(), GossipOnly(), Ping(1, 2), AppMessage(b"evil")))

    def _gossip(self) -> tuple[wire.Gossip, ...]:
        gossip = GossipStore(me=STRANGER.id, cipher=self.cipher, sequence=2**50)
        return (gossip.announce("web/web.1", b"evil"),)

    def _some(self) -> bytes:
        until = self.net.now - FLIGHT
        while True:
            at, _, data = self.rng.choice(self.recorded)
            if at < until:
                return data

    def _record(self, name: str, sent: SendDatagram) -> None:
        if sent.address != ELSEWHERE:  # replies to the attacker were seen by no member
            self.recorded.append((self.net.now, name, sent.datagram))

    def _roster(self) -> SiteMemberList:
        return mesh_net.roster((STRANGER, *self.net.devices.values()))


MUTATORS: tuple[Callable[[MeshFuzzer], bytes], ...] = (
    MeshFuzzer.noise,
    MeshFuzzer.headed,
    MeshFuzzer.cut,
    MeshFuzzer.longer,
    MeshFuzzer.flipped,
    MeshFuzzer.replayed,
    MeshFuzzer.replayed,
    MeshFuzzer.spliced,
    MeshFuzzer.foreign,
)


def site(seed: int) -> Net:
    """Return a connected mesh of three devices with real keys."""
    net = Net(count=3, seed=seed, is_sealed=True)
    net.run_until(net.is_whole, 30)
    return net


def record_traffic(net: Net, enemy: MeshFuzzer) -> None:
    """Generate legitimate traffic to mutate, including a restart."""
    net.say("n2", lambda machine: machine.announce("web/web.1", b"mine", net.now))
    net.say("n1", lambda machine: machine.send_message(net.devices["n3"].id, b"hi", net.now))
    net.run(2)
    net.kill("n3")
    net.start("n3")
    net.run_until(net.is_whole, 30)
    net.say("n1", lambda machine: machine.send_message(net.devices["n3"].id, b"ho", net.now))
    net.run(2)
    assert enemy.recorded


def assert_unaffected(net: Net) -> None:
    assert net.deaths() == []
    assert net.is_whole()
    assert net.mail == {"n1": [], "n2": [], "n3": [("n1", b"ho")]}
    for of in NAMES:
        view = net.machines[of].view(net.now)
        for who in NAMES:
            if of != who:
                device = net.devices[who].id
                expected = {"web/web.1": b"mine"} if who == "n2" else {}
                assert view.gossip[device] == expected
                assert view.peers[device].address == mesh_net.address(who)
        assert set(net.machines[of].transport.refused) <= REASONS


@pytest.mark.timeout(attack.WITHIN)
def test_the_mesh_accepts_datagrams_only_from_members(seed):
    kinds: set[str] = set()
    for rng, count in attack.episodes(seed, "mesh", PART):
        net = site(rng.randrange(2**32))
        enemy = MeshFuzzer(net=net, rng=rng)
        record_traffic(net, enemy)
        enemy.attack(count)
        net.run(2)
        assert_unaffected(net)
        kinds |= enemy.kinds.keys()
    assert kinds == {way.__name__ for way in MUTATORS}


@pytest.mark.parametrize("rate", [200, 2000])
def test_a_replay_flood_causes_no_false_failure_detection(seed, rate):
    """Replayed datagrams do not count against the real sender's rate limit."""
    net = site(seed % 2**32)
    enemy = MeshFuzzer(net=net, rng=Random(seed))
    net.run(3)
    old = [data for at, who, data in enemy.recorded if who == "n2"]
    for _ in range(3 * rate):
        net.machines["n1"].receive(enemy.rng.choice(old), None, net.now)
        net.run(1 / rate)
    assert net.deaths() == []
    assert "suspect" not in {state for _, state in net.states["n1", "n2"]}


def test_false_address_hints_do_not_hide_a_device(seed):
    """A forged discovery response only adds candidate addresses."""
    net = site(seed % 2**32)
    rng, n2 = Random(seed), net.devices["n2"].id
    net.kill("n2")
    net.kill("n3")
    net.kill("n1")
    net.start("n1")
    for _ in range(1000):
        place = (f"10.7.{rng.randrange(256)}.{rng.randrange(256)}", 8445)
        net.say("n1", lambda machine, at=place: machine.suggest_address(n2, at, net.now))
    net.sent.clear()
    net.run(10)
    assert net.sent["n1"] < 20_000
    net.start("n2")
    for neighbour in net.machines["n2"].neighbours.values():
        neighbour.handshake_at = float("inf")  # only n1 may make contact
    net.run_until(lambda: net.sees("n1", "n2") == "alive", 10)


def test_rejects_datagrams_from_another_fleets_device(seed):
    net = site(seed % 2**32)
    machine, twin = net.machines["n1"], Device("n2 of another fleet")
    cipher = PairwiseKeyCipher(twin.mesh, twin.sign)
    cipher.set_member_keys(mesh_net.roster((*net.devices.values(), twin)))
    header = wire.DatagramHeader(
        hint=wire.hash_device_id(net.devices["n2"].id), session=b"12345678", count=1
    )
    plain = wire.encode(Payload(machine.transport.session, 0, 0, Hello()))
    data = cipher.seal(net.devices["n1"].id, wire.encode_header(header), plain)
    before = machine.view(0.0)
    assert machine.receive(data, ("10.6.6.6", 9), net.now) == []
    assert machine.transport.refused["forged"] == 1
    assert machine.view(0.0) == before
    assert to_text(twin.mesh) not in repr(before)
