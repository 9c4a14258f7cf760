"""A site-wide disruption budget: limits how many replicas update at the same time.

Each device runs one state machine per deployment. It follows Raymond's distributed
k-mutex ("A distributed algorithm for multiple entry to a critical section", 1989),
weighted by replicas:

- A device that wants to stop a replica gossips its intent and asks its neighbours. Each
  reply states how many replicas are down there, and promises to stop no more for a few
  seconds. All replicas of a silent or unreachable device count as down.
- The device may stop its replica if the total that is down leaves room for it.
- Waiting devices are ordered by a hash. A device gives its promise to those ahead of it
  and releases theirs; it does not answer those behind it.
- So the limit holds in a network split, without a shared clock. Timeouts only ensure
  progress: a device that is down, silent or unhealthy for ``timeout`` seconds no longer
  blocks the others. For a dead one that was not updating, `DEAD_PEER_TIMEOUT` is enough,
  unless this device reaches less than half of its site.
- After a restart, a device has forgotten its promises, so it stops nothing until they
  have expired.

A device that is alone in its site asks no one.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.rollout import waves
from edge.rollout.shapes import Limit
from netmesh.view import NEVER_TIMESTAMP
from node.rollout.budget_messages import BudgetMessage, BudgetReply, BudgetRequest, UpdateIntent

BUDGET_REPLY_TTL = 3.0
"""Seconds for which a neighbour's reply is valid, counted from when the request was sent."""
BUDGET_PROMISE_TTL = 4.0
"""Seconds for which a device stops no more replicas, after promising that to a neighbour.

It exceeds `BUDGET_REPLY_TTL`, to allow for network delay and clock drift.
"""
MIN_REQUEST_INTERVAL, MAX_REQUEST_INTERVAL = 0.3, 2.0
"""Limits of the seconds between requests to stop a replica; the interval grows over time."""
REPLY_RENEWAL_MARGIN = 1.5  # seconds before expiry at which a reply is requested again
SILENT_PEER_GRACE_PERIOD = 3.0
"""Seconds for which a peer that does not reply is assumed to run at least one replica."""
STARTUP_GRACE_PERIOD = 10.0
"""Seconds after startup in which a never-seen device is assumed to have a replica.

A site that lost power boots within this time.
"""
DEAD_PEER_TIMEOUT = 60.0
"""Seconds for which a dead device that was not updating blocks updates; enough for a reboot."""
DEFAULT_MAX_UNAVAILABLE = Limit(count=1)
MAX_PEER_NAMES_IN_STATUS = 3  # neighbours named in a reason
PeerMessage = tuple[str, BudgetMessage]
"""The ID of the sending or receiving device, and the message."""


Inbox = Iterable[PeerMessage]


class BudgetPeer(Struct, frozen=True, kw_only=True):
    """Another device of the site, with its replica counts for the disruption budget."""

    device: str
    name: str
    is_reachable: bool = True
    is_dead: bool = False
    """Whether the peer is down without having announced a reboot."""
    since: float = NEVER_TIMESTAMP
    """When the peer became unreachable; `NEVER_TIMESTAMP` if it was not seen since startup."""
    intent: UpdateIntent | None = None
    movable_replicas: int = 0
    """How many failover replicas the peer runs, according to the failover plan and gossip."""

    @property
    def replicas(self) -> int:
        """Return how many of the deployment's replicas this peer is known to run."""
        return self.movable_replicas + (self.intent.fixed if self.intent else 0)

    @property
    def is_waiting_to_stop_replica(self) -> bool:
        """Return whether this peer is waiting for permission to stop a replica."""
        return self.is_reachable and self.intent is not None and self.intent.ticket > 0


class BudgetInput(Struct, frozen=True, kw_only=True):
    """The replica counts and limits from which one deployment's disruption budget is computed."""

    wants_update: bool = False
    """Whether a local replica is ready to be stopped for a newer revision."""
    replicas: int = 1
    fixed: int = 0
    """How many of the local replicas cannot fail over."""
    down: int = 0
    """How many local replicas are unhealthy or updating, not counting the one to be stopped."""
    updating: int = 0
    """How many of the `down` replicas have begun their update, or have no pending update."""
    is_down: bool = False
    """Whether the replica to be stopped is already unhealthy."""
    others: Mapping[str, BudgetPeer] = field(default_factory=dict)
    """The site's other devices, by device ID."""
    limit: Limit = DEFAULT_MAX_UNAVAILABLE
    is_one_per_site: bool = False
    timeout: float = 600.0
    """Seconds after which a stuck device no longer blocks the others."""


