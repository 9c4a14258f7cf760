"""Decides whether this device holds the site's floating address.

ARP is the lock: a device takes the address only if no machine answers for it. Gossip decides who
tries first, and which of two holders yields after a network split. So there are no terms, no
quorum and no stored state, and the last device of a site still serves.
"""

from math import inf
from typing import Literal

from msgspec import Struct, field
from msgspec.structs import replace

from edge.services.floating_address import AddressStatus, State
from netmesh.view import NEVER_TIMESTAMP, MeshView, Peer
from node.failover.claims import Side
from node.failover.takeover_order import TAKEOVER_DELAY_PER_RANK, network_partition_state
from node.floating.arp_table import ArpTable
from node.floating.claims import AddressClaim, Penalty, read_claims

Action = Literal[
    "assign", "release", "probe", "request", "poll-holder", "announce", "reset-clients"
]
"""RFC 5227 forbids periodic probes, so a probe only precedes a claim. The periodic checks are
ordinary ARP requests: ``request`` to the whole LAN, and ``poll-holder`` to `Election.holder_macs`.
"""


class ProbeSeries(Struct, frozen=True):
    """The ARP probes that must go unanswered before a device takes the address."""

    count: int
    gap: float
    first_action: Action = "probe"


AFTER_LOST_HOLDER = ProbeSeries(3, 0.04)
AFTER_RESIGNED_HOLDER = ProbeSeries(5, 0.2)
FIRST_CLAIM = ProbeSeries(8, 0.5)
"""It listens for the 4 s of RFC 5227, because a dozing Wi-Fi device answers late."""
AGAINST_LIVE_HOLDER = ProbeSeries(16, 0.2, "poll-holder")
"""A hung daemon's mesh thread may still gossip its claim. Packet loss must not look the same."""
HOLDER_MEMORY = 30.0
"""Seconds without a holder after which the address no longer counts as the site's."""
PROBE_BACKOFF = 2.0
"""Seconds for which a first claim waits after another machine's probe."""
DEFEND_INTERVAL = 10.0  # seconds; RFC 5227
LIFETIME = 10
"""Seconds after which the kernel removes the address, unless the daemon renews it."""
RENEW_INTERVAL = 3.0
HOLDER_CHECK_INTERVAL = 2.0
"""Seconds between the first standby's polls of a live holder; later standbys poll less often."""
FAST_REQUEST_INTERVAL = 0.25
SLOW_REQUEST_INTERVAL = 1.0
ANSWER_LIFETIME = 1.5
"""Seconds for which an answer, or the lack of one, is evidence."""
ANNOUNCE_DELAYS = (0.3, 1.1, 3.0)
"""Seconds from a change to its gratuitous ARP packets. A request comes first, to find a rival."""
ANNOUNCE_INTERVAL = 30.0
MINORITY_MEMORY = 10.0
STALE_CLAIM_PERIOD = 3.0
"""Seconds after the end of a network split in which a rival's claim may be outdated."""
RECHECK_PERIOD = 10.0
"""Seconds in which a device that has probed in isolation still yields to another machine."""


class ElectionInput(Struct, frozen=True, kw_only=True):
    """What a device observes at one moment."""

    now: float
    view: MeshView
    candidacy: AddressClaim
    """This device's claim, without the fields that the election sets."""
    is_assigned: bool
    """Whether the kernel has the address."""
    senders: frozenset[bytes]
    """The MAC addresses that have used the address since the last step."""
    probers: frozenset[bytes]
    """The MAC addresses that have probed for it."""
    obstacle: AddressStatus | None
    """Why this device is not a candidate."""
    side: Side = Side.UNKNOWN


