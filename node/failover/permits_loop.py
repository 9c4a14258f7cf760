"""Mesh I/O for update permits (`node.rollout.permits`): inputs, gossip and messages.

Neighbours count a replica as down as soon as its permit is granted, before it stops.
"""

from collections.abc import Mapping
from typing import Protocol

from msgspec import Struct

from edge.names import Slot
from netmesh.view import View
from node.desired.agent import Agent
from node.desired.site import Papers
from node.rollout import permit_messages
from node.rollout.permit import Mail
from node.rollout.permits import ASKING, Around, Copy, Switches

PREPARING = "waiting for its image and secrets"


class Speech(Protocol):
    """The part of `netmesh.mesh` that sends gossip and direct messages."""

    def announce(self, key: str, body: bytes) -> None:
        """Gossip an entry to all peers, including those that join later."""

    def withdraw(self, key: str) -> None:
        """Remove a gossip entry."""

    def tell(self, device: str, body: bytes) -> None:
        """Send one message to a peer, best effort."""


class Seen(Struct, frozen=True, kw_only=True):
    """The state of the site at one step of the permit exchange."""

    view: View
    papers: Papers
    owners: Mapping[Slot, str]


class Turned(Struct, frozen=True, kw_only=True):
    """The result of one step of the permit exchange."""

    permits: frozenset[tuple[str, int]]
    """The slots whose replica may stop now, each with the revision that replaces it."""
    is_news: bool = False
    """Whether the reasons for waiting have changed."""
    wake_at: float | None = None


class Switching(Struct, kw_only=True):
    """Asks neighbours for permits to stop replicas, once replacements are ready."""

    agent: Agent
    mesh: Speech
    switches: Switches

    @property
    def waits(self) -> dict[Slot, str]:
        """Return what each replica that is due for an update is waiting for."""
        agent = self.agent
        return {
            Slot(slot): self._wait_reason(Slot(slot), each.version)
            for slot, each in agent.switches.items()
            if slot in agent.places and agent.places[slot].version != each.version
        }

    def _wait_reason(self, slot: Slot, version: int) -> str:
        if not self.agent.is_ready(slot, version):
            return PREPARING
        return self.switches.outcome.waits.get(slot, ASKING)

    def turn(self, inputs: Seen, messages: list[Mail], now: float) -> Turned:
        """Request this device's permits, and answer the neighbours' requests."""
        before, previous_waits = self.switches.outcome, self.waits
        ready = {
            Slot(slot): each.version
            for slot, each in self.agent.switches.items()
            if self.agent.is_ready(slot, each.version)
        }
        self.switches.want(ready)
        outcome = self.switches.step(self._permit_input(inputs), messages, now)
        for key in sorted(before.intents.keys() - outcome.intents.keys()):
            self.mesh.withdraw(key)
        for key, body in sorted(outcome.intents.items()):
            if before.intents.get(key) != body:
                self.mesh.announce(key, body)
        for device, message in outcome.messages:
            self.mesh.tell(device, permit_messages.encode_message(message))
        return Turned(
            permits=frozenset(outcome.granted.items()),
            is_news=self.waits != previous_waits,
            wake_at=outcome.wake_at,
        )

    def _permit_input(self, inputs: Seen) -> Around:
        deployments = self.agent.ledger.deployments
        places = self.agent.places
        return Around(
            copies={Slot(slot): self._replica_info(slot, inputs) for slot in places},
            roster=inputs.papers.roster,
            view=inputs.view,
            owners=inputs.owners,
            rollouts={name: each.rollout for name, each in deployments.items()},
        )

    def _replica_info(self, slot: str, inputs: Seen) -> Copy:
        place = self.agent.places[slot]
        return Copy(
            deployment=place.deployment,
            version=place.version,
            serves=self.agent.here.serves(slot),
            can_move=inputs.papers.one(slot) is not None,
        )
