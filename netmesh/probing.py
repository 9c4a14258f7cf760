"""Probes members in turn (heartbeats), and probes unresponsive ones intensively.

Every `PROBE_INTERVAL` seconds, the next two members that were not just seen are probed,
in an order that is shuffled each round. So traffic does not depend on the size of the
site (SWIM, section 4.3). Devices fall into step, because an incoming probe triggers the
next outgoing one. A member that does not reply in time is probed repeatedly on every
path: directly, at each of its addresses, through neighbours and through the broker.
`netmesh.evidence` decides when it counts as dead.
"""

from collections.abc import Mapping
from random import Random

from msgspec import Struct, field

from netmesh import evidence, wire
from netmesh.evidence import Estimate, Trial, Via
from netmesh.neighbour import BROKER, Neighbour, Route
from netmesh.post import Post, Sent
from netmesh.view import NEVER
from netmesh.wire import Ping

PROBE_EVERY = 0.4
"""Seconds between probes.

Each wake-up is costly on a small CPU, so a probe that is due soon is sent together with
the reply to an incoming one.
"""
LED = 0.05  # seconds added after an incoming probe triggered ours
AT_ONCE = 2
ASKED_EVERY = 2.0
"""Seconds after which a neighbour is probed even if it was just seen, because only
replies measure the round-trip time."""
DIRECT_EVERY = 2.0  # seconds, while an indirect route is in use
HELPERS = 2  # neighbours asked to forward a probe, per round
HELP_ROUNDS, PLACES_ROUNDS, BROKER_ROUNDS = 2, 3, 4
"""Every second round probes through neighbours, every third other addresses, etc."""
KEPT_FOR = 4.0  # seconds for which a late reply is still accepted
HEALTH_MAX = 8.0
HEALTH_COST = 0.15  # extra seconds of silence per point of bad local health
BLIND_AFTER, BLIND_PROBES = 0.4, 3
"""Seconds and probes without any reply, after which this device counts as isolated."""
RESTART_FOR = 15.0
"""Seconds of silence allowed to a device that announced a daemon restart, during which
its containers keep running. A slow board takes five."""
LOST_AFTER = 0.75
"""Seconds without a reply, during a failure check, after which contact counts as lost.

It is less than any peer needs to declare this device dead.
"""


class Question(Struct, kw_only=True):
    """A ping that is waiting for its reply."""

    device: str
    route: Route
    sent_at: float
    due_at: float


