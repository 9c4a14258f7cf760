"""Site membership: SWIM with Lifeguard's extensions, as a state machine without I/O.

Every input returns effects, and `deadline` says when to call `tick` next. A late tick
is not an error: a local pause is not counted against other members.

* Members connect with a `Hello` handshake, sent to every known address and through the
  broker; one working path is enough.
* `netmesh.evidence` detects failures from this device's own probes only. Another
  member's suspicion triggers a probe at once, but never marks a device dead.
* Departures and the devices' announcements are spread by gossip (`netmesh.gossip`).

Das, Gupta, Motivala: "SWIM", DSN 2002. Dadgar, Phillips, Currey: "Lifeguard", 2018.
"""

from dataclasses import dataclass, field
from random import Random
from types import MappingProxyType

import msgspec
from msgspec import Struct

from netmesh import evidence, wire
from netmesh.cipher import Cipher
from netmesh.gossip import BEAT, LEAVING, Rumours
from netmesh.greeting import Greeting
from netmesh.neighbour import BROKER, FIRST_PAUSE, REACHED, Neighbour, Route
from netmesh.post import Letter, Post, Send, SendByBroker, Sent
from netmesh.probing import PROBE_EVERY, Probing
from netmesh.view import Address, Roster, RosterEntry, View
from netmesh.wire import (
    Ack,
    Carried,
    Carry,
    Compare,
    Hello,
    News,
    Ping,
    Rumour,
    Suspicion,
    Tell,
)

LATE_AFTER = 0.15  # seconds of tick delay that count as a local pause
LONG_PAUSE = 0.7  # seconds after which others may have declared this device dead
BEAT_EVERY = 10.0  # seconds; only while this device cannot reach the hub
BEARERS = 2  # hub-connected neighbours that get each heartbeat
ACKS_TO_SUSPECTED = 2  # replies to a ping from a member that suspects us
TELL_AT_ONCE = 8  # members that are sent a suspicion immediately
DIFFERS_FOR, COMPARE_EVERY = 1.0, 3.0
"""Seconds that digests may differ while gossip spreads, and seconds between syncs."""
ANSWER_MAX = 300  # gossip entries in the reply to one sync
ACCUSED_EVERY = 1.0  # seconds between probes caused by others


class Deliver(msgspec.Struct, frozen=True, kw_only=True):
    """Effect: pass a member's message to the application."""

    device: str
    body: bytes


class Changed(msgspec.Struct, frozen=True):
    """Effect: the membership view has changed."""


Effect = Send | SendByBroker | Deliver | Changed
CHANGED = Changed()


class Me(Struct, frozen=True, kw_only=True):
    """This device's id, and its first gossip sequence number (such as the clock)."""

    device: str
    sequence: int = 0


class Settings(Struct, frozen=True, kw_only=True):
    """Options of the membership protocol."""

    greets: bool = True
    """Whether this device actively contacts missing members."""


