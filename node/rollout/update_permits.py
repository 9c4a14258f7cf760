"""Update permits: which local replicas may be stopped for a newer revision.

This module runs one `node.rollout.disruption_budget` per deployment and tracks its grants. A
granted replica counts as down until it is healthy at the new revision.

- Only one replica per deployment waits at a time.
- A replica that stays unhealthy past its rollout's progress deadline stops counting, so
  it cannot block the site forever.
- A job counts as down only while it has a grant. So does a replica that may be down because of a
  dependency. Otherwise either could block the update that repairs it. If it keeps failing, it does
  not count at all.
- A replica that an operator has stopped does not count, and loses its grant.
- A replica above the newest revision's count does not count, because a layout edit stops it early.
- A failing replica does not block the rollback of its co-located workloads, because the group is
  already down.
- A replica that fails on an older revision does not count while the hub steers the rollout.
- A replica that lacks its host port on an older revision never counts, because only an update can
  free the port.
- While an elected leader is stuck without writes, only replicas with a grant count, and no
  unreachable device does. The others may be down until the leader's copies have restarted.
- An unused grant is released, and is not requested again immediately.

Not every change needs a permit:

- A revision that failed here is not serving, so it is replaced at once.
- A replica that an operator has stopped is not serving either.
- A start-first update stops nothing until the new replica is healthy.
- A job's update stops nothing, because a running attempt finishes in its old revision.
- A rollback may have to stop the newer revision first (`node.reconcile.next_step`), so it
  needs a permit unless the older one is already running next to it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace
from edge.names import Slot, deployment_of, workload_of
from edge.rollout.shapes import Rollout
from netmesh.view import NEVER_TIMESTAMP, MeshView, Peer, SiteMemberList
from node.rollout import budget_messages, disruption_budget
from node.rollout.budget_messages import BudgetReply, BudgetRequest
from node.rollout.disruption_budget import (
    BudgetDecision,
    BudgetInput,
    BudgetPeer,
    DisruptionBudget,
    PeerMessage,
)

DEFAULT_PEER_TIMEOUT = 600.0
"""Seconds for which a stuck device may block updates, if the manifest has no ``[rollout]``."""
UNUSED_PERMIT_TTL = 10.0
"""Seconds after which an unused permission to stop a replica is released."""
PERMIT_RETRY_DELAY = 60.0
"""Seconds before a permission to stop a replica that went unused is requested again."""
SAME_REVISION = 0
"""Takes the place of the revision in the permit for a restart with new secret values."""
WAITING_FOR_PERMIT_STATUS = "waiting for neighbours: requesting permission to update"


class LocalReplica(Struct, frozen=True, kw_only=True):
    """The update state of one replica on this device."""

    deployment: str
    version: int
    """The revision that the replica should run now."""
    healthy_revision: int = 0
    """The revision at which the replica is healthy, or 0."""
    can_move: bool = False
    """Whether the replica can fail over to a neighbour."""
    is_exempt: bool = False
    """Whether the replica may be unhealthy without blocking the updates of other replicas."""
    is_broken: bool = False
    """Whether the replica is a service that fails at the revision that it should run."""
    is_waiting: bool = False
    """Whether something keeps the replica from starting, such as the restore of its data."""
    is_stopped: bool = False
    """Whether an operator has stopped the replica, so that it cannot become healthy."""
    is_colocated: bool = False
    """Whether its deployment sets ``together``."""

    @property
    def is_up_to_date(self) -> bool:
        """Return whether the replica is healthy at the revision that it should run."""
        return self.healthy_revision == self.version


class UpdatePermitInput(Struct, frozen=True, kw_only=True):
    """The local replicas and the site's state, for deciding which replicas may be updated."""

    replicas: Mapping[Slot, LocalReplica]
    roster: SiteMemberList
    view: MeshView
    owners: Mapping[Slot, str] = field(default_factory=dict)
    """ID of each replica that can fail over → ID of the device that runs it."""
    rollouts: Mapping[str, Rollout | None] = field(default_factory=dict)
    """The rollout settings of each deployment's newest revision, by name."""
    stuck: frozenset[str] = frozenset()
    """The deployments that have an elected leader which is stuck without writes."""


