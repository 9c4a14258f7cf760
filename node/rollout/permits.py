"""Update permits: which local replicas may be stopped for a newer revision.

This module runs one `node.rollout.disruption_budget` per deployment and tracks its
grants. A granted replica counts as down until its slot is healthy at the new revision.

- Only one replica per deployment waits at a time.
- A replica that stays unhealthy past its rollout's progress deadline stops counting, so
  it cannot block the site forever.
- An unused grant is released, and is not requested again immediately.

Not every change needs a permit:

- A revision that failed here is not serving, so it is replaced at once.
- A start-first update stops nothing until the new replica is healthy.
- A rollback always stops the newer revision first (`node.reconcile.next_step`), so it
  needs a permit unless the older one is already running next to it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace
from edge.names import Slot, deployment_of
from edge.rollout.shapes import Rollout
from netmesh.view import NEVER, Peer, Roster, View
from node.rollout import permit_messages
from node.rollout.permit import ONE, Mail, Moment, Other, Permit, Turn
from node.rollout.permit_messages import Answer, Ask, Message

PATIENCE = 600.0
"""Seconds to wait for a device if there is no rollout; a rollout's own default."""
UNUSED_FOR = 10.0
"""Seconds after which an unused grant is released."""
UNUSED_AGAIN = 60.0
"""Seconds before a released grant is requested again."""
ASKING = "waiting for neighbours: asking them"
REACHED = frozenset({"alive", "suspect"})


class Copy(Struct, frozen=True, kw_only=True):
    """The update state of one slot on this device."""

    deployment: str
    version: int
    """The revision that it should run now."""
    serves: int = 0
    """The revision that is healthy, or 0."""
    can_move: bool = False
    """Whether neighbours may take it over."""

    @property
    def is_well(self) -> bool:
        """Return whether it is healthy at the revision that it should run."""
        return self.serves == self.version


class Around(Struct, frozen=True, kw_only=True):
    """The local replicas and the site's state, as input for one step."""

    copies: Mapping[Slot, Copy]
    roster: Roster
    view: View
    owners: Mapping[Slot, str] = field(default_factory=dict)
    """Movable slot → its owner's device ID."""
    rollouts: Mapping[str, Rollout | None] = field(default_factory=dict)
    """The rollout settings of each deployment's newest revision, by name."""


class Permitted(Struct, frozen=True, kw_only=True):
    """The granted permits and the messages to send; the caller acts on them."""

    granted: Mapping[Slot, int] = field(default_factory=dict)
    """Slot → the revision for which its replica may be stopped."""
    waits: Mapping[Slot, str] = field(default_factory=dict)
    """Slot → why its replica must keep running."""
    intents: Mapping[str, bytes] = field(default_factory=dict)
    """Gossip entries to publish, by key."""
    messages: tuple[Mail, ...] = ()
    wake_at: float | None = None


class _Grant(Struct, frozen=True):
    version: int
    at: float
    is_used: bool = False