@dataclass(slots=True)
class Membership:
    """The membership state machine. ``now`` is always CLOCK_BOOTTIME, in seconds."""

    me: Me
    settings: Settings
    cipher: Cipher
    rng: Random
    started_at: float
    roster: Roster = field(default_factory=Roster)
    neighbours: dict[str, Neighbour] = field(default_factory=dict)
    """Sorted by device id, so that random choices are reproducible."""
    rumours: Rumours = field(init=False)
    post: Post = field(init=False)
    probing: Probing = field(init=False)
    greeting: Greeting = field(init=False)
    _heartbeat_at: float = float("inf")

    def __post_init__(self) -> None:
        """Create the components, with an empty roster."""
        self.rumours = Rumours(
            me=self.me.device, cipher=self.cipher, sequence=self.me.sequence
        )
        self.post = Post(
            me=self.me.device,
            rng=self.rng,
            cipher=self.cipher,
            rumours=self.rumours,
            neighbours=self.neighbours,
        )
        self.probing = Probing(
            rng=self.rng,
            post=self.post,
            neighbours=self.neighbours,
            next_at=self.started_at + self.rng.uniform(0, PROBE_EVERY),
            answered_at=self.started_at,
        )

        self.greeting = Greeting(
            rng=self.rng, post=self.post, neighbours=self.neighbours
        )

    @property
    def deadline(self) -> float:
        """Return when to call `tick` next."""
        soonest, greets = self.probing.deadline, self.settings.greets
        for neighbour in self.neighbours.values():  # runs after every datagram
            if neighbour.trial is not None:
                due_at = neighbour.trial.asked_at + neighbour.trial.gap
            elif greets and neighbour.state not in REACHED:
                due_at = neighbour.greet_at
            else:
                continue
            soonest = min(soonest, due_at)
        return min(soonest, self._heartbeat_at)

    def set_roster(self, roster: Roster, now: float) -> list[Effect]:
        """Set the site's members; those that remain keep their state."""
        self.roster = roster
        self.cipher.set_roster(roster)
        self.rumours.set_devices(roster.members)
        others = {d: e for d, e in roster.members.items() if d != self.me.device}
        for device in sorted(self.neighbours.keys() - others.keys()):
            del self.neighbours[device]
        for _, entry in sorted(others.items()):
            self._add_member(entry, now)
        ordered = sorted(self.neighbours.items())
        self.neighbours.clear()
        self.neighbours.update(ordered)
        self.post.by_hint.clear()
        self.post.by_hint.update({n.hint: n for n in self.neighbours.values()})
        return [*self.tick(now), CHANGED]

    def hint(self, device: str, address: Address, now: float) -> list[Effect]:
        """Add an unverified address to try for a member."""
        neighbour = self.neighbours.get(device)
        if neighbour is None or not neighbour.add_hint(address):
            return []
        if not neighbour.is_reached:
            neighbour.greet_at, neighbour.pause = now, FIRST_PAUSE
        return []

    def receive(
        self, datagram: bytes, source: Address | None, now: float
    ) -> list[Effect]:
        """Process a datagram; ``source`` is None if it came through the broker."""
        route = Route(via="direct", address=source) if source else BROKER
        return self._open(datagram, route, now)

    def tick(self, now: float) -> list[Effect]:
        """Run the probes, failure detection, handshakes and heartbeats that are due."""
        late = now - self.deadline
        if late > LATE_AFTER:
            self._discount_pause(late, now)
        effects: list[Effect] = [*self.probing.go_on(now)]
        effects += self._detect_failures(now)
        effects += self.probing.probe_next(now)
        if self.settings.greets:
            has_broker = self.probing.has_broker
            effects += self.greeting.greet(now, has_broker=has_broker)
        return [*effects, *self._send_heartbeat(now)]

    def announce(self, key: str, body: bytes, now: float) -> list[Effect]:
        """Publish a gossip entry, and send it to all members at once."""
        entry = self.rumours.announce(key, body)
        return self._broadcast((entry,), now)

    def withdraw(self, key: str, now: float) -> list[Effect]:
        """Withdraw the gossip entry with this key."""
        if self.rumours.says(self.me.device, key) is None:
            return []
        return self.announce(key, b"", now)

    def tell(self, device: str, body: bytes, now: float) -> list[Effect]:
        """Send a message of up to 600 bytes to one member; it may be lost."""
        neighbour = self.neighbours.get(device)
        if neighbour is None or not neighbour.is_met or len(body) > wire.BODY_MAX:
            return []
        return [*self.post.send(neighbour, Tell(body), neighbour.route(now), 0)]

    def leave(self, now: float) -> list[Effect]:
        """Announce that this device is leaving, by flag and by gossip."""
        self.post.flags |= wire.IS_LEAVING
        # Bound to this session, so that it no longer applies after a restart.
        return self.announce(LEAVING, self.post.session, now)

    def restart(self, now: float) -> list[Effect]:
        """Announce that the daemon is only restarting; twice, in case one is lost."""
        self.post.flags |= wire.IS_RESTARTING
        return [*self._broadcast((), now), *self._broadcast((), now)]

    def set_links(self, *, hub: bool, broker: bool, now: float) -> list[Effect]:
        """Record whether the hub is reachable, and whether the broker is usable."""
        had_hub = bool(self.post.flags & wire.HAS_HUB)
        if broker and not self.probing.has_broker:
            self.greeting.hurry(now)
        self.probing.has_broker = broker
        if hub == had_hub and self._heartbeat_at != float("inf"):
            return []
        self.post.flags ^= wire.HAS_HUB if hub != had_hub else 0
        self._heartbeat_at = float("inf") if hub else min(self._heartbeat_at, now)
        return self._broadcast((), now)

    def view(self, now: float) -> View:
        """Return a snapshot of the site as this device sees it."""
        peers, values = {}, {}
        for device, neighbour in self.neighbours.items():
            beat = self.rumours.says(device, BEAT)
            peers[device] = neighbour.shown(wire.write_rumour(beat) if beat else b"")
            values[device] = MappingProxyType(self.rumours.said_by(device))
        return View(
            at=now, peers=MappingProxyType(peers), rumours=MappingProxyType(values)
        )

    def _add_member(self, entry: RosterEntry, now: float) -> None:
        known = self.neighbours.get(entry.device)
        if known is None or known.entry.mesh != entry.mesh:
            known = Neighbour(entry=entry, since=now, greet_at=now)
            self.neighbours[entry.device] = known
        known.entry = entry
        for address in entry.addresses:
            if address not in known.places:
                known.add_place(address)

    def _discount_pause(self, late: float, now: float) -> None:
        """Keep a local pause from counting against other members."""
        self.probing.pause(late)
        if late > LONG_PAUSE:
            for neighbour in self.neighbours.values():
                if neighbour.is_reached:
                    neighbour.lost_at = now

    def _open(self, datagram: bytes, route: Route, now: float) -> list[Effect]:
        opened = self.post.open(datagram, route, now)
        if not isinstance(opened, Letter):
            return [*opened]
        effects = self._record_contact(opened, now)
        effects += self._handle_body(opened, now)
        for gossip in opened.plain.gossip:
            effects += self._handle_gossip(opened.sender, gossip, now)
        return effects

    def _record_contact(self, received: Letter, now: float) -> list[Effect]:
        """Record that a member is alive, whatever its datagram contains."""
        sender, payload = received.sender, received.plain
        before = (sender.state, sender.flags)
        sender.heard_at, sender.path = now, received.route.via
        sender.flags, sender.incarnation = payload.flags, payload.incarnation
        if received.route.via == "direct" and received.route.address:
            sender.move(received.route.address)
        if sender.trial is not None:
            sender.trial.heard(now)
        self._update_state(sender, received, now)
        effects = (
            self._greet_new_session(sender, received.route, now)
            if received.is_first
            else []
        )
        if before != (sender.state, sender.flags):
            effects.append(CHANGED)
        return effects

    def _update_state(self, sender: Neighbour, received: Letter, now: float) -> None:
        if sender.flags & wire.IS_LEAVING:
            sender.become("leaving", "it is leaving", now)
            sender.trial = None
            return
        if not sender.is_reached:
            # Use the route that the datagram took, until another one replies.
            sender.other = None if received.route.via == "direct" else received.route
            sender.pause = FIRST_PAUSE
            sender.lost_at = now  # it was missing up to this moment
        sender.become("alive", "", now)
        if sender.trial is not None:
            sender.trial.is_suspect = False

    def _greet_new_session(
        self, sender: Neighbour, route: Route, now: float
    ) -> list[Effect]:
        """Sync gossip with a member that started a session; it does the same."""
        own = self.rumours.of(self.me.device)
        effects: list[Effect] = [*self.post.send(sender, News(), route)]
        effects += self.post.push(sender, (each for each in own if each.body), now)
        return [*effects, *self._start_sync(sender, now)]

    def _handle_body(self, received: Letter, now: float) -> list[Effect]:
        sender, body, route = received.sender, received.plain.body, received.route
        effects: list[Effect] = []
        match body:
            case Ping():
                effects += self._acknowledge(sender, body, route, now)
                effects += self.probing.join(now)
            case Ack():
                self.probing.answered(body.number, sender, now)
                effects += self._check_digest(sender, body.digest, now)
            case Carry():
                effects += self._forward(sender, body, route)
            case Carried() if route.via != "peer":
                inner = Route(via="peer", device=sender.device)
                effects += self._open(body.datagram, inner, now)
            case Tell():
                effects.append(Deliver(device=sender.device, body=body.body))
            case Compare():
                entries = list(self.rumours.differing(body.feeds))[:ANSWER_MAX]
                effects += self.post.push(sender, entries, now)
            case Hello() | News() | _:
                pass  # the contact has been recorded already
        return effects

    def _acknowledge(
        self, sender: Neighbour, ping: Ping, route: Route, now: float
    ) -> list[Effect]:
        ack = Ack(ping.number, self.rumours.digest)
        sent = self.post.send(sender, ack, route)
        if ping.is_suspect:
            for _ in range(ACKS_TO_SUSPECTED - 1):
                sent += self.post.send(sender, ack, route, 0)
        return [*sent, *self._check_digest(sender, ping.digest, now)]

    def _forward(self, sender: Neighbour, request: Carry, route: Route) -> list[Sent]:
        """Forward a datagram, but only to a member that is reachable from here."""
        target = self.post.by_hint.get(request.to)
        if route.via == "peer" or target is None or target is sender:
            return []
        if not target.is_met or not target.is_reached:
            return []
        return self.post.send(target, Carried(request.datagram), target.direct, 0)

    def _handle_gossip(
        self, sender: Neighbour, gossip: wire.Gossip, now: float
    ) -> list[Effect]:
        if isinstance(gossip, Rumour):
            is_new = self.rumours.receive(gossip, now)
            if is_new and gossip.key == LEAVING:
                self._handle_leaving(gossip, now)
            return [CHANGED] if is_new else []
        if gossip.about == wire.hint(self.me.device):
            return self._refute(sender, gossip, now)
        suspect = self.post.by_hint.get(gossip.about)
        if suspect is None or suspect is sender:
            return []
        return [*self._check_suspicion(sender, suspect, gossip, now)]

    def _handle_leaving(self, entry: Rumour, now: float) -> None:
        member = self.post.by_hint.get(entry.about)
        if member is not None and entry.body == member.session.theirs:
            member.become("leaving", "it is leaving", now)
            member.trial = None

    def _refute(
        self, sender: Neighbour, suspicion: Suspicion, now: float
    ) -> list[Effect]:
        """Refute a suspicion about this device with a higher incarnation number."""
        if suspicion.incarnation < self.post.incarnation:
            return []
        self.post.incarnation = (suspicion.incarnation + 1) % 2**32
        return [*self.post.send(sender, News(), sender.route(now))]

    def _check_suspicion(
        self, sender: Neighbour, suspect: Neighbour, gossip: Suspicion, now: float
    ) -> list[Sent]:
        """Probe a member that another suspects; a liar causes one check a second."""
        if gossip.incarnation < suspect.incarnation or not suspect.is_reached:
            return []
        sent: list[Sent] = []
        if suspect.trial is None and now - suspect.accused_at >= ACCUSED_EVERY:
            suspect.accused_at = now
            sent = self.probing.begin(suspect, now)
            self.rumours.spread(gossip)
        if suspect.trial is not None:
            suspect.trial.confirmed_by.add(sender.device)
        return sent

    def _detect_failures(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for neighbour in self.neighbours.values():
            if neighbour.trial is None or not neighbour.is_reached:
                continue
            silent_for = min(now - neighbour.heard_at, now - self.started_at)
            if self.probing.is_dead(neighbour, now):
                reason = evidence.describe(neighbour.trial, silent_for)
                neighbour.become("dead", reason, now)
                neighbour.lost_at, neighbour.trial, neighbour.greet_at = now, None, now
                effects.append(CHANGED)
            elif not neighbour.trial.is_suspect and evidence.is_suspect(
                neighbour.trial
            ):
                neighbour.trial.is_suspect = True
                reason = evidence.describe(neighbour.trial, silent_for)
                neighbour.become("suspect", reason, now)
                effects += [*self._spread_suspicion(neighbour, now), CHANGED]
        return effects

    def _spread_suspicion(self, suspect: Neighbour, now: float) -> list[Sent]:
        """Gossip a suspicion, and send it to a few members at once."""
        suspicion = Suspicion(suspect.hint, suspect.incarnation)
        self.rumours.spread(suspicion)
        others = [n for n in self.neighbours.values() if n.state == "alive"]
        sent: list[Sent] = []
        chosen = self.rng.sample(others, min(TELL_AT_ONCE, len(others)))
        for member in chosen:
            sent += self.post.send(member, News(), member.route(now), 0, (suspicion,))
        return sent

    def _check_digest(self, sender: Neighbour, digest: int, now: float) -> list[Sent]:
        """Sync with a member whose digest differs for longer than gossip takes."""
        if digest == self.rumours.digest:
            sender.differs_since = float("inf")
            return []
        sender.differs_since = min(sender.differs_since, now)
        if now - sender.differs_since < DIFFERS_FOR or now < sender.compare_at:
            return []
        return self._start_sync(sender, now)

    def _start_sync(self, peer: Neighbour, now: float) -> list[Sent]:
        peer.compare_at = now + COMPARE_EVERY
        sent: list[Sent] = []
        for page in self.rumours.list_feeds():
            sent += self.post.send(peer, Compare(page), peer.route(now), 0)
        return sent

    def _broadcast(self, gossip: tuple[wire.Gossip, ...], now: float) -> list[Effect]:
        effects: list[Effect] = []
        for neighbour in self.neighbours.values():
            if neighbour.is_met and neighbour.is_reached:
                route = neighbour.route(now)
                effects += self.post.send(neighbour, News(), route, 0, gossip)
        return effects

    def _send_heartbeat(self, now: float) -> list[Effect]:
        """Send a heartbeat to a few neighbours that can forward it to the hub."""
        if now < self._heartbeat_at:
            return []
        self._heartbeat_at = now + BEAT_EVERY
        linked = [n for n in self.neighbours.values() if n.has_hub]
        forwarders = [forwarder for forwarder in linked if forwarder.is_reached]
        if not forwarders:
            return []
        beat = self.rumours.announce(BEAT, b"1")
        sent: list[Effect] = []
        for forwarder in self.rng.sample(forwarders, min(BEARERS, len(forwarders))):
            sent += self.post.send(forwarder, News(), forwarder.route(now), 0, (beat,))
        return sent
