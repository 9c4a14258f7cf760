"""Opens the connection of a sync: both devices authenticate, and the receiver accepts or refuses.

After `CONNECTION_PREFIX`, the receiver sends a new X25519 key, and the sender its device ID and a
new key. The session keys derive from these and from the devices' enrolled mesh keys, so recorded
traffic stays secret even if a device is stolen later. The replication processes then take over the
socket, so nothing here may read ahead.

A thief can read the mesh key of an encrypted device. If either device is encrypted, the session
keys therefore also derive from the two ``seal`` keys, which a locked device lacks.
"""

import asyncio
import os
import socket
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from edge import sealing
from edge.encryption.labels import is_encrypted
from edge.errors import EdgeError, TemporaryError, WireError
from edge.names import KeyText, Short
from edge.sealing import PairKey, SecretKey
from edge.util import decoding
from node.desired.agent import Agent
from node.replication.engine.jobs import MESSAGE_MAX_BYTES
from node.replication.model.orders import SyncOffer
from node.replication.triggers import CONNECTION_PREFIX

GREETING_MAX_BYTES = 512
NONCE = bytes(24)
"""A fixed nonce is safe, because each key encrypts a single message."""
OLD_SENDER_REFUSAL = (
    "it is encrypted, and this device's edge-node is too old; run `edgectl upgrade`"
)


class Greeting(Struct, frozen=True, array_like=True):
    """A device's ID and its key for this connection."""

    device: Short
    key: KeyText


class OfferAnswer(Struct, frozen=True, array_like=True):
    """The receiver's answer to an offer."""

    refusal: Annotated[str, Meta(max_length=1000)] = ""
    is_temporary: bool = False


class Session:
    """One connection before the sync. Methods raise `OSError` or `EdgeError`."""

    def __init__(self, agent: Agent, connection: socket.socket) -> None:
        connection.setblocking(False)  # noqa: FBT003 - the socket API
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in (
            (socket.TCP_KEEPIDLE, 10),
            (socket.TCP_KEEPINTVL, 5),
            (socket.TCP_KEEPCNT, 4),
        ):
            connection.setsockopt(socket.IPPROTO_TCP, option, value)
        self.connection = connection
        self.peer = ""
        self._agent = agent
        self._private = os.urandom(32)
        self._secret = b""
        self._seal_secret = b""
        self._greeting = Greeting(agent.ledger.me, sealing.exchange_public(self._private))
        self._static: PairKey | None = None

    def key(self, purpose: str) -> bytes:
        """Return the session's key for one purpose."""
        assert self._static is not None  # noqa: S101 - the greetings have been exchanged
        context = f"tutti replication {purpose}\n".encode()
        return self._static.derive(context + self._secret + self._seal_secret)

    async def make_offer(self, peer: str, offer: SyncOffer) -> OfferAnswer:
        """Offer a sync to a neighbour, and return its answer."""
        await asyncio.get_running_loop().sock_sendall(self.connection, CONNECTION_PREFIX)
        theirs = _decode(await self._read_message(GREETING_MAX_BYTES), Greeting)
        if theirs.device != peer:
            raise WireError("another device has its address")
        await self._send_message(msgspec.msgpack.encode(self._greeting))
        self._derive(theirs, (self._greeting, theirs))
        await self._send_sealed("offer", offer)
        return await self._read_sealed("answer", OfferAnswer)

    async def read_offer(self) -> SyncOffer:
        """Authenticate the sender, and return its offer."""
        await self._send_message(msgspec.msgpack.encode(self._greeting))
        theirs = _decode(await self._read_message(GREETING_MAX_BYTES), Greeting)
        self._derive(theirs, (theirs, self._greeting))
        try:
            return await self._read_sealed("offer", SyncOffer)
        except WireError:
            # UNTIL 0.8.0: a sender of 0.6.0 omits the seal keys, and can read only this refusal.
            if self._seal_secret:
                self._seal_secret = b""
                await self.answer(WireError(OLD_SENDER_REFUSAL))
            raise

    async def answer(self, refusal: EdgeError | None = None) -> None:
        """Accept the offer, or refuse it."""
        text = str(refusal or "")[:1000]
        await self._send_sealed("answer", OfferAnswer(text, isinstance(refusal, TemporaryError)))

    def _derive(self, theirs: Greeting, greetings: tuple[Greeting, Greeting]) -> None:
        ledger = self._agent.ledger
        member = ledger.members.get(theirs.device)
        is_neighbour = ledger.site_of(theirs.device) == ledger.site_of(ledger.me)
        if member is None or ledger.is_revoked(theirs.device) or not is_neighbour:
            raise WireError("the other device is not a member of this site")
        self.peer = theirs.device
        self._secret = PairKey(self._private, theirs.key).derive(msgspec.msgpack.encode(greetings))
        identity = self._agent.device.identity
        self._static = PairKey(identity.mesh, member.member.keys.mesh)
        if any(is_encrypted(ledger.labels_of(each)) for each in (ledger.me, theirs.device)):
            seal_pair = identity.seal.pair_key(member.member.keys.seal)
            self._seal_secret = seal_pair.derive(b"tutti replication\n" + self._secret)

    async def _send_sealed(self, purpose: str, message: Struct) -> None:
        box = SecretKey(self.key(purpose)).seal(NONCE, msgspec.msgpack.encode(message))
        await self._send_message(box)

    async def _read_sealed[MessageT](self, purpose: str, shape: type[MessageT]) -> MessageT:
        box = await self._read_message(MESSAGE_MAX_BYTES // 2)
        if (content := SecretKey(self.key(purpose)).open(NONCE, box)) is None:
            raise WireError("the other device did not prove its identity")
        return _decode(content, shape)

    async def _send_message(self, body: bytes) -> None:
        await asyncio.get_running_loop().sock_sendall(self.connection, len(body).to_bytes(4) + body)

    async def _read_message(self, at_most: int) -> bytes:
        if (size := int.from_bytes(await self._read(4))) > at_most:
            raise WireError("the other device sent an invalid message")
        return await self._read(size)

    async def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            part = await asyncio.get_running_loop().sock_recv(self.connection, size - len(data))
            if not part:
                raise ConnectionError("closed the connection; its edge-node may be too old")
            data += part
        return data


def _decode[MessageT](content: bytes, shape: type[MessageT]) -> MessageT:
    return decoding.decode(
        content, shape, "cannot decode the other device's message", codec=decoding.MSGPACK
    )
