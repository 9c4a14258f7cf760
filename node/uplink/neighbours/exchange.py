"""Exchanges signed documents with neighbouring devices over the site's gossip mesh.

A device without a hub may have been off, moved or restored from a backup, while its
neighbours learned of a new hub, deployments, revocations or removals. It asks them
periodically; they need no hub either. This is the I/O around `sync_client` and
`sync_server`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from netmesh.view import MeshView
from node.desired.agent import Agent
from node.uplink.neighbours import messages, sync_server
from node.uplink.neighbours.messages import ChunkReply, ChunkRequest, VersionsReply, VersionsRequest
from node.uplink.neighbours.retries import RequestRetrier
from node.uplink.neighbours.sync_client import OutgoingRequest, SyncClient


class SyncTransport(Protocol):
    """The part of `netmesh.mesh` that document sync uses."""

    @property
    def view(self) -> MeshView:
        """Return the latest membership view of the site."""

    def send_message(self, device: str, body: bytes) -> None:
        """Send one message, best effort."""


@dataclass(slots=True, kw_only=True)
class DocumentSync:
    """Exchanges signed documents with neighbours over the mesh; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    mesh: SyncTransport
    rng: Random
    clock: Callable[[], float]
    call_later: Callable[[float, Callable[[], None]], object]
    """Schedules a callback after a number of seconds."""
    on_bundle: Callable[[bytes], None]
    """Receives each fetched batch of signed documents."""
    _client: SyncClient = field(init=False)
    _retrier: RequestRetrier = field(init=False)
    _served: tuple[tuple[str, tuple[int, ...]], bytes] | None = None
    """The documents that a neighbour is downloading, cached between chunks."""

    def __post_init__(self) -> None:
        self._client = SyncClient(rng=self.rng, held=self._stored_versions)
        self._retrier = RequestRetrier(
            send=self.mesh.send_message, call_later=self.call_later, on_timeout=self._on_timeout
        )

    def start_sync_if_due(self, *, has_hub: bool) -> None:
        """Start a sync round if one is due; called every few seconds."""
        self._served = None
        peers = self.mesh.view.peers.values()
        alive = [each.device for each in peers if each.state == "alive"]
        if ahead := set[str]().union(*self.agent.layouts.neighbours_ahead().values()) & {*alive}:
            alive = sorted(ahead)
            self._client.make_due()  # the site's new replicas wait for this device
        self._send(
            self._client.start_sync_round(alive, self.clock(), has_hub=has_hub), is_first=True
        )

    def handle_message(self, device: str, body: bytes) -> bool:
        """Handle a neighbour's message; return False if it is not a sync message."""
        message = messages.decode(body)
        match message:
            case None:
                return False
            case VersionsRequest():
                ledger = self.agent.ledger
                missing = self.agent.device.store.missing
                streams = sync_server.newer_document_names(message.held, ledger, missing, device)
                answer = messages.encode(VersionsReply(message.number, streams))
                self.mesh.send_message(device, answer)
            case ChunkRequest():
                chunk = sync_server.build_chunk_reply(message, self._bundle_for(device, message))
                self.mesh.send_message(device, messages.encode(chunk))
            case _:
                self._on_reply(device, message)
        return True

    def _stored_versions(self) -> messages.DocumentVersions:
        agent = self.agent
        versions = sync_server.documents_to_sync(agent.ledger, agent.device.store.missing)
        # The hub withholds a changed record until this device's turn.
        return tuple(e for e in versions if not (agent.has_uplink and e[0].startswith("record/")))

    def _bundle_for(self, device: str, request: ChunkRequest) -> bytes:
        """Return the requested signed documents, or b"" if the neighbour may not have them."""
        if not sync_server.may_peer_fetch_document(device, request.stream, self.agent.ledger):
            return b""
        key = (request.stream, request.above)
        if self._served is None or self._served[0] != key:
            ledger = self.agent.ledger
            envelopes = self.agent.device.store.envelopes
            self._served = (key, sync_server.build_document_batch(request, ledger, envelopes))
        return self._served[1]

    def _on_reply(self, device: str, reply: VersionsReply | ChunkReply) -> None:
        """Deliver the documents fetched from a neighbour, and continue syncing."""
        request = self._client.request
        bundle = self._client.handle_reply(device, reply)
        if self._client.request is request:
            return  # a duplicate, or not the reply to the open request
        self._retrier.stop()
        self._send(self._client.next_request_to_send(self.clock()), is_first=False)
        if bundle:
            self.on_bundle(bundle)
            if not self._client.is_busy:
                self.start_sync_if_due(has_hub=False)

    def _on_timeout(self) -> None:
        self._client.give_up()
        self._send(self._client.next_request_to_send(self.clock()), is_first=False)

    def _send(self, outgoing: OutgoingRequest | None, *, is_first: bool) -> None:
        if outgoing is not None:
            device, request = outgoing
            self._retrier.start(device, messages.encode(request), is_first=is_first)
