"""The failure detector: a sequential test over unanswered probes (heartbeats).

* A probe times out after the mean round trip plus four mean deviations, as in TCP (RFC
  6298).
* The weight of a missed probe depends on the network: at a loss rate q it is ``-ln q``
  (Wald's sequential test; the phi detector is similar). On a clean LAN a handful is
  enough, at 50 % loss it takes thirty. q is measured while the device is healthy, and
  is at least `LOSS_RATE_MIN`, because networks degrade without warning.
* Declaring a device dead needs a score of `DEAD_SCORE_THRESHOLD`, and a silence longer than a
  busy device's pause. That time is shorter if others suspect the device too, and longer
  if this device is running late (Lifeguard: local health, suspicion timeouts).
"""

import math
from typing import Literal

from msgspec import Struct, field

NetworkPathKind = Literal["direct", "peer", "broker"]

LOSS_RATE_MIN = 0.05
LOSS_RATE_MAX = 0.75
LOSS_SMOOTHING_FACTOR = 1 / 12  # of the newest probe in the moving average
RTT_WEIGHT, RTT_DEVIATION_WEIGHT = 1 / 8, 1 / 4  # RFC 6298
INITIAL_PROBE_TIMEOUT = 0.3  # seconds, before any round trip was measured
TIMEOUT_MIN = 0.05
TIMEOUT_MAX = 2.0
SUSPECT_SCORE_THRESHOLD = 6.0  # nats: 1 in 400
DEAD_SCORE_THRESHOLD = 20.0  # nats: 1 in 500,000,000, while probes fail independently
DEAD_TIMEOUT_MIN = 0.8
"""The least seconds of silence before a peer is declared dead.

The silence includes the time between two probes, so a busy peer may pause for only 0.6 s.
"""
DEAD_TIMEOUT_MAX = 1.2
"""Seconds of silence before a peer is declared dead, if no other device also suspects it."""
SUSPICION_CONFIRMATIONS = 2  # needed to reduce the dead timeout to its minimum
MIN_PROBE_TIME_BEFORE_DEAD = 0.45  # seconds that this device must have probed without a reply
PROBE_ROUND_INTERVAL_MIN = 0.06  # seconds between two rounds of probes
SLOW_ROUND_INTERVAL = 0.25  # likewise, while only a failure timeout is left to wait for
MIN_MISSED_PROBES_BY_PATH: dict[NetworkPathKind, int] = {"direct": 3, "peer": 3, "broker": 2}
"""How many probes must go unanswered on each available path before a peer is declared dead."""
EXTRA_TIMEOUT_BY_PATH: dict[NetworkPathKind, float] = {"direct": 0.0, "peer": 0.0, "broker": 0.25}
HOPS_BY_PATH: dict[NetworkPathKind, int] = {"direct": 1, "peer": 2, "broker": 2}


class LinkQualityEstimate(Struct):
    """The estimated round-trip time and packet loss of a link."""

    rtt: float = 0.0
    """The smoothed round-trip time in seconds; 0.0 before the first sample."""
    rtt_deviation: float = 0.0
    loss: float = LOSS_RATE_MIN

    def record_reply(self, seconds: float) -> None:
        """Record a probe that was answered in time."""
        self._count(0.0)
        self.record_rtt(seconds)

    def record_rtt(self, seconds: float) -> None:
        """Record a round-trip time without changing the loss estimate."""
        if not self.rtt:
            self.rtt = seconds
            self.rtt_deviation = seconds / 2
            return
        self.rtt_deviation += RTT_DEVIATION_WEIGHT * (abs(seconds - self.rtt) - self.rtt_deviation)
        self.rtt += RTT_WEIGHT * (seconds - self.rtt)

    def record_missed_probe(self) -> None:
        """Record a probe that timed out."""
        self._count(1.0)

    def timeout(self, via: NetworkPathKind = "direct") -> float:
        """Return the probe timeout on a path, in seconds."""
        if not self.rtt:
            return INITIAL_PROBE_TIMEOUT + EXTRA_TIMEOUT_BY_PATH[via]
        base = self.rtt + 4 * self.rtt_deviation
        scaled = min(max(base, TIMEOUT_MIN), TIMEOUT_MAX) * HOPS_BY_PATH[via]
        return scaled + EXTRA_TIMEOUT_BY_PATH[via]

    def _count(self, lost: float) -> None:
        self.loss += LOSS_SMOOTHING_FACTOR * (lost - self.loss)
        self.loss = min(max(self.loss, LOSS_RATE_MIN), LOSS_RATE_MAX)