class UpdatePermitDecision(Struct, frozen=True, kw_only=True):
    """The replicas that may now be stopped for an update, and the messages to send to peers."""

    granted: Mapping[Slot, int] = field(default_factory=dict)
    """Replica ID → the new revision for which the replica may be stopped."""
    waits: Mapping[Slot, str] = field(default_factory=dict)
    """Replica ID → why its update must wait."""
    intents: Mapping[str, bytes] = field(default_factory=dict)
    """Gossip entries to publish, by key."""
    messages: tuple[PeerMessage, ...] = ()
    wake_at: float | None = None


class _Grant(Struct, frozen=True):
    version: int
    at: float
    is_used: bool = False


class UpdatePermits(Struct, kw_only=True):
    """Decides which of this device's replicas the disruption budget allows to update.

    ``me`` is the device's ID, and ``name`` its node name.
    """

    me: str
    name: str
    started_at: float
    outcome: UpdatePermitDecision = field(default_factory=UpdatePermitDecision)
    _wants: Mapping[Slot, int] = field(default_factory=dict)
    _budgets: dict[str, DisruptionBudget] = field(default_factory=dict)
    _granted: dict[Slot, _Grant] = field(default_factory=dict)
    _down_since: dict[Slot, float] = field(default_factory=dict)
    _not_before: dict[Slot, float] = field(default_factory=dict)

    def set_pending_updates(self, pending: Mapping[Slot, int]) -> None:
        """Set the pending updates (replica ID → revision)."""
        self._wants = dict(pending)

    def step(
        self, inputs: UpdatePermitInput, inbox: Iterable[PeerMessage], now: float
    ) -> UpdatePermitDecision:
        """Process peers' messages; return the replicas that may update and messages to send."""
        self._track_grants(inputs, now)
        by_deployment: dict[str, list[PeerMessage]] = {}
        for device, message in inbox:
            by_deployment.setdefault(message.deployment, []).append((device, message))
        decisions = {
            name: self._step_budget(name, inputs, by_deployment.get(name, []), now)
            for name in self._active_deployments(inputs, by_deployment)
        }
        waits: dict[Slot, str] = {}
        for name, decision in decisions.items():
            slot = self._next_slot(name, inputs)
            if slot is not None and decision.is_granted:
                self._granted[slot] = _Grant(self._wants[slot], now)
            elif slot is not None:
                waits[slot] = decision.waits
        self.outcome = UpdatePermitDecision(
            granted={slot: each.version for slot, each in self._granted.items()},
            waits=waits,
            intents={
                budget_messages.gossip_key(name): budget_messages.encode_update_intent(each.intent)
                for name, each in decisions.items()
                if self._is_announced(name, inputs)
            },
            messages=tuple(m for decision in decisions.values() for m in decision.messages),
            wake_at=min((t.wake_at for t in decisions.values() if t.wake_at), default=None),
        )
        return self.outcome

    def _track_grants(self, inputs: UpdatePermitInput, now: float) -> None:
        """Release the disruption budget of finished updates, and note which replicas are down."""
        replicas = inputs.replicas
        for slot, grant in list(self._granted.items()):
            if (remaining := self._renew_grant(slot, grant, inputs, now)) is None:
                del self._granted[slot]
            else:
                self._granted[slot] = remaining
        down = [slot for slot, each in replicas.items() if not each.is_up_to_date]
        self._down_since = {slot: self._down_since.get(slot, now) for slot in down}
        self._not_before = {s: t for s, t in self._not_before.items() if now < t}

    def _renew_grant(
        self, slot: Slot, grant: _Grant, inputs: UpdatePermitInput, now: float
    ) -> _Grant | None:
        """Return the permission to stop a replica if it is still needed, or else None."""
        replica = inputs.replicas.get(slot)
        if replica is None:
            return None
        if (
            grant.version == SAME_REVISION
        ):  # it covers the time until the replica is seen to be down
            return grant if now - grant.at < UNUSED_PERMIT_TTL else None
        if replica.version == grant.version:
            grant = replace(grant, is_used=True)
        wanted = self._wants.get(slot) or grant.version
        if grant.is_used and not replica.is_up_to_date and wanted != grant.version:
            # A newer revision arrived while it is down; that needs no extra budget.
            grant = replace(grant, version=wanted)
        if grant.is_used:
            is_late = now - grant.at >= _timeout(replica.deployment, inputs)
            return None if replica.is_up_to_date or replica.is_stopped or is_late else grant
        if self._wants.get(slot) != grant.version:
            return None
        if now - grant.at < UNUSED_PERMIT_TTL:
            return grant
        self._not_before[slot] = now + PERMIT_RETRY_DELAY
        return None

    def _active_deployments(
        self, inputs: UpdatePermitInput, by_deployment: Mapping[str, list[PeerMessage]]
    ) -> list[str]:
        """Return the deployments whose disruption budget needs an announcement or a decision."""
        local = {each.deployment for each in inputs.replicas.values()}
        announced = {name for name in local if self._is_announced(name, inputs)}
        return sorted({*announced, *by_deployment, *self._budgets})

    def _is_announced(self, name: str, inputs: UpdatePermitInput) -> bool:
        """Return whether to gossip this device's update state for a deployment."""
        if not _has_replicas(name, inputs):
            return False
        key = budget_messages.gossip_key(name)
        is_asked = any(key in entries for entries in inputs.view.gossip.values())
        is_wanted = any(deployment_of(slot) == name for slot in self._wants)
        return is_asked or is_wanted or inputs.rollouts.get(name) is not None

    def _step_budget(
        self, name: str, inputs: UpdatePermitInput, inbox: list[PeerMessage], now: float
    ) -> BudgetDecision:
        if name not in inputs.rollouts and not _has_replicas(name, inputs):
            return BudgetDecision(messages=tuple(_empty_replies(inbox)))
        budget = self._budgets.get(name) or DisruptionBudget(
            deployment=name, name=self.name, started_at=self.started_at
        )
        decision = budget.step(self._budget_input(name, inputs, bool(inbox), now), inbox, now)
        self._budgets[name] = budget
        if budget.has_no_pending_permits(now) and not _has_replicas(name, inputs):
            del self._budgets[name]
        return decision

    def _budget_input(
        self, name: str, inputs: UpdatePermitInput, is_asked: bool, now: float
    ) -> BudgetInput:
        own = {s: c for s, c in inputs.replicas.items() if c.deployment == name}
        slot = self._next_slot(name, inputs)
        timeout = _timeout(name, inputs)
        since = {each: self._down_since.get(each, NEVER_TIMESTAMP) for each in own}
        down = {each for each in own if each in self._granted or now - since[each] < timeout}
        counted = [each for each in down - {slot} if self._counts_if_down(each, own[each])]
        is_down = slot in down
        others = _budget_peers(self.me, name, inputs) if is_asked or slot is not None else {}
        if name in inputs.stuck:
            counted = [e for e in counted if e in self._granted and not own[e].is_broken]
            others = {device: each for device, each in others.items() if each.is_reachable}
        if slot is not None and self._is_rollback_of_broken_group(slot, own, down):
            counted = []
            is_down = True
        rollout = inputs.rollouts.get(name)
        begun = (each for each in counted if each in self._granted or each not in self._wants)
        # Another workload may wait for what this very update repairs.
        updating = [e for e in begun if not own[e].is_waiting or _is_same_workload(e, slot)]
        return BudgetInput(
            wants_update=slot is not None,
            replicas=len(own),
            fixed=sum(not each.can_move for each in own.values()),
            down=len(counted),
            updating=len(updating),
            is_down=is_down,
            others=others,
            limit=rollout.max_unavailable if rollout else disruption_budget.DEFAULT_MAX_UNAVAILABLE,
            is_one_per_site=rollout is not None and rollout.group_by == "site",
            timeout=timeout,
        )

    def _counts_if_down(self, slot: Slot, replica: LocalReplica) -> bool:
        if replica.is_stopped:
            return False
        return not replica.is_exempt or (slot in self._granted and not replica.is_broken)

    def _is_rollback_of_broken_group(
        self, slot: Slot, own: Mapping[Slot, LocalReplica], down: set[Slot]
    ) -> bool:
        """Return whether a replica may roll back at once, because its group is down anyway.

        That is so if another workload of its ``together`` group has rolled back and still fails.
        The other local replicas of its own workload must be up.
        """
        target = self._wants[slot]
        if not own[slot].is_colocated or target > own[slot].version:
            return False
        if any(workload_of(each) == workload_of(slot) for each in down - {slot}):
            return False
        return any(each.is_broken and each.version == target for each in own.values())

    def _next_slot(self, name: str, inputs: UpdatePermitInput) -> Slot | None:
        """Return the next replica of a deployment to update.

        Failing replicas go first, and then others that are down. Both count against the disruption
        limits, and so would keep the healthy replicas from being updated.
        """
        broken = {slot for slot, each in inputs.replicas.items() if each.is_broken}
        down = {slot for slot, e in inputs.replicas.items() if not (e.is_up_to_date or e.is_exempt)}
        for slot in sorted(self._wants, key=lambda e: (e not in broken, e not in down, e)):
            version = self._wants[slot]
            replica = inputs.replicas.get(slot)
            is_free = slot not in self._granted and slot not in self._not_before
            if replica and replica.deployment == name and is_free and replica.version != version:
                return slot
        return None