class BudgetDecision(Struct, frozen=True, kw_only=True):
    """Whether the disruption budget lets this device stop a replica, and the messages to send.

    Once a stop is granted, the replica counts as down.
    """

    is_granted: bool = False
    waits: str = ""
    """Why the stop is not granted yet, as a message for users."""
    intent: UpdateIntent = field(default_factory=UpdateIntent)
    """This device's update state, to gossip to its peers."""
    messages: tuple[PeerMessage, ...] = ()
    wake_at: float | None = None


class _Promise(Struct, frozen=True):
    ticket: int
    taken: int
    until: float
    round: int
    """The number of this device's latest request when it made the promise."""


class _Reply(Struct, frozen=True):
    replicas: int
    taken: int
    until: float
    round: int


class _Weight(Struct, frozen=True):
    """How many replicas of another device count as down in the disruption budget, and why."""

    name: str
    replicas: int
    taken: int
    why: str


class DisruptionBudget(Struct, kw_only=True):
    """Decides when this device may stop one of a deployment's replicas for an update.

    ``name`` determines the device's position among the waiting devices.
    """

    deployment: str
    name: str
    started_at: float
    ticket: int = 0
    _issued: int = 0
    _round: int = 0
    _sent: dict[int, float] = field(default_factory=dict)
    """Request number → send time, for the requests whose replies are still valid."""
    _asks_at: float = NEVER_TIMESTAMP
    _asking_since: float | None = None
    _answers: dict[str, _Reply] = field(default_factory=dict)
    _counts_from: dict[str, int] = field(default_factory=dict)
    """Peer → the first request whose reply counts, after we let that peer update first."""
    _promises: dict[str, _Promise] = field(default_factory=dict)
    _silent: dict[str, float] = field(default_factory=dict)
    """Peer's device ID → since when it has left our requests unanswered."""
    _ahead: dict[str, float] = field(default_factory=dict)
    """Peer's device ID → since when it has been ahead of this device in the update queue."""

    def step(self, inputs: BudgetInput, inbox: Inbox, now: float) -> BudgetDecision:
        """Process received messages, and decide whether a replica may be stopped."""
        self._update_queue(inputs, now)
        messages = self._read(inputs, inbox, now)
        taken = inputs.down + inputs.is_down
        if not inputs.wants_update:
            intent = UpdateIntent(fixed=inputs.fixed, down=taken)
            return BudgetDecision(intent=intent, messages=tuple(messages))
        reason = self._blocker(inputs, now)
        if not reason:
            self._leave_queue()
            intent = UpdateIntent(fixed=inputs.fixed, down=inputs.down + 1)
            return BudgetDecision(is_granted=True, intent=intent, messages=tuple(messages))
        messages += self._ask(inputs, now)
        return BudgetDecision(
            waits=reason,
            intent=UpdateIntent(fixed=inputs.fixed, down=taken, ticket=self.ticket),
            messages=tuple(messages),
            wake_at=self._wake_at(now),
        )

    def has_no_pending_permits(self, now: float) -> bool:
        """Return whether this device has no open request to stop a replica, and no open promise."""
        return not self.ticket and all(now >= each.until for each in self._promises.values())

    def _update_queue(self, inputs: BudgetInput, now: float) -> None:
        """Join the queue of devices waiting to update if an update is pending; else leave it."""
        if not inputs.wants_update:
            self._leave_queue()
        elif not self.ticket:
            # Based on the clock, so tickets are not reused after a restart.
            self._issued = max(self._issued + 1, int(now * 1000))
            self.ticket = self._issued
        ahead = (device for device, peer in inputs.others.items() if self._goes_first(peer))
        self._ahead = {each: self._ahead.get(each, now) for each in sorted(ahead)}

    def _leave_queue(self) -> None:
        """Leave the queue of devices waiting to update, and discard the peers' replies."""
        self.ticket = 0
        self._asking_since = None
        for state in (self._sent, self._answers, self._counts_from, self._silent):
            state.clear()

    def _goes_first(self, other: BudgetPeer) -> bool:
        return bool(self.ticket) and other.is_waiting_to_stop_replica and self._is_before(other)

    def _is_before(self, other: BudgetPeer) -> bool:
        """Return whether another device is ahead of this one in the hash-ordered update queue."""
        theirs = waves.lot(self.deployment, other.name)
        ours = waves.lot(self.deployment, self.name)
        return (theirs, other.name) < (ours, self.name)

    def _read(self, inputs: BudgetInput, inbox: Inbox, now: float) -> list[PeerMessage]:
        answers: list[PeerMessage] = []
        for device, message in inbox:
            if isinstance(message, BudgetReply):
                self._record_reply(device, message)
            elif (answer := self._reply_to(inputs, device, message, now)) is not None:
                answers.append((device, answer))
        return answers

    def _record_reply(self, device: str, answer: BudgetReply) -> None:
        sent_at = self._sent.get(answer.round)
        previous = self._answers.get(device)
        is_newer = previous is None or answer.round > previous.round
        is_valid = answer.ticket == self.ticket and answer.round >= self._counts_from.get(device, 0)
        if sent_at is not None and is_valid and is_newer:
            until = sent_at + BUDGET_REPLY_TTL
            self._answers[device] = _Reply(answer.replicas, answer.taken, until, answer.round)
            self._silent.pop(device, None)

    def _reply_to(
        self, inputs: BudgetInput, device: str, ask: BudgetRequest, now: float
    ) -> BudgetReply | None:
        """Answer a peer's request to stop a replica; return None if this device updates first.

        The reply is a promise to stop no more replicas here. A peer gets it only while it gossips
        its wish to update, because withdrawing that gossip ends the promise.
        """
        other = inputs.others.get(device)
        if other is None or other.intent is None or other.intent.ticket != ask.ticket:
            return None
        if self.ticket and not self._is_before(other):
            return None
        taken = inputs.down + inputs.is_down
        until = now + BUDGET_PROMISE_TTL
        self._promises[device] = _Promise(ask.ticket, taken, until, self._round)
        # The peer goes first, so it is released from its promise to us.
        self._answers.pop(device, None)
        self._counts_from[device] = self._round + 1
        return BudgetReply(self.deployment, ask.ticket, ask.round, inputs.replicas, taken)

    def _blocker(self, inputs: BudgetInput, now: float) -> str:
        """Return why no replica may be stopped now, or "" if one may."""
        if not inputs.others:
            allowed = self._allowed(inputs, inputs.replicas)
            # Replicas that are all down, as after a reboot, must still be updated in turn.
            busy = inputs.updating if inputs.is_down else inputs.down
            return _local_wait_reason(busy) if busy >= allowed else ""
        if now < self.started_at + BUDGET_PROMISE_TTL:
            return "waiting for neighbours: the daemon has just started"
        promised = self._promised_to(inputs, now)
        weights = [self._weigh(each, inputs, now) for each in _sorted(inputs)]
        replicas = inputs.replicas + sum(each.replicas for each in weights)
        taken = inputs.down + sum(each.taken for each in weights)
        # A replica that is already down is already counted, so it can be replaced.
        has_room = inputs.is_down or taken < self._allowed(inputs, replicas)
        if not promised and has_room:
            return ""
        if not has_room and inputs.down >= self._allowed(inputs, replicas):
            return _local_wait_reason(inputs.down)
        first = [f"{_name(inputs, each)} goes first" for each in promised]
        blocking = [e for e in weights if e.taken and e.why]
        return _wait_reason(first or [f"{each.name} {each.why}" for each in blocking])

    @staticmethod
    def _allowed(inputs: BudgetInput, replicas: int) -> int:
        if inputs.is_one_per_site:
            return 1
        return max(1, waves.allowed(inputs.limit, replicas))

    def _promised_to(self, inputs: BudgetInput, now: float) -> list[str]:
        """Return the peers to which this device has promised not to stop more replicas."""
        promises = self._promises.items()
        self._promises = {d: e for d, e in promises if not self._is_over(d, e, inputs, now)}
        return [d for d, each in sorted(self._promises.items()) if each.taken <= inputs.down]

    def _is_over(self, device: str, promise: _Promise, inputs: BudgetInput, now: float) -> bool:
        if now >= promise.until:
            return True
        other = inputs.others.get(device)
        # A missing intent proves nothing: our mesh may have just restarted.
        if other is None or other.intent is None:
            return False
        if other.intent.ticket != promise.ticket:
            return True
        # The peer replied to a request sent after our promise, so it has yielded to us.
        reply = self._answers.get(device)
        return reply is not None and reply.round > promise.round

    def _weigh(self, other: BudgetPeer, inputs: BudgetInput, now: float) -> _Weight:
        reply = self._answers.get(other.device)
        if not other.is_reachable:
            return self._weigh_unreachable(other, inputs, now)
        if reply is not None and now < reply.until:
            return _Weight(other.name, reply.replicas, reply.taken, "is not ready")
        return self._unanswered(other, inputs, now)

    def _weigh_unreachable(self, other: BudgetPeer, inputs: BudgetInput, now: float) -> _Weight:
        """Count all of an unreachable device's replicas as down, until the timeout."""
        is_unseen = other.since == NEVER_TIMESTAMP
        gone_for = now - (self.started_at if is_unseen else other.since)
        count = 0 if gone_for >= _unreachable_timeout(other, inputs) else other.replicas
        if is_unseen and gone_for < STARTUP_GRACE_PERIOD:
            count = max(1, count)
        return _Weight(other.name, count, count, "is unreachable")

    def _unanswered(self, other: BudgetPeer, inputs: BudgetInput, now: float) -> _Weight:
        """Return how many replicas count as down for a reachable peer that has not replied."""
        silent_for = now - self._silent.get(other.device, now)
        count = other.replicas or (1 if silent_for < SILENT_PEER_GRACE_PERIOD else 0)
        if silent_for >= inputs.timeout:
            return _Weight(other.name, count, 0, "does not answer")
        if self._goes_first(other):
            return _Weight(other.name, count, count, "goes first")
        if other.intent is not None and other.intent.down:
            return _Weight(other.name, count, count, "is not ready")
        why = "does not answer" if silent_for >= SILENT_PEER_GRACE_PERIOD else ""
        return _Weight(other.name, count, count, why)

    def _ask(self, inputs: BudgetInput, now: float) -> list[PeerMessage]:
        """Return the requests to send to peers for permission to stop a replica, if any are due."""
        if not self._is_our_turn(inputs, now):
            self._asking_since = None
            self._silent.clear()
            return []
        if self._asking_since is None:
            self._asking_since = now
            self._asks_at = now
        if now < self._asks_at:
            return []
        waited = now - self._asking_since
        self._asks_at = now + min(MAX_REQUEST_INTERVAL, max(MIN_REQUEST_INTERVAL, waited / 4))
        asked = [e.device for e in _sorted(inputs) if e.is_reachable and not self._is_fresh(e, now)]
        if not asked:
            return []
        self._round += 1
        self._sent = {r: t for r, t in self._sent.items() if now < t + BUDGET_REPLY_TTL}
        self._sent[self._round] = now
        for device in asked:
            self._silent.setdefault(device, now)
        ask = BudgetRequest(self.deployment, self.ticket, self._round)
        return [(device, ask) for device in asked]

    def _is_fresh(self, other: BudgetPeer, now: float) -> bool:
        reply = self._answers.get(other.device)
        return reply is not None and now < reply.until - REPLY_RENEWAL_MARGIN

    def _is_our_turn(self, inputs: BudgetInput, now: float) -> bool:
        """Return whether this device is first in the update queue and the budget has room.

        A device that has been ahead of us for twice the timeout is ignored.
        """
        long_ago = now - 2 * inputs.timeout
        if any(since > long_ago for since in self._ahead.values()):
            return False
        taken = inputs.down
        replicas = inputs.replicas
        for peer in inputs.others.values():
            if peer.is_reachable:
                taken += peer.intent.down if peer.intent else 0
                replicas += peer.replicas
            else:
                missing = self._weigh_unreachable(peer, inputs, now)
                taken += missing.taken
                replicas += missing.replicas
        return taken < self._allowed(inputs, replicas)

    def _wake_at(self, now: float) -> float | None:
        times = [each.until for each in self._promises.values()]
        times.append(self.started_at + BUDGET_PROMISE_TTL)
        if self._asking_since is not None:
            times.append(self._asks_at)
        return min((each for each in times if each > now), default=None)


