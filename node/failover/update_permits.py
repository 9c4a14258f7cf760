"""Exchanges permission to stop replicas for updates with neighbours (disruption budget).

Neighbours count a replica as down as soon as its update is allowed, before it stops. The rules are
in `node.rollout.update_permits`.
"""

from collections.abc import Iterable, Mapping
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from edge.model import ReplicaPlace, ReplicaStatus, conditions
from edge.names import Slot, deployment_of
from edge.placement import slot_kinds
from edge.placement.disk_space import DISK_FULL_PROBLEM
from netmesh.view import MeshView
from node.desired.agent import Agent
from node.desired.site_config import SiteConfig
from node.rollout import budget_messages, limits, update_permits
from node.rollout.disruption_budget import PeerMessage
from node.rollout.update_permits import LocalReplica, UpdatePermitInput, UpdatePermits

WAITING_FOR_IMAGE_REASON = "waiting for the replica's image and secrets"


class GossipSender(Protocol):
    """The part of `netmesh.mesh` that sends gossip and direct messages."""

    def announce(self, key: str, body: bytes) -> None:
        """Gossip an entry to all peers, including those that join later."""

    def withdraw(self, key: str) -> None:
        """Remove a gossip entry."""

    def send_message(self, device: str, body: bytes) -> None:
        """Send one message to a peer, best effort."""


class GossipPublisher(Struct):
    """Keeps one feature's gossip entries up to date, and sends only the changes."""

    mesh: GossipSender
    entries: Mapping[str, bytes] = {}

    def publish(self, entries: Mapping[str, bytes]) -> None:
        """Replace the entries. One that is missing or empty is withdrawn."""
        before = self.entries
        self.entries = {key: body for key, body in entries.items() if body}
        for key in sorted(before.keys() - self.entries.keys()):
            self.mesh.withdraw(key)
        for key, body in sorted(self.entries.items() - before.items()):
            self.mesh.announce(key, body)


class PermitExchangeInput(Struct, frozen=True, kw_only=True):
    """The site's devices and replica owners, needed to ask for permission to update replicas."""

    view: MeshView
    site_config: SiteConfig
    owners: Mapping[Slot, str]


class PermitExchangeResult(Struct, frozen=True, kw_only=True):
    """The replicas that the site's disruption budget now allows this device to update."""

    permits: frozenset[tuple[str, int]]
    """The replicas that may stop now, each with the revision that replaces it."""
    waits_changed: bool = False
    """Whether the reason why any replica's update is waiting has changed."""
    wake_at: float | None = None