def _is_same_workload(slot: Slot, other: Slot | None) -> bool:
    return other is not None and workload_of(slot) == workload_of(other)


def _has_replicas(name: str, inputs: UpdatePermitInput) -> bool:
    return any(each.deployment == name for each in inputs.replicas.values())


def _timeout(name: str, inputs: UpdatePermitInput) -> float:
    rollout = inputs.rollouts.get(name)
    return rollout.progress_deadline if rollout else DEFAULT_PEER_TIMEOUT


def _budget_peers(me: str, name: str, inputs: UpdatePermitInput) -> dict[str, BudgetPeer]:
    """Return the site's other devices, as input for a deployment's disruption budget."""
    key = budget_messages.gossip_key(name)
    holds = Counter(device for slot, device in inputs.owners.items() if deployment_of(slot) == name)
    peers: dict[str, BudgetPeer] = {}
    for device, entry in inputs.roster.members.items():
        if device == me:
            continue
        peer = inputs.view.peers.get(device) or Peer(device=device, name=entry.name)
        body = inputs.view.gossip_body(device, key)
        peers[device] = BudgetPeer(
            device=device,
            name=peer.name,
            is_reachable=peer.is_reachable,
            is_dead=peer.state in {"dead", "unknown"},
            since=NEVER_TIMESTAMP if peer.state == "unknown" else peer.since,
            intent=budget_messages.decode_update_intent(body),
            movable_replicas=holds[device],
        )
    return peers


