"""Site membership: SWIM with Lifeguard's extensions, as a state machine without I/O.

Every input returns effects, and `deadline` says when to call `tick` next. A late tick
is not an error: a local pause is not counted against other members.

* Members connect with a `Hello` handshake, sent to every known address and through the
  broker; one working path is enough.
* `netmesh.failure_detector` detects failures from this device's own probes only. Another
  member's suspicion triggers a probe at once, but never marks a device dead.
* A link that stalls gets more time (`netmesh.stalls`).
* Departures and the devices' announcements are spread by gossip (`netmesh.gossip`).

Das, Gupta, Motivala: "SWIM", DSN 2002. Dadgar, Phillips, Currey: "Lifeguard", 2018.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from random import Random
from types import MappingProxyType

import msgspec
from msgspec import Struct

from netmesh import failure_detector, wire
from netmesh.cipher import Cipher
from netmesh.failure_detector import PeerFailureCheck
from netmesh.gossip import HEARTBEAT_KEY, LEAVING_KEY, RESTART_KEY, SICK_KEY, GossipStore
from netmesh.handshake import HandshakeSender
from netmesh.neighbour import (
    BROKER_ROUTE,
    FIRST_HANDSHAKE_INTERVAL,
    REACHABLE_STATES,
    Neighbour,
    Route,
)
from netmesh.probing import ISOLATED_AFTER, PROBE_INTERVAL, Prober
from netmesh.stalls import Silence, is_near_failure
from netmesh.transport import MeshTransport, ReceivedDatagram, SendInstruction
from netmesh.view import (
    NEVER_TIMESTAMP,
    Address,
    MeshView,
    SiteMemberEntry,
    SiteMemberList,
    compare_with_half,
)
from netmesh.wire import GossipEntry, GossipOnly, Suspicion

LOCAL_PAUSE_THRESHOLD = 0.15  # seconds of tick delay that count as a local pause
LONG_PAUSE_THRESHOLD = 0.7  # seconds after which others may have declared this device dead
HEARTBEAT_INTERVAL = 10.0  # seconds; only while this device cannot reach the hub
HEARTBEAT_FORWARDER_COUNT = 2  # hub-connected neighbours that get each heartbeat
ACK_COPIES_WHEN_SUSPECTED = 2  # replies to a ping from a member that suspects us
SUSPICION_FANOUT = 8  # members that are sent a suspicion immediately
GOSSIP_MISMATCH_GRACE = 1.0
"""Seconds that a peer's gossip checksum may differ before a sync."""
GOSSIP_SYNC_INTERVAL = 3.0
"""Seconds between syncs."""
SYNC_ENTRIES_MAX = 300  # gossip entries in the reply to one sync
SUSPICION_PROBE_INTERVAL = 1.0  # seconds between probes caused by others


class DeliverMessage(msgspec.Struct, frozen=True, kw_only=True):
    """An output of the state machine: deliver a peer's message to the application."""

    device: str
    body: bytes


class ViewChanged(msgspec.Struct, frozen=True):
    """An output of the state machine: the site's membership view has changed."""


MeshIoAction = SendInstruction | DeliverMessage | ViewChanged
VIEW_CHANGED = ViewChanged()


class LocalMember(Struct, frozen=True, kw_only=True):
    """This device's ID, and the sequence number at which its gossip starts."""

    device: str
    sequence: int = 0


