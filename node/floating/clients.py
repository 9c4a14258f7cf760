"""The holder's long-lived TCP connections, which it gossips so that its successor can reset them.

A client that only listens would otherwise wait for its keepalive to fail.
"""

import struct
from collections.abc import Iterable
from ipaddress import IPv4Address

from msgspec import Struct, field

from netmesh.view import MeshView
from netmesh.wire import GOSSIP_BODY_MAX
from node.network.stale_connections import Connection

GOSSIP_KEYS = tuple(f"=clients{number}" for number in range(16))
CLIENT = struct.Struct("!IHH")  # the client's address and port, and the port that it called
CLIENTS_PER_ENTRY = GOSSIP_BODY_MAX // CLIENT.size


class ClientList(Struct):
    """Keeps each connection in the same gossip entry, so that a change rewrites few entries."""

    _previous: set[bytes] | None = None
    _entries: dict[str, list[bytes]] = field(default_factory=dict)

    def update(self, connections: Iterable[Connection]) -> dict[str, bytes]:
        """Return the entries for the connections that the previous call has also seen.

        The first call takes all, because they may date from before a restart of the daemon.
        """
        current = {
            CLIENT.pack(int(IPv4Address(each.caller)), each.caller_port, each.port)
            for each in connections
            if _is_client(IPv4Address(each.caller))
        }
        lasting = current if self._previous is None else current & self._previous
        new = sorted(lasting.difference(*self._entries.values()))
        self._previous = current
        for key in GOSSIP_KEYS:
            entry = [each for each in self._entries.get(key, ()) if each in current]
            while new and len(entry) < CLIENTS_PER_ENTRY:
                entry.append(new.pop())
            self._entries[key] = entry
        return {key: b"".join(entry) for key, entry in self._entries.items()}


def read_connections(view: MeshView, address: str) -> list[Connection]:
    """Return the connections that the neighbours have listed."""
    bodies = (view.gossip_body(device, key) for device in view.peers for key in GOSSIP_KEYS)
    packed = b"".join(body for body in bodies if not len(body) % CLIENT.size)
    return [
        Connection(
            protocol="tcp",
            caller=str(IPv4Address(caller)),
            caller_port=caller_port,
            destination=address,
            port=port,
            backend="",
            backend_port=0,
        )
        for caller, caller_port, port in CLIENT.iter_unpack(packed)
        if _is_client(IPv4Address(caller))
    ]


def _is_client(caller: IPv4Address) -> bool:
    """Leave out loopback and the containers, whose addresses mean nothing on another device."""
    return not (caller.is_loopback or caller.is_reserved)