class Election(Struct, kw_only=True):
    """One device's state for one address."""

    me: str
    holds: bool = False
    """It starts as True if the previous daemon has left the address assigned."""
    claim: AddressClaim | None = None
    """The entry to gossip."""
    status: AddressStatus | None = None
    due_at: float = inf
    """When the next step is due if no input changes."""
    live_claims: dict[str, AddressClaim] = field(default_factory=dict)
    _claims: dict[str, AddressClaim] = field(default_factory=dict)
    _arp: ArpTable = field(default_factory=ArpTable)
    _actions: list[Action] = field(default_factory=list)
    _candidate_since: float = inf
    _vacant_since: float = inf
    _outranked_since: float = inf
    _restoring_since: float = inf
    """When this holder found that the address was deleted, or had expired."""
    _rejoined_at: float = NEVER_TIMESTAMP
    """When this first holder met a neighbour, if it took the address without one; inf until then.

    A stalled link, or a switch port that is still blocked, loses all probes.
    """
    _held_at: float = NEVER_TIMESTAMP
    """When this device or a live neighbour last had the address."""
    _backoff_until: float = NEVER_TIMESTAMP
    """Until when another machine delays a first claim. The candidates then try by rank."""
    _defended_at: float = NEVER_TIMESTAMP
    _takeovers: int = 0
    _unanswered: int = 0
    _probed_at: float = NEVER_TIMESTAMP
    _renewed_at: float = NEVER_TIMESTAMP
    _minority_at: float = NEVER_TIMESTAMP
    _announced_at: float = NEVER_TIMESTAMP
    _announce_times: list[float] = field(default_factory=list)
    _announced_for: object = None

    @property
    def can_hand_over(self) -> bool:
        """Return whether a neighbour would take the address if this device were leaving."""
        return self.holds and any(e.penalty < Penalty.LEAVING for e in self.live_claims.values())

    @property
    def is_held_by_neighbour(self) -> bool:
        return any(each.holds for each in self.live_claims.values())

    @property
    def holder_macs(self) -> list[bytes]:
        """Return the MAC address of each live neighbour that holds the floating address."""
        return [each.macs[0] for each in self.live_claims.values() if each.holds and each.macs]

    @property
    def _had_holder(self) -> bool:
        return any(each.holds for each in self._claims.values())

    def step(self, inputs: ElectionInput) -> list[Action]:
        """Update `claim`, `status` and `due_at`, and return the actions to perform in order."""
        self._actions = []
        self.due_at = inf
        own = self._observe(inputs)
        if inputs.obstacle:
            self.resign(inputs.obstacle)
            return ["release"] if inputs.is_assigned else []
        self._candidate_since = min(self._candidate_since, inputs.now)
        if self.holds and self._has_lost_address(inputs):
            self._restore(inputs.now)
        elif self.holds:
            self._keep(own, inputs)
        else:
            self._stand_by(own, inputs)
        self.claim = replace(own, holds=self.holds, takeovers=self._takeovers)
        self.status = self._describe(own.address, inputs.now)
        return self._actions

    def resign(self, obstacle: AddressStatus) -> None:
        """Stop being the holder and a candidate."""
        self._release()
        self._candidate_since = inf
        self.claim = None
        self.status = obstacle

    def _observe(self, inputs: ElectionInput) -> AddressClaim:
        """Read the gossip and the ARP packets; return this device's claim."""
        peers = inputs.view.peers
        self._claims = read_claims(inputs.view, inputs.candidacy.address)
        self.live_claims = {d: e for d, e in self._claims.items() if peers[d].is_reachable}
        senders = sorted(inputs.senders.difference(inputs.candidacy.macs))
        self._arp.update(senders, self._claims, peers, inputs.now)
        if probers := self._arp.unknown_macs(inputs.probers.difference(inputs.candidacy.macs)):
            # Two sites that probe at the same time must not try again in step.
            is_second = any(min(probers) < mac for mac in inputs.candidacy.macs[:1])
            self._backoff_until = inputs.now + PROBE_BACKOFF * (2 if is_second else 1)
        if self.holds or self.is_held_by_neighbour:
            self._held_at = inputs.now
        is_alone = not any(_is_on_lan(peers[each]) for each in self.live_claims)
        if not self.holds:
            self._rejoined_at = inf if is_alone and not self._had_holder else NEVER_TIMESTAMP
        elif not is_alone:
            self._rejoined_at = min(self._rejoined_at, inputs.now)
        if self.holds and _is_on_weaker_side(inputs):
            self._minority_at = inputs.now
        was_minority = inputs.now - self._minority_at < MINORITY_MEMORY
        return replace(inputs.candidacy, was_minority=was_minority)

    def _describe(self, address: str, now: float) -> AddressStatus:
        mac = self._arp.conflicting_mac(now)
        if self.holds:
            return AddressStatus(address, State.HOLDING, mac)
        if mac and not self.is_held_by_neighbour:
            return AddressStatus(address, State.CONFLICT, mac)
        return AddressStatus(address, State.STANDBY)

    def _stand_by(self, own: AddressClaim, inputs: ElectionInput) -> None:
        now = inputs.now
        own_key = own.rank_key(self.me)
        waiting = {d: e for d, e in self.live_claims.items() if not e.holds}
        rank = sum(claim.rank_key(device) < own_key for device, claim in waiting.items())
        # The successor of such a holder adds the address before the holder drops it.
        handing_over = {d for d, e in self._claims.items() if e.penalty > own.penalty}
        answers = (at for d, at in self._arp.neighbours.items() if d not in handing_over)
        answered_at = max(answers, default=NEVER_TIMESTAMP)
        holders = self.live_claims.keys() - waiting.keys() - handing_over
        if bool(holders) != (self._vacant_since == inf):
            self._vacant_since = inf if holders else now
            self._unanswered = 0
        if self._arp.strangers:
            self._unanswered = 0
            self._request_every(SLOW_REQUEST_INTERVAL * (1 + min(rank, 2)), now)
            self._backoff_until = self.due_at
        elif not holders:
            # The first delay lets new candidates hear of each other.
            start = max(self._vacant_since, self._candidate_since + TAKEOVER_DELAY_PER_RANK)
            start = max(start, answered_at + FAST_REQUEST_INTERVAL) + rank * TAKEOVER_DELAY_PER_RANK
            if self._had_holder:
                self._try_to_take(AFTER_LOST_HOLDER, start, now)
            elif now - self._held_at < HOLDER_MEMORY:
                self._try_to_take(AFTER_RESIGNED_HOLDER, start, now)
            else:
                start = max(start, self._backoff_until + rank * TAKEOVER_DELAY_PER_RANK)
                self._try_to_take(FIRST_CLAIM, start, now)
        elif not any(_is_alive_elsewhere(inputs.view.peers[each]) for each in holders):
            start = max(answered_at, self._candidate_since) + (rank + 1) * HOLDER_CHECK_INTERVAL
            tolerated = (_tolerated_until(inputs, each) for each in holders)
            self._try_to_take(AGAINST_LIVE_HOLDER, max(start, *tolerated), now)
        else:
            self._wake_at(now + HOLDER_CHECK_INTERVAL)

    def _try_to_take(self, series: ProbeSeries, start: float, now: float) -> None:
        """Probe from ``start`` on, and take the address if nothing answers."""
        if now < start or now - self._probed_at > ANSWER_LIFETIME:
            self._unanswered = 0
        due = self._probed_at + series.gap if self._unanswered else start
        if now < due:
            self._wake_at(due)
        elif self._unanswered < series.count:
            self._ask("probe" if self._unanswered else series.first_action, now)
            self._unanswered += 1
            self._wake_at(now + series.gap)
        else:
            self._reset(holds=True)
            self._takeovers += 1
            self._renewed_at = self._announced_at = now
            self._actions += ("assign", "announce", "reset-clients")

    def _has_lost_address(self, inputs: ElectionInput) -> bool:
        """A daemon that resumes after a pause may not yet have read that the address expired."""
        may_have_expired = NEVER_TIMESTAMP < self._renewed_at < inputs.now - (LIFETIME - 1)
        return may_have_expired or not inputs.is_assigned

    def _restore(self, now: float) -> None:
        """Add the address again, unless another machine has taken it. The claim stays meanwhile."""
        self._restoring_since = min(self._restoring_since, now)
        answers = self._arp.neighbours.values()
        if self._arp.strangers or any(at >= self._restoring_since for at in answers):
            self._release()
        else:
            self._try_to_take(AFTER_LOST_HOLDER, now, now)

    def _keep(self, own: AddressClaim, inputs: ElectionInput) -> None:
        now = inputs.now
        answering = {d for d, at in self._arp.neighbours.items() if now - at < ANSWER_LIFETIME}
        claiming = {device for device, claim in self.live_claims.items() if claim.holds}
        # A holder that does not answer ARP cannot serve this device's clients.
        rivals = {d: e for d, e in self._claims.items() if d in answering}
        is_outranked = any(e.rank_key(d) < own.rank_key(self.me) for d, e in rivals.items())
        self._outranked_since = min(self._outranked_since, now) if is_outranked else inf
        is_weaker = any(each.weakness < own.weakness for each in rivals.values())
        is_rechecking = 0 <= now - self._rejoined_at < RECHECK_PERIOD
        has_missed_user = is_rechecking and bool(self._arp.strangers)
        is_in_use = has_missed_user and self._arp.conflicting_mac(now)
        if is_weaker or is_in_use or now - self._outranked_since >= STALE_CLAIM_PERIOD:
            self._release()
            return
        if now >= self._renewed_at + RENEW_INTERVAL:
            self._renewed_at = now
            self._actions.append("assign")
        self._wake_at(self._renewed_at + RENEW_INTERVAL)
        # Clients may have followed a rival, or an interface of this device that is now down.
        if self._announced_for != (self.live_claims, answering, own.macs):
            self._announced_for = (self.live_claims, answering, own.macs)
            self._announce_times = [now + delay for delay in ANNOUNCE_DELAYS]
        if not (is_outranked or has_missed_user):
            self._defend(now)
            self._announce_if_due(now)
        if rivals or self._announce_times:
            self._request_every(FAST_REQUEST_INTERVAL, now)
        elif own.was_minority or claiming or is_rechecking or self._arp.strangers:
            self._request_every(SLOW_REQUEST_INTERVAL, now)
        else:
            self._request_every(ANNOUNCE_INTERVAL, now)

    def _defend(self, now: float) -> None:
        """Announce the floating address again if another machine has just sent ARP for it."""
        if now in self._arp.strangers.values() and now >= self._defended_at + DEFEND_INTERVAL:
            self._defended_at = self._announced_at = now
            self._actions.append("announce")

    def _announce_if_due(self, now: float) -> None:
        due = min(self._announce_times, default=self._announced_at + ANNOUNCE_INTERVAL)
        if now >= due:
            self._actions.append("announce")
            if self._announce_times:
                self._actions.append("reset-clients")
            self._announced_at = now
            self._announce_times = [each for each in self._announce_times if each > now]
        self._wake_at(due)

    def _request_every(self, interval: float, now: float) -> None:
        if now >= self._probed_at + interval:
            self._ask("request", now)
        self._wake_at(self._probed_at + interval)

    def _ask(self, action: Action, now: float) -> None:
        self._probed_at = now
        self._actions.append(action)

    def _release(self) -> None:
        if self.holds:
            self._reset(holds=False)
            self._actions.append("release")

    def _reset(self, *, holds: bool) -> None:
        """Begin as the holder or as a standby, with another step at once."""
        self.holds = holds
        self._vacant_since = self._outranked_since = self._restoring_since = inf
        self._minority_at = NEVER_TIMESTAMP
        self._unanswered = 0
        self._announced_for = None
        if holds:
            self._arp.neighbours.clear()  # the last answers of the previous holder
        self._wake_at(NEVER_TIMESTAMP)

    def _wake_at(self, at: float) -> None:
        self.due_at = min(self.due_at, at)