@dataclass(slots=True)
class Membership:
    """The membership state machine. ``now`` is always CLOCK_BOOTTIME, in seconds."""

    me: LocalMember
    cipher: Cipher
    rng: Random
    started_at: float
    roster: SiteMemberList = field(default_factory=SiteMemberList)
    neighbours: dict[str, Neighbour] = field(default_factory=dict)
    """The site's other devices, sorted by device ID so that random choices are reproducible."""
    gossip: GossipStore = field(init=False)
    transport: MeshTransport = field(init=False)
    prober: Prober = field(init=False)
    handshakes: HandshakeSender = field(init=False)
    _heartbeat_at: float = float("inf")
    _heard_at: float = NEVER_TIMESTAMP
    """When the newest datagram from any member arrived."""
    _reconnected_at: float = NEVER_TIMESTAMP

    def __post_init__(self) -> None:
        """Create the gossip, transport and probing components, with no peers yet."""
        me = self.me.device
        rng = self.rng
        neighbours = self.neighbours
        self.gossip = GossipStore(me=me, cipher=self.cipher, sequence=self.me.sequence)
        self.transport = MeshTransport(
            me=me, rng=rng, cipher=self.cipher, gossip=self.gossip, neighbours=neighbours
        )
        self.prober = Prober(
            rng=self.rng,
            transport=self.transport,
            neighbours=self.neighbours,
            next_at=self.started_at + self.rng.uniform(0, PROBE_INTERVAL),
        )

        self.handshakes = HandshakeSender(rng=rng, transport=self.transport, neighbours=neighbours)

    @property
    def deadline(self) -> float:
        """Return when to call `tick` next."""
        soonest = self.prober.deadline
        for neighbour in self.neighbours.values():  # runs after every datagram
            if neighbour.failure_check is not None:
                due_at = neighbour.failure_check.next_round_at
            elif neighbour.state not in REACHABLE_STATES:
                due_at = neighbour.handshake_at
            else:
                continue
            soonest = min(soonest, due_at)
        return min(soonest, self._heartbeat_at)

    def set_roster(self, roster: SiteMemberList, now: float) -> list[MeshIoAction]:
        """Set the site's members; those that remain keep their state."""
        self.roster = roster
        self.prober.set_pace(now, is_relaxed=roster.is_relaxed)
        self.cipher.set_member_keys(roster)
        self.gossip.set_devices(roster.members)
        others = {d: e for d, e in roster.members.items() if d != self.me.device}
        for device in sorted(self.neighbours.keys() - others.keys()):
            del self.neighbours[device]
        for _, entry in sorted(others.items()):
            self._add_member(entry, now)
        ordered = sorted(self.neighbours.items())
        self.neighbours.clear()
        self.neighbours.update(ordered)
        self.transport.by_id_hash.clear()
        self.transport.by_id_hash.update({n.id_hash: n for n in self.neighbours.values()})
        return [*self.tick(now), VIEW_CHANGED]

    def suggest_address(self, device: str, address: Address, now: float) -> list[MeshIoAction]:
        """Add an unverified address to try for a member."""
        neighbour = self.neighbours.get(device)
        if neighbour is not None and neighbour.add_unverified_address(address):
            neighbour.retry_handshake(now)
            if neighbour.is_indirect:
                return [*self.prober.ping_other_addresses(neighbour)]
        return []

    def receive(self, datagram: bytes, source: Address | None, now: float) -> list[MeshIoAction]:
        """Process a datagram; ``source`` is None if it came through the broker."""
        route = Route(via="direct", address=source) if source else BROKER_ROUTE
        return self._open(datagram, route, now)

    def tick(self, now: float) -> list[MeshIoAction]:
        """Run the probes, failure detection, handshakes and heartbeats that are due."""
        late = now - self.deadline
        effects = self._discount_pause(late, now) if late > LOCAL_PAUSE_THRESHOLD else []
        effects += self.prober.process_probe_timeouts(now)
        effects += self._detect_failures(now)
        effects += self.prober.probe_next_peers(now)
        effects += self.handshakes.send_due_handshakes(now, has_broker=self.prober.has_broker)
        return [*effects, *self._send_heartbeat(now)]

    def announce(self, key: str, body: bytes, now: float) -> list[MeshIoAction]:
        """Publish a gossip entry, and send it to all members at once."""
        if key == SICK_KEY and body:
            body = self.transport.session + body
        return self._broadcast((self.gossip.announce(key, body),), now)

    def withdraw(self, key: str, now: float) -> list[MeshIoAction]:
        """Withdraw the gossip entry with this key."""
        if self.gossip.current_entry(self.me.device, key) is None:
            return []
        return self.announce(key, b"", now)

    def withdraw_deferred(self, now: float) -> list[MeshIoAction]:
        """Withdraw the entries from before the restart that have not been announced again."""
        entries = self.gossip.withdraw_deferred()
        return [sent for entry in entries for sent in self._broadcast((entry,), now)]

    def send_message(self, device: str, body: bytes, now: float) -> list[MeshIoAction]:
        """Send a message of up to 600 bytes to one member; it may be lost."""
        neighbour = self.neighbours.get(device)
        if neighbour is None or not neighbour.has_session or len(body) > wire.APP_MESSAGE_BYTES_MAX:
            return []
        return [*self.transport.send(neighbour, wire.AppMessage(body), neighbour.route(now), 0)]

    def leave(self, now: float) -> list[MeshIoAction]:
        """Announce to all peers that this device is leaving the site mesh."""
        self.transport.flags |= wire.FLAG_LEAVING
        # Bound to this session, so that it no longer applies after a restart.
        return self.announce(LEAVING_KEY, self.transport.session, now)

    def announce_restart(self, grace: int, now: float) -> list[MeshIoAction]:
        """Announce that this daemon will soon be silent for up to ``grace`` seconds."""
        return self.announce(RESTART_KEY, bytes([grace]) + self.transport.session, now)

    def restart(self, now: float) -> list[MeshIoAction]:
        """Tell all peers that this daemon is only restarting; sent twice, in case one is lost."""
        self.transport.flags |= wire.FLAG_RESTARTING
        return [*self._broadcast((), now), *self._broadcast((), now)]

    def set_hub_connectivity(self, *, hub: bool, broker: bool, now: float) -> list[MeshIoAction]:
        """Record whether the hub is reachable, and whether the broker is usable."""
        had_hub = bool(self.transport.flags & wire.FLAG_HUB_CONNECTED)
        if broker and not self.prober.has_broker:
            self.handshakes.retry_now(now)
        self.prober.has_broker = broker
        if hub == had_hub and self._heartbeat_at != float("inf"):
            return []
        if hub != had_hub:
            self.transport.flags ^= wire.FLAG_HUB_CONNECTED
        self._heartbeat_at = float("inf") if hub else min(self._heartbeat_at, now)
        return self._broadcast((), now)

    def view(self, now: float) -> MeshView:
        """Return a snapshot of the site as this device sees it."""
        peers = {}
        values = {}
        for device, neighbour in self.neighbours.items():
            beat = self.gossip.current_entry(device, HEARTBEAT_KEY)
            heartbeat = wire.encode_gossip_entry(beat) if beat else b""
            peers[device] = neighbour.snapshot(heartbeat, self.prober.restart_grace(neighbour))
            values[device] = MappingProxyType(self._current_values(neighbour))
        return MeshView(
            at=now,
            peers=MappingProxyType(peers),
            gossip=MappingProxyType(values),
            is_isolated=self._is_isolated(now),
            reconnected_at=self._reconnected_at,
        )

    def _current_values(self, neighbour: Neighbour) -> Mapping[str, bytes]:
        """Return a member's gossip values, without a report of sickness from before its restart."""
        values = self.gossip.values_of_device(neighbour.device)
        if SICK_KEY not in values:
            return values
        current = dict(values)
        entry = current.pop(SICK_KEY)
        if entry.startswith(neighbour.session.id):
            current[SICK_KEY] = entry[wire.SESSION_BYTES :]
        return current

    def _is_isolated(self, now: float) -> bool:
        """Return whether no member is heard, and more than one has failed to answer probes."""
        if now - self._heard_at < ISOLATED_AFTER:
            return False
        failing = sum(
            each.failure_check is not None or (each.state == "dead" and each.since > self._heard_at)
            for each in self.neighbours.values()
        )
        return failing > 1

    def _reconnect(self, now: float) -> list[MeshIoAction]:
        """Contact all missing members again: the fault may have been on this device's side."""
        self._reconnected_at = now
        self.handshakes.retry_now(now)
        return [VIEW_CHANGED]

    def _compare_with_half(self) -> int:
        return compare_with_half(each.state for each in self.neighbours.values())

    def _add_member(self, entry: SiteMemberEntry, now: float) -> None:
        known = self.neighbours.get(entry.device)
        if known is None or known.entry.mesh != entry.mesh:
            known = Neighbour(entry=entry, since=now, handshake_at=now)
            self.neighbours[entry.device] = known
        known.entry = entry
        known.stalls.set_site_timeout(self.roster.failure_timeout)
        for address in entry.addresses:
            if address not in known.known_addresses:
                known.add_known_address(address)

    def _discount_pause(self, late: float, now: float) -> list[MeshIoAction]:
        """Ensure that peers are not declared dead because this process itself was stalled."""
        self.prober.extend_deadlines_after_pause(late)
        if late > LONG_PAUSE_THRESHOLD:
            for neighbour in self.neighbours.values():
                if neighbour.is_reachable:
                    neighbour.lost_at = now
            if not all(each.is_reachable for each in self.neighbours.values()):
                return self._reconnect(now)
        return []

    def _open(self, datagram: bytes, route: Route, now: float) -> list[MeshIoAction]:
        opened = self.transport.decrypt_datagram(datagram, route, now)
        if not isinstance(opened, ReceivedDatagram):
            return [*opened]
        effects = self._record_contact(opened, now)
        effects += self._handle_body(opened, now)
        sender = opened.sender
        is_back = sender.is_indirect and route.via == "direct"
        if is_back and now - sender.probed_directly_at >= PROBE_INTERVAL:
            effects += self.prober.probe(sender, route, now)  # its turn may be far off
        for gossip in opened.payload.gossip:
            effects += self._on_gossip(opened.sender, gossip, now)
        return effects

    def _record_contact(self, received: ReceivedDatagram, now: float) -> list[MeshIoAction]:
        """Record that a member is alive, whatever its datagram contains."""
        sender = received.sender
        payload = received.payload
        before = (sender.state, sender.flags, sender.address)
        was_isolated = self._is_isolated(now)
        share_before = None if sender.state == "alive" else self._compare_with_half()
        self._heard_at = now
        sender.stalls.forget_old_stall(now)  # on a quiet site, a device may never tick
        was_dead = sender.state == "dead"
        sender.stalls.end_silence(now, was_dead=was_dead, has_restarted=received.is_first)
        sender.heard_at = now
        sender.path = received.route.via
        sender.flags = payload.flags
        sender.incarnation = payload.incarnation
        if received.route.via == "direct" and received.route.address:
            sender.set_address(received.route.address)
        if sender.failure_check is not None:
            sender.failure_check.reset(now)
        self._update_state(sender, received, now)
        effects = self._sync_new_session(sender, received.route, now) if received.is_first else []
        has_grown = share_before is not None and self._compare_with_half() > share_before
        if was_isolated or (has_grown and sender.state == "alive"):
            effects += self._reconnect(now)
        elif before != (sender.state, sender.flags, sender.address):
            effects.append(VIEW_CHANGED)
        return effects

    def _update_state(self, sender: Neighbour, received: ReceivedDatagram, now: float) -> None:
        if sender.flags & wire.FLAG_LEAVING:
            sender.mark_leaving(now)
            return
        if not sender.is_reachable:
            # Use the route that the datagram took, until another one replies.
            sender.indirect_route = None if received.route.via == "direct" else received.route
            sender.handshake_interval = FIRST_HANDSHAKE_INTERVAL
            sender.lost_at = now  # it was missing up to this moment
        sender.set_state("alive", "", now)
        if sender.failure_check is not None:
            sender.failure_check.is_suspect = False

    def _sync_new_session(self, sender: Neighbour, route: Route, now: float) -> list[MeshIoAction]:
        """Exchange gossip with a peer that has just connected or restarted."""
        own = self.gossip.entries_of_device(self.me.device)
        effects: list[MeshIoAction] = [*self.transport.send(sender, GossipOnly(), route)]
        effects += self.transport.send_gossip(sender, (each for each in own if each.body), now)
        return [*effects, *self._start_sync(sender, now)]

    def _handle_body(self, received: ReceivedDatagram, now: float) -> list[MeshIoAction]:
        sender = received.sender
        body = received.payload.body
        route = received.route
        effects: list[MeshIoAction] = []
        match body:
            case wire.Ping():
                effects += self._acknowledge(sender, body, route, now)
                effects += self.prober.probe_if_nearly_due(sender, now)
            case wire.Ack():
                was_indirect = sender.is_indirect
                self.prober.record_reply(body.number, sender, now)
                if sender.is_indirect != was_indirect:
                    effects.append(VIEW_CHANGED)
                effects += self._check_digest(sender, body.digest, now)
            case wire.Forward():
                effects += self._forward(sender, body, route, now)
            case wire.Forwarded() if route.via != "peer":
                inner = Route(via="peer", device=sender.device)
                effects += self._open(body.datagram, inner, now)
            case wire.LivenessQuery():
                effects += self._answer_query(sender, body.about, route)
            case wire.ConfirmAlive():
                effects += self._record_confirmation(body.about, now)
            case wire.AppMessage():
                effects.append(DeliverMessage(device=sender.device, body=body.body))
            case wire.SyncRequest():
                entries = list(self.gossip.differing_entries(body.feeds))
                effects += self.transport.send_gossip(sender, entries[:SYNC_ENTRIES_MAX], now)
            case _:
                pass  # `Hello` and `GossipOnly`: the contact has been recorded already
        return effects

    def _acknowledge(
        self, sender: Neighbour, ping: wire.Ping, route: Route, now: float
    ) -> list[MeshIoAction]:
        ack = wire.Ack(ping.number, self.gossip.digest)
        sent = self.transport.send(sender, ack, route)
        if ping.is_suspect:
            for _ in range(ACK_COPIES_WHEN_SUSPECTED - 1):
                sent += self.transport.send(sender, ack, route, 0)
        return [*sent, *self._check_digest(sender, ping.digest, now)]

    def _forward(
        self, sender: Neighbour, body: wire.Forward, route: Route, now: float
    ) -> list[SendInstruction]:
        """Forward a datagram, but only to a member that is reachable from here."""
        target = self.transport.by_id_hash.get(body.to)
        if route.via == "peer" or target is None or target is sender:
            return []
        if not target.has_session or not target.is_reachable:
            return []
        sent = self.transport.send(target, wire.Forwarded(body.datagram), target.direct_route, 0)
        return sent + self.prober.join_failure_check(target, now)

    def _answer_query(self, sender: Neighbour, about: bytes, route: Route) -> list[SendInstruction]:
        member = self.transport.by_id_hash.get(about)
        if member is None or member.state != "alive":
            return []
        return self.transport.send(sender, wire.ConfirmAlive(about), route, 0)

    def _record_confirmation(self, about: bytes, now: float) -> list[MeshIoAction]:
        """Record that a neighbour sees a member which has never answered this device."""
        member = self.transport.by_id_hash.get(about)
        if member is None or member.state != "unknown":
            return []
        member.confirmed_at = now
        return [VIEW_CHANGED]

    def _on_gossip(self, sender: Neighbour, gossip: wire.Gossip, now: float) -> list[MeshIoAction]:
        if isinstance(gossip, GossipEntry):
            is_new = self.gossip.receive(gossip, now)
            if is_new and gossip.key == LEAVING_KEY:
                self._handle_leaving(gossip, now)
            return [VIEW_CHANGED] if is_new else []
        if gossip.about == wire.hash_device_id(self.me.device):
            return self._refute(sender, gossip, now)
        suspect = self.transport.by_id_hash.get(gossip.about)
        if suspect is None or suspect is sender:
            return []
        return [*self._check_suspicion(sender, suspect, gossip, now)]

    def _handle_leaving(self, entry: GossipEntry, now: float) -> None:
        member = self.transport.by_id_hash.get(entry.about)
        # A withdrawn entry is empty, and so is the session ID of a member that was not yet seen.
        if member is not None and member.has_session and entry.body == member.session.id:
            member.mark_leaving(now)

    def _refute(self, sender: Neighbour, suspicion: Suspicion, now: float) -> list[MeshIoAction]:
        """Refute a suspicion about this device with a higher incarnation number."""
        if suspicion.incarnation < self.transport.incarnation:
            return []
        self.transport.incarnation = (suspicion.incarnation + 1) % 2**32
        return [*self.transport.send(sender, GossipOnly(), sender.route(now))]

    def _check_suspicion(
        self, sender: Neighbour, suspect: Neighbour, gossip: Suspicion, now: float
    ) -> list[SendInstruction]:
        """Probe a peer that another device suspects to be down, at most once a second."""
        if gossip.incarnation < suspect.incarnation or not suspect.is_reachable:
            return []
        sent: list[SendInstruction] = []
        is_due = now - suspect.suspicion_checked_at >= SUSPICION_PROBE_INTERVAL
        if suspect.failure_check is None and is_due:
            suspect.suspicion_checked_at = now
            sent = self.prober.start_failure_check(suspect, now)
            self.gossip.queue_for_piggybacking(gossip)
        if suspect.failure_check is not None:
            suspect.failure_check.confirmed_by.add(sender.device)
        return sent

    def _detect_failures(self, now: float) -> list[MeshIoAction]:
        effects: list[MeshIoAction] = []
        for neighbour in self.neighbours.values():
            neighbour.stalls.forget_old_stall(now)
            check = neighbour.failure_check
            if check is None or not neighbour.is_reachable:
                continue
            silence = min(now - neighbour.heard_at, now - self.started_at)
            if not check.is_conclusive:
                self._assess_silence(neighbour, check, now)
            if check.is_conclusive and now - check.began_at >= neighbour.failure_timeout:
                neighbour.mark_dead(failure_detector.describe_missed_probes(check, silence), now)
                effects.append(VIEW_CHANGED)
            elif not check.is_suspect and failure_detector.is_suspect(check):
                check.is_suspect = True
                neighbour.set_state(
                    "suspect", failure_detector.describe_missed_probes(check, silence), now
                )
                effects += [*self._spread_suspicion(neighbour, now), VIEW_CHANGED]
        return effects

    def _assess_silence(self, neighbour: Neighbour, check: PeerFailureCheck, now: float) -> None:
        check.is_conclusive = self.prober.is_dead(neighbour, now)
        if not (check.is_conclusive or is_near_failure(check, now)):
            return
        # At a large site, a device that is cut off comes to probe some members much later.
        began_at = min(check.began_at, self._heard_at)
        detected_at = min(now, check.began_at + failure_detector.DEAD_TIMEOUT_MAX)
        neighbour.stalls.silence = Silence(began_at, detected_at)

    def _spread_suspicion(self, suspect: Neighbour, now: float) -> list[SendInstruction]:
        """Gossip a suspicion, and send it to a few members at once.

        The first suspicion also probes those members, to detect a network split before a takeover.
        """
        suspicion = Suspicion(suspect.id_hash, suspect.incarnation)
        self.gossip.queue_for_piggybacking(suspicion)
        others = [n for n in self.neighbours.values() if n.state == "alive"]
        chosen = self.rng.sample(others, min(SUSPICION_FANOUT, len(others)))
        sent = self._send_gossip(chosen, (suspicion,), now)
        if sum(each.state == "suspect" for each in self.neighbours.values()) == 1:
            for member in chosen:
                sent += self.prober.probe(member, member.route(now), now)
        return sent

    def _check_digest(self, sender: Neighbour, digest: int, now: float) -> list[SendInstruction]:
        """Start a gossip sync with a peer whose gossip checksum has differed for too long."""
        if digest == self.gossip.digest:
            sender.differs_since = float("inf")
            return []
        sender.differs_since = min(sender.differs_since, now)
        if now - sender.differs_since < GOSSIP_MISMATCH_GRACE or now < sender.sync_at:
            return []
        return self._start_sync(sender, now)

    def _start_sync(self, peer: Neighbour, now: float) -> list[SendInstruction]:
        peer.sync_at = now + GOSSIP_SYNC_INTERVAL
        sent: list[SendInstruction] = []
        for page in self.gossip.paged_device_checksums():
            sent += self.transport.send(peer, wire.SyncRequest(page), peer.route(now), 0)
        return sent

    def _broadcast(self, gossip: tuple[wire.Gossip, ...], now: float) -> list[MeshIoAction]:
        members = (n for n in self.neighbours.values() if n.has_session and n.is_reachable)
        return [*self._send_gossip(members, gossip, now)]

    def _send_gossip(
        self, members: Iterable[Neighbour], gossip: tuple[wire.Gossip, ...], now: float
    ) -> list[SendInstruction]:
        sent: list[SendInstruction] = []
        for member in members:
            sent += self.transport.send(member, GossipOnly(), member.route(now), 0, gossip)
        return sent

    def _send_heartbeat(self, now: float) -> list[SendInstruction]:
        """Send a heartbeat to a few neighbours that can forward it to the hub."""
        if now < self._heartbeat_at:
            return []
        self._heartbeat_at = now + HEARTBEAT_INTERVAL
        peers = self.neighbours.values()
        forwarders = [each for each in peers if each.is_connected_to_hub and each.is_reachable]
        if not forwarders:
            return []
        heartbeat = self.gossip.announce(HEARTBEAT_KEY, b"1")
        chosen = self.rng.sample(forwarders, min(HEARTBEAT_FORWARDER_COUNT, len(forwarders)))
        return self._send_gossip(chosen, (heartbeat,), now)
