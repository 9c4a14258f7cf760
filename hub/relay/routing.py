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
INITIATION, RESPONSE, COOKIE, TRANSPORT = 1, 2, 3, 4
HANDSHAKE_SIZES = {INITIATION: 148, RESPONSE: 92}
"""Handshake message type → its size in bytes; the last 32 bytes are two MACs."""
FIRST_SESSION_INDEX_SLICE, SECOND_SESSION_INDEX_SLICE = slice(4, 8), slice(8, 12)
"""Positions of the session indexes.

A handshake message starts with the sender's, all others with the receiver's; a response
has the receiver's second.
"""
MAX_SESSIONS = 64
MAX_UNKNOWN_SOURCE_ADDRESSES = 4
IDLE_CHECKS_UNTIL_INACTIVE = 14
"""Checks without traffic from both ends; each end sends a keepalive every 25 s."""


class PortRouter(Struct, kw_only=True):
    """Routing state of one relay port; ``keys`` are its two gateways' WireGuard public keys."""

    keys: tuple[bytes, bytes]
    confirmed: dict[int, Address] = field(default_factory=dict)
    """End (0 or 1) → its address, confirmed by a reply from the other end."""
    is_active: bool = False
    """Whether both ends sent traffic recently; updated by `check_activity`."""
    _recent_senders: set[int] = field(default_factory=set)
    """Ends that sent a packet since both were last seen."""
    _idle_checks: int = 0
    """Checks since both ends were last seen."""
    _unconfirmed: dict[int, Address] = field(default_factory=dict)
    """End → its latest address, not yet confirmed by a reply."""
    _sessions: dict[bytes, tuple[int, Address]] = field(default_factory=dict)
    """Session index → the end that chose it, and the address it came from."""
    _unknown_sources: dict[Address, None] = field(default_factory=dict)
    """Latest senders of unknown sessions; after a restart, all sessions are unknown."""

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
            self.is_active, self._idle_checks = True, 0
            self._recent_senders.clear()
        else:
            self._idle_checks += 1
            self.is_active &= self._idle_checks < IDLE_CHECKS_UNTIL_INACTIVE
        return self.is_active != before

    def _route_handshake(self, datagram: bytes, source: Address) -> tuple[Address, ...]:
        body = datagram[: -2 * WIREGUARD_MAC_BYTES]
        for receiver, key in enumerate(self.keys):
            if datagram[-2 * WIREGUARD_MAC_BYTES : -WIREGUARD_MAC_BYTES] == compute_wireguard_mac1(
                body, key
            ):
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


def compute_wireguard_mac1(body: bytes, key: bytes) -> bytes:
    """Return WireGuard's mac1 of a handshake message sent to the owner of a key."""
    secret = hashlib.blake2s(WIREGUARD_MAC1_LABEL + key).digest()
    return hashlib.blake2s(body, key=secret, digest_size=WIREGUARD_MAC_BYTES).digest()