class Switches(Struct, kw_only=True):
    """All update permits of one device; ``me`` is its ID, ``name`` its node name."""

    me: str
    name: str
    started_at: float
    outcome: Permitted = field(default_factory=Permitted)
    _wants: Mapping[Slot, int] = field(default_factory=dict)
    _budgets: dict[str, Permit] = field(default_factory=dict)
    _granted: dict[Slot, _Grant] = field(default_factory=dict)
    _down_since: dict[Slot, float] = field(default_factory=dict)
    _not_before: dict[Slot, float] = field(default_factory=dict)

    def want(self, pending: Mapping[Slot, int]) -> bool:
        """Set all pending updates (slot → revision); return whether they changed."""
        has_changed = dict(pending) != self._wants
        self._wants = dict(pending)
        return has_changed

    def step(self, inputs: Around, inbox: Iterable[Mail], now: float) -> Permitted:
        """Process received messages; return the permits and the messages to send."""
        self._track_grants(inputs, now)
        by_deployment = _sorted_by_deployment(inbox)
        decisions = {
            name: self._step_budget(name, inputs, by_deployment.get(name, []), now)
            for name in self._concerned(inputs, by_deployment)
        }
        waits: dict[Slot, str] = {}
        for name, decision in decisions.items():
            slot = self._next(name, inputs)
            if slot is not None and decision.is_granted:
                self._granted[slot] = _Grant(self._wants[slot], now)
            elif slot is not None:
                waits[slot] = decision.waits
        self.outcome = Permitted(
            granted={slot: each.version for slot, each in self._granted.items()},
            waits=waits,
            intents={
                permit_messages.key(name): permit_messages.encode(
                    decisions[name].intent
                )
                for name in decisions
                if self._is_announced(name, inputs)
            },
            messages=tuple(
                m for decision in decisions.values() for m in decision.messages
            ),
            wake_at=min(
                (t.wake_at for t in decisions.values() if t.wake_at), default=None
            ),
        )
        return self.outcome

    def _track_grants(self, inputs: Around, now: float) -> None:
        """Release finished grants, and note which replicas are down."""
        replicas = inputs.copies
        for slot, grant in list(self._granted.items()):
            remaining = self._renew_grant(slot, grant, inputs, now)
            if remaining is None:
                del self._granted[slot]
            else:
                self._granted[slot] = remaining
        down = [slot for slot, each in replicas.items() if not each.is_well]
        self._down_since = {slot: self._down_since.get(slot, now) for slot in down}
        self._not_before = {s: t for s, t in self._not_before.items() if now < t}

    def _renew_grant(
        self, slot: Slot, grant: _Grant, inputs: Around, now: float
    ) -> _Grant | None:
        """Return the grant while its replica still counts as down, or else None."""
        replica = inputs.copies.get(slot)
        if replica is None:
            return None
        if replica.version == grant.version:
            grant = replace(grant, is_used=True)
        wanted = self._wants.get(slot, grant.version)
        if grant.is_used and not replica.is_well and wanted != grant.version:
            # A newer revision arrived while it is down; that needs no extra budget.
            grant = replace(grant, version=wanted)
        if grant.is_used:
            is_late = now - grant.at >= _timeout(replica.deployment, inputs)
            return None if replica.is_well or is_late else grant
        if self._wants.get(slot) != grant.version:
            return None
        if now - grant.at < UNUSED_FOR:
            return grant
        self._not_before[slot] = now + UNUSED_AGAIN
        return None

    def _concerned(
        self, inputs: Around, by_deployment: Mapping[str, list[Mail]]
    ) -> list[str]:
        """Return the deployments that need an intent or a decision."""
        announced = {
            each.deployment
            for each in inputs.copies.values()
            if self._is_announced(each.deployment, inputs)
        }
        return sorted({*announced, *by_deployment, *self._budgets})

    def _is_announced(self, name: str, inputs: Around) -> bool:
        """Return whether to gossip an intent for a deployment."""
        if not _carries(name, inputs):
            return False
        key = permit_messages.key(name)
        is_asked = any(key in entries for entries in inputs.view.rumours.values())
        is_wanted = any(deployment_of(slot) == name for slot in self._wants)
        return is_asked or is_wanted or inputs.rollouts.get(name) is not None

    def _step_budget(
        self, name: str, inputs: Around, inbox: list[Mail], now: float
    ) -> Turn:
        if name not in inputs.rollouts and not _carries(name, inputs):
            return Turn(messages=tuple(_empty_replies(inbox)))
        budget = self._budgets.get(name) or Permit(
            deployment=name, name=self.name, started_at=self.started_at
        )
        decision = budget.step(
            self._budget_input(name, inputs, bool(inbox), now), inbox, now
        )
        self._budgets[name] = budget
        if budget.is_idle(now) and not _carries(name, inputs):
            del self._budgets[name]
        return decision

    def _budget_input(
        self, name: str, inputs: Around, is_asked: bool, now: float
    ) -> Moment:
        own = {s: c for s, c in inputs.copies.items() if c.deployment == name}
        slot = self._next(name, inputs)
        timeout = _timeout(name, inputs)
        since = {each: self._down_since.get(each, NEVER) for each in own}
        down = {
            each for each in own if each in self._granted or now - since[each] < timeout
        }
        rollout = inputs.rollouts.get(name)
        needs_others = is_asked or slot is not None
        return Moment(
            wants=slot is not None,
            replicas=len(own),
            fixed=sum(not each.can_move for each in own.values()),
            down=len(down - {slot}),
            is_down=slot in down,
            others=_others(self.me, name, inputs) if needs_others else {},
            limit=rollout.max_unavailable if rollout else ONE,
            is_one_a_site=rollout is not None and rollout.group_by == "site",
            patience=timeout,
        )

    def _next(self, name: str, inputs: Around) -> Slot | None:
        """Return the slot of a deployment to update next."""
        for slot, version in sorted(self._wants.items()):
            replica = inputs.copies.get(slot)
            is_its = replica is not None and replica.deployment == name
            is_free = slot not in self._granted and slot not in self._not_before
            if replica and is_its and is_free and replica.version != version:
                return slot
        return None