def _unreachable_timeout(other: BudgetPeer, inputs: BudgetInput) -> float:
    """Return the seconds for which an unreachable device's replicas count as down.

    A dead device gets the shorter `DEAD_PEER_TIMEOUT`, with two exceptions. If it was updating, the
    update may have brought it down. If this device reaches less than half of its site, it may
    itself be the one that is cut off.
    """
    was_updating = other.intent is not None and (other.intent.down or other.intent.ticket)
    reachable = 1 + sum(each.is_reachable for each in inputs.others.values())
    is_minority = 2 * reachable < 1 + len(inputs.others)
    if was_updating or is_minority or not other.is_dead:
        return inputs.timeout
    return min(inputs.timeout, DEAD_PEER_TIMEOUT)


def _name(inputs: BudgetInput, device: str) -> str:
    other = inputs.others.get(device)
    return other.name if other else device


def _sorted(inputs: BudgetInput) -> list[BudgetPeer]:
    return [each for _, each in sorted(inputs.others.items())]


def _local_wait_reason(count: int) -> str:
    return f"waiting: {count} other replicas on this device are not ready"


def _wait_reason(reasons: list[str]) -> str:
    shown = reasons[:MAX_PEER_NAMES_IN_STATUS] or ["requesting permission to update"]
    more = len(reasons) - MAX_PEER_NAMES_IN_STATUS
    rest = [f"{more} more"] if more > 0 else []
    return f"waiting for neighbours: {', '.join([*shown, *rest])}"
