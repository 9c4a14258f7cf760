"""Probes members in turn (heartbeats), and probes unresponsive ones intensively.

Every `PROBE_INTERVAL` seconds, the next two members that were not just seen are probed,
in an order that is shuffled each round. So traffic does not depend on the size of the
site (SWIM, section 4.3). Devices fall into step, because an incoming probe triggers the
next outgoing one. At a small site, the devices take turns to probe all others, which
mostly only reply. A member that does not reply in time is probed repeatedly on every
path: directly, at each of its addresses, through neighbours and through the broker.
`netmesh.failure_detector` decides when it counts as dead.
"""

from collections.abc import Mapping
from random import Random

from msgspec import Struct, field

from netmesh import failure_detector, wire
from netmesh.failure_detector import LinkQualityEstimate, NetworkPathKind, PeerFailureCheck
from netmesh.gossip import RESTART_GRACE_MAX, RESTART_KEY
from netmesh.neighbour import BROKER_ROUTE, Neighbour, Route
from netmesh.transport import MeshTransport, SendInstruction
from netmesh.view import NEVER_TIMESTAMP
from netmesh.wire import Ping

PROBE_INTERVAL = 0.4
"""Seconds between probes.

Each wake-up is costly on a small CPU, so a probe that is due soon is sent together with
the reply to an incoming one.
"""
TRIGGERED_PROBE_DELAY = 0.05  # seconds added after an incoming probe triggered ours
PROBED_WITHIN = PROBE_INTERVAL + failure_detector.TIMEOUT_MIN
"""The seconds of silence before a failure check begins, if no probe is skipped."""
PROBES_PER_INTERVAL = 2
RELAXED_PROBE_INTERVAL = 1.4
"""Seconds between probes where nothing can fail over.

A member may be skipped once, and two intervals must be less than `DIRECT_ROUTE_STALE_AFTER`.
"""
RELAXED_PROBES_PER_INTERVAL = 7
"""The same rate as otherwise, so that the members of a large site are probed no less often."""
RTT_SAMPLE_INTERVAL = 2.0
"""Seconds after which even an active neighbour is probed, to measure the round-trip time."""
DIRECT_RETRY_INTERVAL = 2.0  # seconds, while an indirect route is in use
INDIRECT_PROBE_COUNT = 2  # neighbours asked to forward a probe, per round
INDIRECT_ROUNDS = 2
"""A silent peer is also probed via neighbours every N rounds."""
OTHER_ADDRESS_ROUNDS = 3
"""Likewise at its other addresses."""
BROKER_ROUNDS = 4
"""Likewise via the broker."""
FIRST_BROKER_ROUND = 2
"""The uplink may be metered, so the LAN gets this many rounds to answer first."""
FIRST_BROKER_ROUND_IF_LOSSY = 10
LOSSY_ABOVE = 0.1
SLOW_BROKER_INTERVAL = 3.0  # seconds, once enough probes via the broker have gone unanswered
LATE_REPLY_WINDOW = 4.0  # seconds for which a late reply is still accepted
OVERLOAD_SCORE_MAX = 8.0
TIMEOUT_PER_OVERLOAD_POINT = 0.15  # extra seconds of silence per point of bad local health
ISOLATED_AFTER = 0.4
"""Seconds without any reply, after which this device counts as isolated."""
ISOLATED_PROBES = 3
"""The unanswered probes that are needed as well."""
PEER_RESTART_GRACE_PERIOD = 15.0
"""Seconds for which a peer whose daemon has exited in good order may be silent.

Its containers keep running meanwhile. A slow board announces a longer time for a restart.
"""
CONTACT_LOST_TIMEOUT = 0.75
"""Seconds without a reply to probes after which contact with a peer counts as lost.

It is less than any peer needs to declare this device dead.
"""


class PendingProbe(Struct, kw_only=True):
    """A ping that is waiting for its reply."""

    device: str
    route: Route
    sent_at: float
    due_at: float