class Probing(Struct, kw_only=True):
    """Tracks outstanding probes and local health (Lifeguard, section IV-A)."""

    rng: Random
    post: Post
    neighbours: Mapping[str, Neighbour]
    """In the order of device ids."""
    next_at: float
    has_broker: bool = False
    network: Estimate = field(default_factory=Estimate)
    """The loss rate over all probes to healthy devices."""
    health: float = 0.0
    """0 is healthy; each point lengthens the failure timeout."""
    questions: dict[int, Question] = field(default_factory=dict)
    """Probes that have not timed out yet."""
    overdue: dict[int, Question] = field(default_factory=dict)
    """Probes that have timed out, roughly in the order of their deadlines."""
    answered_at: float = NEVER
    _number: int = 0
    _misses: int = 0
    _missing_since: float = NEVER
    _queue: list[str] = field(default_factory=list)

    @property
    def deadline(self) -> float:
        """Return when the next probe or reply is due, apart from failure checks."""
        soonest = self.next_at
        for probe in self.questions.values():
            soonest = min(soonest, probe.due_at)
        return soonest

    def pause(self, seconds: float) -> None:
        """Extend all deadlines by the length of a local pause."""
        self.health = min(HEALTH_MAX, self.health + 2)
        for probe in (*self.questions.values(), *self.overdue.values()):
            probe.due_at += seconds
        for neighbour in self.neighbours.values():
            if neighbour.trial is not None:
                neighbour.trial.shift(seconds)

    def probe_next(self, now: float) -> list[Sent]:
        """Probe the next devices, if it is time."""
        if now < self.next_at:
            return []
        self.next_at = max(self.next_at + PROBE_EVERY, now + PROBE_EVERY / 2)
        sent: list[Sent] = []
        for neighbour in self._pick(now):
            sent += self.ask(neighbour, neighbour.route(now), now)
            is_indirect = neighbour.route(now) is neighbour.other
            if is_indirect and now - neighbour.asked_directly_at >= DIRECT_EVERY:
                sent += self.ask(neighbour, neighbour.direct, now)
        return sent

    def join(self, now: float) -> list[Sent]:
        """Send the next probes now if they are nearly due, to save a wake-up.

        If they are overdue, leave them to the next tick, which must see how late it is.
        """
        if not self.next_at - PROBE_EVERY / 2 <= now < self.next_at:
            return []
        self.next_at = now
        sent = self.probe_next(now)
        self.next_at += LED  # so that the same peer triggers the next probes too
        return sent

    def ask(self, target: Neighbour, route: Route | None, now: float) -> list[Sent]:
        """Send one probe to a device on one route."""
        if route is None or not target.is_met:
            return []
        self._number = (self._number + 1) % 2**32
        digest = self.post.rumours.digest
        ping = Ping(self._number, digest, is_suspect=target.trial is not None)
        sent = self.post.send(target, ping, route)
        if sent:
            due_at = now + target.estimate.wait(route.via)
            self.questions[self._number] = Question(
                device=target.device, route=route, sent_at=now, due_at=due_at
            )
        if route.via == "direct":
            target.asked_directly_at = now
        return sent

    def answered(self, number: int, sender: Neighbour, now: float) -> bool:
        """Process a reply; return whether it matches an outstanding probe."""
        probes = self.questions if number in self.questions else self.overdue
        probe = probes.get(number)
        if probe is None or probe.device != sender.device:
            return False
        is_late = probes is self.overdue
        del probes[number]
        self.answered_at, self._misses = now, 0
        self.health = max(0.0, self.health - 0.1)
        self._update_estimates(sender, probe, now, is_late=is_late)
        sender.answer(probe.route, now)
        sender.trial = None
        return True

    def begin(self, target: Neighbour, now: float) -> list[Sent]:
        """Start probing an unresponsive device intensively."""
        if target.trial is None and target.is_reached and target.is_met:
            loss = max(target.estimate.loss, self.network.loss)
            wait = target.estimate.wait()
            gap = max(evidence.SHORTEST_GAP, wait / 4)
            target.trial = Trial(began_at=now, asked_since=now, loss=loss, gap=gap)
            return self._probe_round(target, target.trial, now)
        return []

    def go_on(self, now: float) -> list[Sent]:
        """Record timed-out probes, and send the next round of each failure check."""
        self._forget(now)
        sent: list[Sent] = []
        due = [each for each in self.questions.items() if each[1].due_at <= now]
        for number, probe in due:
            self.overdue[number] = self.questions.pop(number)
            sent += self._record_miss(probe, now)
        for target in self.neighbours.values():
            check = target.trial
            if check is not None and now >= check.asked_at + check.gap:
                sent += self._probe_round(target, check, now)
        return sent

    def _forget(self, now: float) -> None:
        """Drop probes whose replies are too late to be accepted."""
        while self.overdue:
            number = next(iter(self.overdue))
            if now <= self.overdue[number].due_at + KEPT_FOR:
                return
            del self.overdue[number]

    def is_dead(self, target: Neighbour, now: float) -> bool:
        """Return whether a device under a failure check must be declared dead."""
        check = target.trial
        if check is None or self._is_restarting(target, now):
            return False
        extra = 2 * target.estimate.wait() + self.health * HEALTH_COST
        silent_for = now - target.heard_at
        return evidence.is_dead(check, silent_for, now, extra) and evidence.is_asked(
            check, self._paths(target)
        )

    @staticmethod
    def _is_restarting(target: Neighbour, now: float) -> bool:
        announced = bool(target.flags & wire.IS_RESTARTING)
        return announced and now - target.heard_at < RESTART_FOR

    def _update_estimates(
        self, sender: Neighbour, probe: Question, now: float, *, is_late: bool
    ) -> None:
        if probe.route.via != "direct":
            return
        seconds = now - probe.sent_at
        if is_late:
            sender.estimate.timed(seconds)
        else:
            sender.estimate.answered(seconds)
            self.network.answered(seconds)

    def _record_miss(self, probe: Question, now: float) -> list[Sent]:
        """Record a probe that timed out."""
        target = self.neighbours.get(probe.device)
        if target is None or not target.is_reached:
            return []
        if not self._misses:
            self._missing_since = probe.sent_at
        self._misses += 1
        self._check_isolation(now)
        sent: list[Sent] = []
        if target.trial is None and probe.sent_at >= target.answered_at:
            # Start the check first, so that it uses the loss rate before this miss.
            sent = self.begin(target, now)
        if target.trial is not None:
            target.trial.failed(probe.route.via)
            probed_for = now - target.trial.asked_since
            is_lost = now - target.answered_at >= LOST_AFTER
            if is_lost and probed_for >= evidence.TRIAL_FOR:
                target.lost_at = now
        if probe.route.via == "direct":
            target.estimate.unanswered()
            self.network.unanswered()
        return sent

    def _check_isolation(self, now: float) -> None:
        is_isolated = now - self._missing_since >= BLIND_AFTER
        if is_isolated and self._misses >= BLIND_PROBES:
            for neighbour in self.neighbours.values():
                if neighbour.is_reached and now - neighbour.answered_at >= BLIND_AFTER:
                    neighbour.lost_at = now

    def _probe_round(self, target: Neighbour, check: Trial, now: float) -> list[Sent]:
        """Send the next round of a failure check, on the paths that are due."""
        number = check.rounds
        check.rounds, check.asked_at = number + 1, now
        sent = self.ask(target, target.direct, now)
        if number % HELP_ROUNDS == 0:
            for helper in self._helpers(target):
                sent += self.ask(target, Route(via="peer", device=helper), now)
        if number % PLACES_ROUNDS == 1:
            for address in target.places[:3]:
                if address != target.address:
                    sent += self.ask(target, Route(via="direct", address=address), now)
        if self.has_broker and number % BROKER_ROUNDS == 0:
            sent += self.ask(target, BROKER, now)
        return sent

    def _helpers(self, target: Neighbour) -> list[str]:
        candidates = self._forwarders(target)
        return self.rng.sample(candidates, min(HELPERS, len(candidates)))

    def _forwarders(self, target: Neighbour) -> list[str]:
        return [
            each.device
            for each in self.neighbours.values()
            if each is not target
            and each.state == "alive"
            and each.trial is None
            and each.other is None
        ]

    def _paths(self, target: Neighbour) -> frozenset[Via]:
        paths: set[Via] = {"direct"} if target.direct else set()
        if self._forwarders(target):
            paths.add("peer")
        if self.has_broker:
            paths.add("broker")
        return frozenset(paths)

    def _pick(self, now: float) -> list[Neighbour]:
        """Return the next devices in the round that were not seen just now."""
        picked: list[Neighbour] = []
        for _ in range(len(self.neighbours)):
            if not self._queue:
                self._queue = list(self.neighbours)
                self.rng.shuffle(self._queue)
            neighbour = self.neighbours.get(self._queue.pop())
            if (
                neighbour is not None
                and neighbour not in picked
                and self._is_due(neighbour, now)
            ):
                picked.append(neighbour)
            if len(picked) == AT_ONCE:
                break
        return picked

    @staticmethod
    def _is_due(target: Neighbour, now: float) -> bool:
        if not target.is_reached or target.trial is not None:
            return False
        was_heard = now - target.heard_at < PROBE_EVERY / 2
        return not was_heard or now - target.answered_at >= ASKED_EVERY
