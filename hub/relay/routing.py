"""Routes WireGuard packets between the two site gateways that share a relay port.

The packets are encrypted. A handshake message carries a MAC (mac1) that requires the
receiver's public key, and a session index that replies are addressed to, so a reply can
be routed wherever the peer is. A gateway's address is trusted only once its peer
replies to it there: an attacker who replays its packets takes over neither its address
nor its traffic.
"""

import hashlib

from msgspec import Struct, field

Address = tuple[str, int]
WIREGUARD_MAC1_LABEL = b"mac1----"
WIREGUARD_MAC_BYTES = 16
INITIATION = 1
RESPONSE = 2
COOKIE = 3
TRANSPORT = 4
HANDSHAKE_SIZES = {INITIATION: 148, RESPONSE: 92}
"""The size in bytes of each WireGuard handshake message, including the two MACs at its end."""
FIRST_SESSION_INDEX_SLICE, SECOND_SESSION_INDEX_SLICE = slice(4, 8), slice(8, 12)
"""The byte ranges of the session indexes in a WireGuard message.

The first index is the sender's in a handshake message, and the receiver's in all other messages.
A handshake response also has a second index, which is the receiver's.
"""
MAX_SESSIONS = 64
MAX_UNKNOWN_SOURCE_ADDRESSES = 4
IDLE_CHECKS_UNTIL_INACTIVE = 14
"""Activity checks without two-way traffic until a relay port counts as inactive.

This spans more than two of the keepalives that each gateway sends every 25 s.
"""


class PortRouter(Struct, kw_only=True):
    """Routing state of one relay port; ``keys`` are its two gateways' WireGuard public keys."""

    keys: tuple[bytes, bytes]
    confirmed: dict[int, Address] = field(default_factory=dict)
    """The address of each gateway (0 or 1), once the other gateway has replied to it."""
    is_active: bool = False
    """Whether both gateways sent traffic recently."""
    _recent_senders: set[int] = field(default_factory=set)
    """The gateways (0 or 1) that sent a packet since two-way traffic was last recorded."""
    _idle_checks: int = 0
    """The number of activity checks since two-way traffic was last recorded."""
    _unconfirmed: dict[int, Address] = field(default_factory=dict)
    """The latest source address of each gateway (0 or 1), not yet confirmed by a reply."""
    _sessions: dict[bytes, tuple[int, Address]] = field(default_factory=dict)
    """For each WireGuard session index, the gateway (0 or 1) that chose it and its address."""
    _unknown_sources: dict[Address, None] = field(default_factory=dict)
    """Addresses that recently sent packets of unknown WireGuard sessions, as after a restart."""

    def route(self, datagram: bytes, source: Address) -> tuple[Address, ...]:
        """Return the addresses to forward a datagram to."""
        kind = datagram[0] if datagram else 0
        if len(datagram) == HANDSHAKE_SIZES.get(kind):
            return self._route_handshake(datagram, source)
        if kind in {COOKIE, TRANSPORT}:
            return self._route_reply(datagram[FIRST_SESSION_INDEX_SLICE], source)
        return ()

    def update_is_active(self) -> bool:
        """Check whether both gateways still send traffic; return whether `is_active` changed."""
        before = self.is_active
        if len(self._recent_senders) == len(self.keys):
            self.is_active = True
            self._idle_checks = 0
            self._recent_senders.clear()
        else:
            self._idle_checks += 1
            self.is_active &= self._idle_checks < IDLE_CHECKS_UNTIL_INACTIVE
        return self.is_active != before

    def _route_handshake(self, datagram: bytes, source: Address) -> tuple[Address, ...]:
        body = datagram[: -2 * WIREGUARD_MAC_BYTES]
        mac1 = datagram[len(body) : -WIREGUARD_MAC_BYTES]
        for receiver, key in enumerate(self.keys):
            if mac1 == wireguard_mac1(body, key):
                self._record_session(datagram[FIRST_SESSION_INDEX_SLICE], 1 - receiver, source)
                if datagram[0] == RESPONSE:
                    return self._route_reply(datagram[SECOND_SESSION_INDEX_SLICE], source)
                return self._candidate_addresses(receiver, source)
        return ()

    def _record_session(self, index: bytes, end: int, source: Address) -> None:
        """Record which gateway owns a WireGuard session index; the first sender keeps it."""
        self._unconfirmed[end] = source
        self._sessions.setdefault(index, (end, source))
        if len(self._sessions) > MAX_SESSIONS:
            confirmed = self.confirmed.values()
            unconfirmed = (each for each, (_, at) in self._sessions.items() if at not in confirmed)
            del self._sessions[next(unconfirmed, next(iter(self._sessions)))]

    def _route_reply(self, index: bytes, source: Address) -> tuple[Address, ...]:
        """Route a reply to the gateway that owns a session index, confirming its address."""
        if index not in self._sessions:
            self._unknown_sources.pop(source, None)
            self._unknown_sources[source] = None
            if len(self._unknown_sources) > MAX_UNKNOWN_SOURCE_ADDRESSES:
                del self._unknown_sources[next(iter(self._unknown_sources))]
            return ()
        end, address = self._sessions[index]
        self._recent_senders.add(1 - end)
        if self.confirmed.get(1 - end, source) == source:
            self.confirmed[end] = address
        else:
            self._unconfirmed[1 - end] = source
        return (address,)

    def _candidate_addresses(self, end: int, source: Address) -> tuple[Address, ...]:
        """Return the addresses at which one of the two gateways may be reachable."""
        addresses = (self.confirmed.get(end), self._unconfirmed.get(end))
        targets = dict.fromkeys(each for each in addresses if each) or self._unknown_sources
        return tuple(each for each in targets if each != source)


def wireguard_mac1(body: bytes, key: bytes) -> bytes:
    """Return WireGuard's mac1 of a handshake message sent to the owner of a key."""
    secret = hashlib.blake2s(WIREGUARD_MAC1_LABEL + key).digest()
    return hashlib.blake2s(body, key=secret, digest_size=WIREGUARD_MAC_BYTES).digest()