class Prober(Struct, kw_only=True):
    """Sends liveness probes, and tracks their replies and this device's own responsiveness."""

    rng: Random
    transport: MeshTransport
    neighbours: Mapping[str, Neighbour]
    """The site's other devices, sorted by device ID."""
    next_at: float
    has_broker: bool = False
    is_relaxed: bool = False
    interval: float = PROBE_INTERVAL
    probes_per_interval: int = PROBES_PER_INTERVAL
    network: LinkQualityEstimate = field(default_factory=LinkQualityEstimate)
    """The packet loss and round-trip time, estimated over all probes to healthy devices."""
    health: float = 0.0
    """This device's overload score: 0 is healthy, and each point delays declaring peers dead."""
    pending: dict[int, PendingProbe] = field(default_factory=dict)
    """Probes that have not timed out yet."""
    overdue: dict[int, PendingProbe] = field(default_factory=dict)
    """Probes that have timed out, roughly in the order of their deadlines."""
    _number: int = 0
    _misses: int = 0
    _missing_since: float = NEVER_TIMESTAMP
    _queue: list[str] = field(default_factory=list)

    @property
    def deadline(self) -> float:
        """Return when the next routine probe must be sent or a pending probe times out."""
        soonest = self.next_at
        for probe in self.pending.values():
            soonest = min(soonest, probe.due_at)
        return soonest

    def set_pace(self, now: float, *, is_relaxed: bool) -> None:
        """Choose how often to probe; see `SiteMemberList.is_relaxed`."""
        if self.is_relaxed and not is_relaxed:
            self.next_at = min(self.next_at, now)
        self.is_relaxed = is_relaxed
        self.interval = RELAXED_PROBE_INTERVAL if is_relaxed else PROBE_INTERVAL
        self.probes_per_interval = (
            RELAXED_PROBES_PER_INTERVAL if is_relaxed else PROBES_PER_INTERVAL
        )

    def extend_deadlines_after_pause(self, seconds: float) -> None:
        """Extend all probe deadlines by the time for which this process was stalled."""
        self.health = min(OVERLOAD_SCORE_MAX, self.health + 2)
        for probe in (*self.pending.values(), *self.overdue.values()):
            probe.due_at += seconds
        for neighbour in self.neighbours.values():
            if neighbour.failure_check is not None:
                neighbour.failure_check.postpone_timers(seconds)

    def join_failure_check(self, target: Neighbour, now: float) -> list[SendInstruction]:
        """Also check a device that a neighbour cannot reach, unless it was heard recently."""
        was_skipped = self._is_small_site and now - target.heard_at > self.interval
        return self.start_failure_check(target, now) if was_skipped else []

    def probe_next_peers(self, now: float, *, is_triggered: bool = False) -> list[SendInstruction]:
        """Send probes to the next devices in the rotation, if the probe interval has passed."""
        if now < self.next_at:
            return []
        self.next_at = max(self.next_at + self.interval, now + self.interval / 2)
        if self._is_small_site and not is_triggered:
            # It is the next member's turn. The jitter separates two that began this round.
            self.next_at += self.rng.uniform(0.3, 0.7) * TRIGGERED_PROBE_DELAY
        sent: list[SendInstruction] = []
        for neighbour in self._pick(now):
            if is_triggered and self._can_skip(neighbour, now):
                continue
            sent += self.probe(neighbour, neighbour.route(now), now)
            is_indirect = neighbour.route(now) is neighbour.indirect_route
            if is_indirect and now - neighbour.probed_directly_at >= DIRECT_RETRY_INTERVAL:
                sent += self.probe(neighbour, neighbour.direct_route, now)
                sent += self.ping_other_addresses(neighbour)
        return sent

    def ping_other_addresses(self, target: Neighbour) -> list[SendInstruction]:
        """Look for a peer that may have moved. Any reply sets its address; a miss is no loss."""
        ping = Ping(0, self.transport.gossip.digest)
        routes = (Route(via="direct", address=each) for each in target.candidate_addresses[1:])
        return [sent for route in routes for sent in self.transport.send(target, ping, route, 0)]

    def probe_if_nearly_due(self, sender: Neighbour, now: float) -> list[SendInstruction]:
        """Send the next probes now if they are nearly due, to save a wake-up.

        Overdue probes are left to the next tick, which uses the delay to detect a stalled process.
        """
        if not self.next_at - self.interval / 2 <= now < self.next_at:
            return []
        self.next_at = now
        sent = self.probe_next_peers(now, is_triggered=True)
        if not self._begins_round_after(sender):
            self.next_at += TRIGGERED_PROBE_DELAY  # so that a peer triggers the next probes too
        return sent

    def probe(self, target: Neighbour, route: Route | None, now: float) -> list[SendInstruction]:
        """Send one probe to a device on one route."""
        if route is None or not target.has_session:
            return []
        self._number = (self._number + 1) % 2**32
        digest = self.transport.gossip.digest
        ping = Ping(self._number, digest, is_suspect=target.failure_check is not None)
        sent = self.transport.send(target, ping, route)
        if sent:
            due_at = now + target.estimate.timeout(route.via)
            probe = PendingProbe(device=target.device, route=route, sent_at=now, due_at=due_at)
            self.pending[self._number] = probe
        if route.via == "direct":
            target.probed_directly_at = now
        return sent

    def record_reply(self, number: int, sender: Neighbour, now: float) -> None:
        """Process a reply; ignore it unless it matches an outstanding probe."""
        probes = self.pending if number in self.pending else self.overdue
        probe = probes.get(number)
        if probe is None or probe.device != sender.device:
            return
        del probes[number]
        self._misses = 0
        self.health = max(0.0, self.health - 0.1)
        # The backlog of a stall measures the stall, which has a timeout of its own. As round trips,
        # these replies would slow the next failure check down to half a minute.
        is_backlog = probe.due_at < sender.stalls.silence_ended_at
        if probe.route.via == "direct" and not is_backlog:
            seconds = now - probe.sent_at
            if probes is self.overdue:  # it was already counted as lost
                sender.estimate.record_rtt(seconds)
            else:
                sender.estimate.record_reply(seconds)
                self.network.record_reply(seconds)
        sender.record_reply(probe.route, now)
        sender.failure_check = None

    def start_failure_check(self, target: Neighbour, now: float) -> list[SendInstruction]:
        """Start probing an unresponsive device intensively."""
        if target.failure_check is None and target.is_reachable and target.has_session:
            loss = max(target.estimate.loss, self.network.loss)
            gap = max(failure_detector.PROBE_ROUND_INTERVAL_MIN, target.estimate.timeout() / 4)
            check = PeerFailureCheck(began_at=now, probing_since=now, loss=loss, gap=gap)
            check.first_broker_round = _first_broker_round(target)
            target.failure_check = check
            return self._probe_round(target, check, now)
        return []

    def process_probe_timeouts(self, now: float) -> list[SendInstruction]:
        """Record timed-out probes, and probe each unresponsive device again."""
        self._forget(now)
        sent: list[SendInstruction] = []
        due = [each for each in self.pending.items() if each[1].due_at <= now]
        for number, probe in due:
            self.overdue[number] = self.pending.pop(number)
            sent += self._record_miss(probe, now)
        for target in self.neighbours.values():
            check = target.failure_check
            if check is not None and now >= check.next_round_at:
                sent += self._probe_round(target, check, now)
        return sent

    def _forget(self, now: float) -> None:
        """Drop probes whose replies are too late to be accepted."""
        while self.overdue:
            number = next(iter(self.overdue))
            if now <= self.overdue[number].due_at + LATE_REPLY_WINDOW:
                return
            del self.overdue[number]

    def restart_grace(self, target: Neighbour) -> int:
        """Return the seconds that a peer has announced for a restart; 0 once it is back."""
        entry = self.transport.gossip.current_entry(target.device, RESTART_KEY)
        if entry is None or (target.has_session and entry.body[1:] != target.session.id):
            return 0
        return min(entry.body[0], RESTART_GRACE_MAX)

    def is_dead(self, target: Neighbour, now: float) -> bool:
        """Return whether an unresponsive device has missed enough probes to be declared dead."""
        check = target.failure_check
        silent_for = now - target.heard_at
        is_restarting = target.flags & wire.FLAG_RESTARTING
        if check is None or (is_restarting and silent_for < PEER_RESTART_GRACE_PERIOD):
            return False
        if silent_for < self.restart_grace(target):
            return False
        if self.is_relaxed:  # the long wait for a probe is no sign of a failure
            silent_for = min(silent_for, now - check.probing_since)
        elif self._is_small_site:  # nor is a skipped probe
            silent_for = min(silent_for, now - check.probing_since + PROBED_WITHIN)
        extra = 2 * target.estimate.timeout() + self.health * TIMEOUT_PER_OVERLOAD_POINT
        is_silent = failure_detector.is_dead(check, silent_for, now, extra)
        return is_silent and failure_detector.has_enough_missed_probes(check, self._paths(target))

    def _record_miss(self, probe: PendingProbe, now: float) -> list[SendInstruction]:
        """Record a probe that timed out."""
        target = self.neighbours.get(probe.device)
        if target is None or not target.is_reachable:
            return []
        if not self._misses:
            self._missing_since = probe.sent_at
        self._misses += 1
        self._check_isolation(now)
        sent: list[SendInstruction] = []
        if target.failure_check is None and probe.sent_at >= target.answered_at:
            # Start the check first, so that it uses the loss rate before this miss.
            sent = self.start_failure_check(target, now)
        if target.failure_check is not None:
            target.failure_check.record_missed_probe(probe.route.via)
            probed_for = now - target.failure_check.probing_since
            is_lost = now - target.answered_at >= CONTACT_LOST_TIMEOUT
            if is_lost and probed_for >= failure_detector.MIN_PROBE_TIME_BEFORE_DEAD:
                target.lost_at = now
        if probe.route.via == "direct":
            target.estimate.record_missed_probe()
            self.network.record_missed_probe()
        return sent

    def _check_isolation(self, now: float) -> None:
        is_isolated = now - self._missing_since >= ISOLATED_AFTER
        if is_isolated and self._misses >= ISOLATED_PROBES:
            for neighbour in self.neighbours.values():
                if neighbour.is_reachable and now - neighbour.answered_at >= ISOLATED_AFTER:
                    neighbour.lost_at = now

    def _probe_round(
        self, target: Neighbour, check: PeerFailureCheck, now: float
    ) -> list[SendInstruction]:
        """Send the next round of a failure check, on the paths that are due."""
        number = check.rounds
        check.rounds = number + 1
        check.last_round_at = now
        sent = self.probe(target, target.direct_route, now)
        if number % INDIRECT_ROUNDS == 0:
            forwarders = self._forwarders(target)
            for device in self.rng.sample(forwarders, min(INDIRECT_PROBE_COUNT, len(forwarders))):
                sent += self.probe(target, Route(via="peer", device=device), now)
        if number % OTHER_ADDRESS_ROUNDS == 1:
            for address in target.known_addresses[:3]:
                if address != target.address:
                    sent += self.probe(target, Route(via="direct", address=address), now)
        if self.has_broker and _is_broker_due(check, number, now):
            check.broker_probed_at = now
            sent += self.probe(target, BROKER_ROUTE, now)
        return sent

    def _forwarders(self, target: Neighbour) -> list[str]:
        alive = (e for e in self.neighbours.values() if e is not target and e.state == "alive")
        return [e.device for e in alive if e.failure_check is None and e.indirect_route is None]

    def _paths(self, target: Neighbour) -> frozenset[NetworkPathKind]:
        paths: set[NetworkPathKind] = {"direct"} if target.direct_route else set()
        if self._forwarders(target):
            paths.add("peer")
        if self.has_broker:
            paths.add("broker")
        return frozenset(paths)

    @property
    def _is_small_site(self) -> bool:
        """Return whether each round of probes covers all members."""
        return len(self.neighbours) <= self.probes_per_interval

    def _begins_round_after(self, sender: Neighbour) -> bool:
        """Return whether it is this device's turn to begin the round after that of ``sender``.

        At a small site, the members take turns in the order of their IDs. So each of them measures
        its round-trip times without extra probes.
        """
        if not self._is_small_site:
            return False
        me = self.transport.me
        members = sorted([me, *(k for k, each in self.neighbours.items() if each.is_reachable)])
        return members[members.index(me) - 1] == sender.device

    def _pick(self, now: float) -> list[Neighbour]:
        """Return the next devices in the round that were not seen just now."""
        if self._is_small_site:
            return [each for each in self.neighbours.values() if self._is_due(each, now)]
        picked: list[Neighbour] = []
        for _ in range(len(self.neighbours)):
            if not self._queue:
                self._queue = list(self.neighbours)
                self.rng.shuffle(self._queue)
            neighbour = self.neighbours.get(self._queue.pop())
            if neighbour is not None and neighbour not in picked and self._is_due(neighbour, now):
                picked.append(neighbour)
            if len(picked) == self.probes_per_interval:
                break
        return picked

    def _can_skip(self, peer: Neighbour, now: float) -> bool:
        """Return whether to leave a peer's probe to the member that has begun this round.

        At a small site, that member probes all others. If one does not reply, it asks this device
        to forward a probe, so `join_failure_check` begins as early as after a probe of our own.
        """
        if not self._is_small_site or peer.indirect_route is not None:
            return False
        was_in_last_round = now - peer.heard_at < 1.5 * self.interval
        return was_in_last_round and now - peer.answered_at < RTT_SAMPLE_INTERVAL

    def _is_due(self, target: Neighbour, now: float) -> bool:
        if not target.is_reachable or target.failure_check is not None:
            return False
        was_heard = now - target.heard_at < self.interval / 2
        return not was_heard or now - target.answered_at >= RTT_SAMPLE_INTERVAL


def _first_broker_round(target: Neighbour) -> int:
    if target.is_indirect or target.indirect_route == BROKER_ROUTE:
        return 0
    return FIRST_BROKER_ROUND_IF_LOSSY if target.estimate.loss > LOSSY_ABOVE else FIRST_BROKER_ROUND


def _is_broker_due(check: PeerFailureCheck, number: int, now: float) -> bool:
    """Return whether round ``number`` of a failure check includes a probe via the broker."""
    if check.unanswered.get("broker", 0) >= failure_detector.MIN_MISSED_PROBES_BY_PATH["broker"]:
        return now - check.broker_probed_at >= SLOW_BROKER_INTERVAL
    first = check.first_broker_round
    return number == first or (number > first and number % BROKER_ROUNDS == 0)