class PeerFailureCheck(Struct, kw_only=True):
    """The state of the intensive probing of an unresponsive peer, until it replies or is dead."""

    began_at: float
    """When the check started, or was last restarted because a datagram arrived from the peer."""
    probing_since: float
    """When the intensive probing of the peer began; other traffic does not reset it."""
    loss: float
    """The share of probes that would be lost if the device were healthy."""
    gap: float
    last_round_at: float = -math.inf
    """When the last round of probes was sent."""
    rounds: int = 0
    first_broker_round: int = 0
    broker_probed_at: float = -math.inf
    unanswered: dict[NetworkPathKind, int] = field(default_factory=dict)
    confirmed_by: set[str] = field(default_factory=set)
    is_suspect: bool = False
    is_conclusive: bool = False
    """Whether enough probes have gone unanswered to rule out packet loss."""

    def reset(self, now: float) -> None:
        """Restart the failure check: the device sent traffic, though no reply to a probe."""
        self.began_at = now
        self.unanswered.clear()
        if self.is_conclusive:
            self.is_conclusive = False
            self.last_round_at = now  # an overdue round would look like a local pause

    def record_missed_probe(self, via: NetworkPathKind) -> None:
        """Count a probe that timed out."""
        self.unanswered[via] = self.unanswered.get(via, 0) + 1

    def postpone_timers(self, seconds: float) -> None:
        """Move the check's timers forward, so that a local pause does not count as silence."""
        self.began_at += seconds
        self.probing_since += seconds

    @property
    def next_round_at(self) -> float:
        """Return when the next round of probes is due."""
        gap = max(self.gap, SLOW_ROUND_INTERVAL) if self.is_conclusive else self.gap
        return self.last_round_at + gap

    @property
    def suspicion_score(self) -> float:
        """Return the failure score: -ln(probability that packet loss explains the misses)."""
        total = 0.0
        for via, count in self.unanswered.items():
            lost = 1 - (1 - self.loss) ** HOPS_BY_PATH[via]
            total -= count * math.log(lost)
        return total


def is_suspect(check: PeerFailureCheck) -> bool:
    """Return whether the device should be reported to others as suspect."""
    direct_misses = check.unanswered.get("direct", 0)
    return check.suspicion_score >= SUSPECT_SCORE_THRESHOLD and direct_misses > 1


def is_dead(check: PeerFailureCheck, silent_for: float, now: float, extra: float) -> bool:
    """Return whether the silence, probing time and score all show a failure.

    ``extra`` adds seconds for a slow network or poor local health.
    """
    probed_for = now - check.began_at
    return (
        silent_for >= dead_peer_timeout(len(check.confirmed_by)) + extra
        and probed_for >= MIN_PROBE_TIME_BEFORE_DEAD + extra
        and check.suspicion_score >= DEAD_SCORE_THRESHOLD
    )


def dead_peer_timeout(confirmations: int) -> float:
    """Return the seconds of silence after which a peer is declared dead.

    The more devices confirm the suspicion, the shorter the time (Lifeguard paper, section IV-B).
    """
    share = math.log(confirmations + 1) / math.log(SUSPICION_CONFIRMATIONS + 1)
    span = DEAD_TIMEOUT_MAX - DEAD_TIMEOUT_MIN
    return max(DEAD_TIMEOUT_MIN, DEAD_TIMEOUT_MAX - span * share)


def has_enough_missed_probes(check: PeerFailureCheck, paths: frozenset[NetworkPathKind]) -> bool:
    """Return whether enough probes went unanswered on every available path."""
    return all(check.unanswered.get(via, 0) >= MIN_MISSED_PROBES_BY_PATH[via] for via in paths)


def describe_missed_probes(check: PeerFailureCheck, silent_for: float) -> str:
    """Describe why a device is considered dead or suspect. The text is shown long afterwards."""
    labels: dict[NetworkPathKind, str] = {
        "direct": "directly",
        "peer": "through neighbours",
        "broker": "through the broker",
    }
    misses = check.unanswered
    tries = [f"{misses[via]} {label}" for via, label in labels.items() if misses.get(via)]
    summary = ", ".join(tries) or "none yet"
    return f"detected in {silent_for:.1f} s; unanswered probes: {summary}"
