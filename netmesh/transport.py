"""The mesh transport: sessions, encryption, routing and piggybacked gossip.

It makes no membership decisions. Every datagram that it returns is authentic, fresh and
well-formed; rejecting any other costs one table lookup or one failed decryption.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from random import Random

import msgspec

from edge.util import units
from netmesh import wire
from netmesh.cipher import Cipher
from netmesh.gossip import GossipStore
from netmesh.neighbour import Neighbour, Route
from netmesh.view import Address
from netmesh.wire import DatagramHeader, Forward, Gossip, GossipOnly, Hello, MessageBody, Payload

HELLO_REPLY_INTERVAL = 0.2  # seconds between replies to a wrong session id
PIGGYBACKED_GOSSIP_BYTES = 420  # gossip added to another message
GOSSIP_DATAGRAM_BYTES = 900  # small enough for the datagram to be forwarded


class SendDatagram(msgspec.Struct, frozen=True, kw_only=True):
    """An instruction to the I/O layer: send a datagram to a UDP address."""

    datagram: bytes
    address: Address
    is_confirmed: bool = False
    """Whether the peer is known to reply from this address, so the kernel can skip ARP probes."""


class SendViaMqttBroker(msgspec.Struct, frozen=True, kw_only=True):
    """An instruction to the I/O layer: send a datagram to a device through the MQTT broker."""

    datagram: bytes
    device: str


SendInstruction = SendDatagram | SendViaMqttBroker


class ReceivedDatagram(msgspec.Struct, frozen=True, kw_only=True):
    """An accepted datagram: its sender, its payload and the route that it took."""

    sender: Neighbour
    payload: Payload
    route: Route
    is_first: bool
    """Whether this is the first datagram received since the sender (re)started its session."""


@dataclass(slots=True, kw_only=True)
class MeshTransport:
    """Encrypts, routes and validates this device's datagrams to and from its neighbours."""

    me: str
    rng: Random
    cipher: Cipher
    gossip: GossipStore
    neighbours: Mapping[str, Neighbour]
    flags: int = wire.FLAG_ANSWERS_QUERIES
    incarnation: int = 0
    session: bytes = b""
    count: int = 0
    by_id_hash: dict[bytes, Neighbour] = field(default_factory=dict)
    refused: Counter[str] = field(default_factory=Counter)
    """Counts of rejected datagrams, by reason."""

    def __post_init__(self) -> None:
        """Choose a random session id for this run of the transport."""
        self.session = self.rng.randbytes(wire.SESSION_BYTES)

    def send(
        self,
        to: Neighbour,
        body: MessageBody,
        route: Route | None,
        room: int = PIGGYBACKED_GOSSIP_BYTES,
        gossip: tuple[Gossip, ...] = (),
    ) -> list[SendInstruction]:
        """Return the send instructions for a message to a peer; none if there is no route."""
        if route is None:
            return []
        forwarder = self.neighbours.get(route.device) if route.via == "peer" else None
        if route.via == "peer" and (forwarder is None or not forwarder.has_session):
            return []
        datagram = self._datagram(to, body, (*gossip, *self.gossip.take(room)), to.session.id)
        if forwarder is not None:
            return self.send(forwarder, Forward(to.id_hash, datagram), forwarder.direct_route, 0)
        if route.via == "broker":
            return [SendViaMqttBroker(datagram=datagram, device=to.device)]
        if not route.address:
            return []
        is_confirmed = to.failure_check is None and to.is_alive_at_address(route.address)
        return [SendDatagram(datagram=datagram, address=route.address, is_confirmed=is_confirmed)]

    def send_gossip(
        self, to: Neighbour, gossip: Iterable[Gossip], now: float
    ) -> list[SendInstruction]:
        """Return the send instructions for this gossip, in as many datagrams as needed."""
        sent: list[SendInstruction] = []
        for batch in units.batch_by_size(gossip, wire.encoded_size, GOSSIP_DATAGRAM_BYTES):
            sent += self.send(to, GossipOnly(), to.route(now), 0, batch)
        return sent

    def decrypt_datagram(
        self, datagram: bytes, route: Route, now: float
    ) -> ReceivedDatagram | list[SendInstruction]:
        """Decrypt and validate a datagram; if it is rejected, return any replies to send."""
        header = wire.decode_header(datagram)
        sender = self.by_id_hash.get(header.hint) if header else None
        if header is None or sender is None:
            return self._refuse("stranger")
        content = self.cipher.open(sender.device, datagram)
        payload = None if content is None else wire.decode(content)
        if payload is None:
            return self._refuse("forged")
        if payload.session != self.session:
            self.refused["other session"] += 1
            return self._reply_hello(sender, header.session, route, now)
        is_first = sender.session.id != header.session
        if not sender.session.accept_unless_replayed(header.session, header.count):
            return self._refuse("replayed")
        if not sender.session.bucket.take(now):  # last, so replays cannot drain the bucket
            return self._refuse("flood")
        return ReceivedDatagram(sender=sender, payload=payload, route=route, is_first=is_first)

    def _reply_hello(
        self, to: Neighbour, session: bytes, route: Route, now: float
    ) -> list[SendInstruction]:
        """Send this device's session id to a peer that used a wrong one.

        The datagram may be a replay, so only the time of this reply is recorded.
        """
        if now - to.hello_replied_at < HELLO_REPLY_INTERVAL or session in to.session.past:
            return []
        to.hello_replied_at = now
        datagram = self._datagram(to, Hello(), (), session)
        if route.via == "broker":
            return [SendViaMqttBroker(datagram=datagram, device=to.device)]
        if route.via == "direct" and route.address:
            return [SendDatagram(datagram=datagram, address=route.address)]
        forwarder = self.neighbours.get(route.device)
        if forwarder is None or not forwarder.has_session:
            return []
        return self.send(forwarder, Forward(to.id_hash, datagram), forwarder.direct_route, 0)

    def _datagram(
        self, to: Neighbour, body: MessageBody, gossip: tuple[Gossip, ...], session: bytes
    ) -> bytes:
        flags = self.flags
        if to.stalls.stalled_at is not None:
            flags |= wire.FLAG_LINK_STALLED
        payload = Payload(session, flags, self.incarnation, body, gossip)
        header = DatagramHeader(wire.hash_device_id(self.me), self.session, self.count)
        self.count += 1
        if self.count == 2**32:
            self.session = self.rng.randbytes(wire.SESSION_BYTES)
            self.count = 0
        return self.cipher.seal(to.device, wire.encode_header(header), wire.encode(payload))

    def _refuse(self, reason: str) -> list[SendInstruction]:
        self.refused[reason] += 1
        return []