def _carries(name: str, inputs: Around) -> bool:
    return any(each.deployment == name for each in inputs.copies.values())


def _timeout(name: str, inputs: Around) -> float:
    rollout = inputs.rollouts.get(name)
    return rollout.progress_deadline if rollout else PATIENCE


def _others(me: str, name: str, inputs: Around) -> dict[str, Other]:
    """Return the other devices of the site, as input for a deployment's budget."""
    key = permit_messages.key(name)
    holds = Counter(
        device for slot, device in inputs.owners.items() if deployment_of(slot) == name
    )
    peers: dict[str, Other] = {}
    for device, entry in inputs.roster.members.items():
        if device == me:
            continue
        peer = inputs.view.peers.get(device) or Peer(device=device, name=entry.name)
        body = inputs.view.rumours.get(device, {}).get(key, b"")
        peers[device] = Other(
            device=device,
            name=peer.name,
            is_reached=peer.state in REACHED,
            since=NEVER if peer.state == "unknown" else peer.since,
            intent=permit_messages.decode(body),
            holds=holds[device],
        )
    return peers


def _sorted_by_deployment(inbox: Iterable[Mail]) -> dict[str, list[Mail]]:
    grouped: dict[str, list[Mail]] = {}
    for device, message in inbox:
        grouped.setdefault(message.deployment, []).append((device, message))
    return grouped


def _empty_replies(inbox: Iterable[Mail]) -> Iterable[tuple[str, Message]]:
    """Yield "no replicas" replies to requests about an unknown deployment."""
    for device, message in inbox:
        if isinstance(message, Ask):
            yield (
                device,
                Answer(message.deployment, message.ticket, message.round, 0, 0),
            )


class Change(Struct, frozen=True, kw_only=True):
    """A proposed change of revision in one slot."""

    place: ReplicaPlace
    """The slot with its proposed revision."""
    held: ReplicaPlace | None
    """The slot with its current revision, or None if it is new."""
    newest: Deployment | None
    """The deployment's newest revision; None if it was removed."""
    is_bad: bool = False
    """Whether the current revision has failed on this device."""
    starts_first: bool = False
    is_beside: bool = False
    """Whether the proposed revision is already running as the blue replica."""


def needs_permit(change: Change) -> bool:
    """Return whether a change stops a replica that the disruption budget covers."""
    place, current, newest = change.place, change.held, change.newest
    if current is None or current.version == place.version or newest is None:
        return False
    if newest.rollout is None or not newest.fallback or change.is_bad:
        return False
    is_rollback = place.version < current.version
    return not (change.is_beside if is_rollback else change.starts_first)