def _empty_replies(inbox: Iterable[PeerMessage]) -> Iterable[PeerMessage]:
    """Yield "no replicas" replies to requests about an unknown deployment."""
    for device, message in inbox:
        if isinstance(message, BudgetRequest):
            yield (device, BudgetReply(message.deployment, message.ticket, message.round, 0, 0))


class RevisionChange(Struct, frozen=True, kw_only=True):
    """A proposed change of revision for one replica."""

    place: ReplicaPlace
    """The replica with its proposed revision."""
    current: ReplicaPlace | None
    """The replica with its current revision, or None if it is new."""
    newest: Deployment | None
    """The deployment's newest revision; None if it was removed."""
    has_failed: bool = False
    """Whether the current revision has failed on this device."""
    starts_first: bool = False
    is_running_as_blue: bool = False
    """Whether the proposed revision already runs, as the old side of a blue-green rollout."""


def needs_update_permit(change: RevisionChange) -> bool:
    """Return whether a change stops a replica that the disruption budget covers."""
    place = change.place
    current = change.current
    newest = change.newest
    if current is None or current.version == place.version or newest is None:
        return False
    has_waited = newest.lets_sites_wait and current.version < place.version - 1
    if newest.rollout is None or not (newest.fallback or has_waited) or change.has_failed:
        return False
    if any(each.name == place.workload and each.run for each in newest.workloads):
        return False
    is_rollback = place.version < current.version
    return not (change.is_running_as_blue if is_rollback else change.starts_first)