def _is_on_weaker_side(inputs: ElectionInput) -> bool:
    """Return whether the network is split, and this device is on the weaker side.

    That is a minority of the site, or exactly half of it if this device does not reach the default
    gateway. That side's replicated data is set aside when the split ends, so the floating address
    must not draw clients to it.
    """
    partition = network_partition_state(inputs.view)
    lacks_gateway = Side.UNKNOWN < inputs.side < Side.GATEWAY
    return partition == "held" or (partition == "half" and lacks_gateway)


def _tolerated_until(inputs: ElectionInput, holder: str) -> float:
    """Return until when a holder's silence may be a stall, which loses ARP packets too."""
    peer = inputs.view.peers[holder]
    if peer.failure_timeout and peer.state == "suspect":
        return peer.since + peer.failure_timeout
    if peer.failure_timeout and inputs.view.is_isolated:  # it has not been probed yet
        return inputs.now + peer.failure_timeout
    return NEVER_TIMESTAMP


def _is_on_lan(peer: Peer) -> bool:
    """Return whether ARP should reach a neighbour. If not, only its gossip counts."""
    return peer.path == "direct" and not peer.is_indirect


def _is_alive_elsewhere(peer: Peer) -> bool:
    """A suspect does not count, because after a pause it can take long to be declared dead."""
    return peer.state == "alive" and not _is_on_lan(peer)