class UpdatePermitExchange(Struct, kw_only=True):
    """Asks neighbours for permission to stop a replica, once its new revision is ready to start."""

    agent: Agent
    mesh: GossipSender
    permits: UpdatePermits

    @property
    def wait_reasons_by_replica(self) -> dict[Slot, str]:
        """Return what each replica that is due for an update is waiting for."""
        agent = self.agent
        return {
            Slot(slot): self._wait_reason(Slot(slot), each.version)
            for slot, each in agent.disruptive_updates.items()
            if slot in agent.assigned and agent.assigned[slot].version != each.version
        }

    def annotate(self, statuses: Iterable[ReplicaStatus]) -> tuple[ReplicaStatus, ...]:
        """Return the statuses, with the reason why an update waits if they have no other."""
        waits = self.wait_reasons_by_replica
        return tuple(
            replace(e, reason=waits[Slot(e.slot)]) if e.slot in waits and not e.reason else e
            for e in statuses
        )

    def _wait_reason(self, slot: Slot, version: int) -> str:
        if not self.agent.is_update_ready(slot, version):
            if any(each.kind == DISK_FULL_PROBLEM for each in self.agent.problems.current()):
                return f"{WAITING_FOR_IMAGE_REASON}; the device's disk is full"
            return WAITING_FOR_IMAGE_REASON
        return self.permits.outcome.waits.get(slot, update_permits.WAITING_FOR_PERMIT_STATUS)

    def step(
        self, inputs: PermitExchangeInput, messages: list[PeerMessage], now: float
    ) -> PermitExchangeResult:
        """Ask for permission to update local replicas, and answer the neighbours' requests."""
        before = self.permits.outcome
        previous_waits = self.wait_reasons_by_replica
        updates = [(Slot(slot), e.version) for slot, e in self.agent.disruptive_updates.items()]
        ready = dict(update for update in updates if self.agent.is_update_ready(*update))
        rotating = dict.fromkeys(
            map(Slot, self.agent.rotating_copies), update_permits.SAME_REVISION
        )
        self.permits.set_pending_updates(rotating | ready)
        outcome = self.permits.step(self._permit_input(inputs), messages, now)
        GossipPublisher(self.mesh, before.intents).publish(outcome.intents)
        for device, message in outcome.messages:
            self.mesh.send_message(device, budget_messages.encode_message(message))
        return PermitExchangeResult(
            permits=frozenset(outcome.granted.items()),
            waits_changed=self.wait_reasons_by_replica != previous_waits,
            wake_at=outcome.wake_at,
        )

    def _permit_input(self, inputs: PermitExchangeInput) -> UpdatePermitInput:
        deployments = self.agent.ledger.site_revisions
        places = self.agent.assigned
        leaders = self.agent.site_decision.leaders
        stuck = (name for name, each in leaders.items() if each.is_stuck and each.device)
        return UpdatePermitInput(
            replicas={Slot(slot): self._replica_info(slot, inputs) for slot in places},
            roster=inputs.site_config.roster,
            view=inputs.view,
            owners=inputs.owners,
            rollouts={name: each.rollout for name, each in deployments.items()},
            stuck=frozenset(map(deployment_of, stuck)),
        )

    def _replica_info(self, slot: str, inputs: PermitExchangeInput) -> LocalReplica:
        place = self.agent.assigned[slot]
        newest = self.agent.ledger.site_revisions.get(place.deployment)
        reported = self.agent.observed.statuses
        statuses = [e for e in reported if e.slot == slot and e.version == place.version]
        is_broken = any(map(conditions.is_broken_service, statuses))
        lacks_port = any(conditions.find(each, conditions.PORT_IN_USE) for each in statuses)
        is_outdated = newest is not None and place.version < newest.version
        # Only the hub knows whether a broken, outdated replica was failing before the rollout.
        is_left_to_hub = is_broken and not self.agent.rollouts.is_ahead
        return LocalReplica(
            deployment=place.deployment,
            version=place.version,
            healthy_revision=self.agent.observed.healthy_revision(slot),
            can_move=inputs.site_config.find_movable_replica(slot) is not None,
            is_exempt=(is_outdated and (is_left_to_hub or lacks_port)) or self._is_exempt(place),
            is_broken=is_broken,
            is_waiting=any(each.state == "waiting" for each in statuses),
            is_stopped=any(map(conditions.is_stopped, statuses)),
            is_colocated=newest is not None and newest.together,
        )

    def _is_exempt(self, place: ReplicaPlace) -> bool:
        """Return whether a replica is a job, is surplus, or may be down for a dependency."""
        newest = self.agent.ledger.site_revisions.get(place.deployment)
        workload = limits.workload_of_replica(place, newest)
        if newest is None or workload is None:
            return False
        if not slot_kinds.workload_has_replica(workload, place.slot):
            return True
        own = (each for each in self.agent.observed.statuses if each.slot == place.slot)
        waiting = [each for each in own if each.state == "waiting"]
        # The replica's own revision may have a dependency that the newest one has dropped.
        if workload.run or any(conditions.find(e, conditions.HOLD, "needs") for e in waiting):
            return True
        has_needs = bool(workload.needs or workload.site_needs)
        return has_needs and (bool(waiting) or place.version < newest.version)
