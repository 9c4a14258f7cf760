"""Exchanges signed documents with neighbours over the mesh.

A device without a hub may have been off, moved or restored from a backup, while its
neighbours learned of a new hub, deployments, revocations or removals. It asks them
periodically; they need no hub either. This is the I/O around `sync_client` and
`sync_server`.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from netmesh.view import View
from node.desired.agent import Agent
from node.uplink.neighbours import messages, shelf
from node.uplink.neighbours.asking import Asking, Mail
from node.uplink.neighbours.messages import Compare, Newer, Read


class Neighbours(Protocol):
    """The part of `netmesh.mesh` that document sync uses."""

    @property
    def view(self) -> View:
        """Return the latest membership view of the site."""

    def tell(self, device: str, body: bytes) -> None:
        """Send one message, best effort."""


@dataclass(slots=True, kw_only=True)
class Exchange:
    """Fetches and serves documents over the mesh; ``clock`` is CLOCK_BOOTTIME."""

    agent: Agent
    mesh: Neighbours
    rng: Random
    clock: Callable[[], float]
    later: Callable[[float, Callable[[], None]], object]
    """Schedules a callback after a number of seconds."""
    learn: Callable[[bytes], None]
    """Receives each fetched bundle."""
    _client: Asking = field(init=False)
    _served: tuple[tuple[str, tuple[int, ...]], bytes] | None = None
    """The bundle that a neighbour is downloading, cached between its chunks."""

    def __post_init__(self) -> None:
        self._client = Asking(rng=self.rng, held=self._held)

    def look(self, *, has_hub: bool) -> None:
        """Start a sync round if one is due; called every few seconds."""
        self._served = None
        peers = self.mesh.view.peers.values()
        alive = [each.device for each in peers if each.state == "alive"]
        self._send(self._client.begin(alive, self.clock(), has_hub=has_hub))

    def take(self, device: str, body: bytes) -> bool:
        """Handle a neighbour's message; return False if it is not a sync message."""
        message = messages.decode(body)
        match message:
            case None:
                return False
            case Compare():
                ledger, missing = self.agent.ledger, self.agent.device.store.missing
                streams = shelf.newer(message.held, ledger, missing, device)
                answer = messages.encode(Newer(message.number, streams))
                self.mesh.tell(device, answer)
            case Read():
                answer = messages.encode(
                    shelf.piece(message, self._bundle_for(device, message))
                )
                self.mesh.tell(device, answer)
            case _:
                self._on_reply(self._client.receive(device, message, self.clock()))
        return True

    def _held(self) -> messages.Held:
        return shelf.held(self.agent.ledger, self.agent.device.store.missing)

    def _bundle_for(self, device: str, request: Read) -> bytes:
        """Return the requested bundle, or b"" if the neighbour may not have it."""
        if not shelf.may_have(device, request.stream, self.agent.ledger):
            return b""
        key = (request.stream, request.above)
        if self._served is None or self._served[0] != key:
            envelopes = self.agent.device.store.envelopes
            self._served = key, shelf.bundle(request, self.agent.ledger, envelopes)
        return self._served[1]

    def _on_reply(self, bundle: bytes) -> None:
        """Deliver a completed bundle and continue; after a round, check for more."""
        if bundle:
            self.learn(bundle)
        if self._client.is_busy:
            self._wake()
        elif bundle:
            self.look(has_hub=False)

    def _send(self, outgoing: Mail | None) -> None:
        if outgoing is not None:
            device, request = outgoing
            self.mesh.tell(device, messages.encode(request))
            self._wake()

    def _wake(self) -> None:
        """Schedule the next request, unless it is rescheduled in the meantime."""
        at = self._client.wake_at

        def poll() -> None:
            if self._client.wake_at == at:
                self._send(self._client.go_on(self.clock()))

        self.later(max(0.0, at - self.clock()), poll)
