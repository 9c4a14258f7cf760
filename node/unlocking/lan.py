"""Carries an unlock request to a neighbour over TCP, and answers it there.

The mesh cannot carry it, because mesh messages also arrive through the broker. The caller sends
with the highest TTL, and the neighbour drops packets with a lower one (RFC 5082). That rules out
every router, also one that hides the caller behind a LAN address, as a container's host does.
The first byte arrives before that filter is set, so the caller must repeat a random challenge.
"""

import asyncio
import os
import socket
from collections.abc import Mapping
from contextlib import suppress

import msgspec

from edge import sealing
from edge.encryption import protocol
from edge.encryption.protocol import MESSAGE_MAX_BYTES, UnlockReply, UnlockRequest
from edge.util import decoding
from netmesh import addresses, netlink
from netmesh.view import Address, MeshView
from node.desired.agent import Agent
from node.device.device import Device
from node.unlocking.triggers import CONNECTION_PREFIX

TIMEOUT = 3.0  # seconds
CHALLENGE_BYTES = 16
LENGTH_BYTES = 2
TTL_MAX = 255
IP_MINTTL = 21  # linux/in.h
IPV6_MINHOPCOUNT = 73  # linux/in6.h


def neighbour_address(device: Device, view: MeshView, neighbour: str, port: int) -> Address | None:
    """Return where the mesh has reached a neighbour, or else its address in the failover plan."""
    peer = view.peers.get(neighbour)
    if peer and peer.address:
        return peer.address
    members = device.ledger.plan_members
    return next(((e.address, port) for e in members if e.device == neighbour and e.address), None)


async def ask_neighbour(address: Address | None, request: UnlockRequest) -> UnlockReply:
    """Return a neighbour's reply, which is empty if none has arrived."""
    if address is None:
        return UnlockReply()
    body = msgspec.json.encode(request)
    with suppress(OSError, EOFError):  # TimeoutError is an OSError
        async with asyncio.timeout(TIMEOUT):
            reader, writer = await asyncio.open_connection(*address)
            try:
                _set_ttl(writer.get_extra_info("socket"), socket.IP_TTL, socket.IPV6_UNICAST_HOPS)
                writer.write(CONNECTION_PREFIX)
                writer.write(await reader.readexactly(CHALLENGE_BYTES) + _frame(body))
                return decoding.try_decode(await _read_frame(reader), UnlockReply) or UnlockReply()
            finally:
                writer.close()
    return UnlockReply()


async def answer(agent: Agent, reader: asyncio.StreamReader, descriptor: int) -> None:
    """Answer the request on a connection, if it comes from the LAN. The caller limits the time."""
    with socket.socket(fileno=os.dup(descriptor)) as connection:
        local = connection.getsockname()[0]
        remote = connection.getpeername()[0]
        if not addresses.is_on_same_lan(netlink.read_network_state(), local, remote):
            return
        _set_ttl(connection, IP_MINTTL, IPV6_MINHOPCOUNT)
        challenge = os.urandom(CHALLENGE_BYTES)
        connection.sendall(challenge)  # both messages fit into an empty buffer
        if await reader.readexactly(CHALLENGE_BYTES) != challenge:
            return
        if request := decoding.try_decode(await _read_frame(reader), UnlockRequest):
            connection.sendall(_frame(msgspec.json.encode(_build_reply(agent, request))))


def _build_reply(agent: Agent, request: UnlockRequest) -> UnlockReply:
    """Return the reply, and record an unlock, which a stolen or revoked device does not report."""
    keys = _own_keys(agent.device)
    ledger = agent.ledger
    reply = protocol.answer_as_neighbour(request, keys, ledger)
    if reply.sealed_key and not protocol.is_from_unlocked_device(
        request, ledger, keys[request.unlocker]
    ):
        name = ledger.members[request.device].member.name
        agent.emit_event("neighbour-unlocked", name, f"{agent.device.name} unlocked {name}")
    return reply


def _own_keys(device: Device) -> Mapping[str, sealing.SigningKey | sealing.OpeningKey]:
    identity = device.identity
    return {
        sealing.exchange_of(identity.public.sign): identity.sign,
        identity.public.seal: identity.seal,  # it opens nothing while the device is locked
    }


def _set_ttl(connection: socket.socket, ipv4_option: int, ipv6_option: int) -> None:
    if connection.family == socket.AF_INET6:
        connection.setsockopt(socket.IPPROTO_IPV6, ipv6_option, TTL_MAX)
    else:
        connection.setsockopt(socket.IPPROTO_IP, ipv4_option, TTL_MAX)


def _frame(body: bytes) -> bytes:
    return len(body).to_bytes(LENGTH_BYTES) + body


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    length = int.from_bytes(await reader.readexactly(LENGTH_BYTES))
    return await reader.readexactly(length) if length <= MESSAGE_MAX_BYTES else b""
