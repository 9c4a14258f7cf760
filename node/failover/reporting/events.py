"""Failover events: which neighbour failed, who took over, and how long it took.

All durations use CLOCK_BOOTTIME of the device that took over, and count from the failed
device's last heartbeat.
"""

from collections.abc import Collection, Iterable

from msgspec import Struct, field

from edge.events.details import DeviceEventFields
from edge.names import Slot
from netmesh.view import NEVER_TIMESTAMP, MeshView, Peer
from node.desired.observed import ObservedState
from node.failover import claims
from node.failover.conflicts import is_drained
from node.failover.models import FailoverEvent, FailoverInput

GONE_PEER_STATES = frozenset({"dead", "leaving"})


def takeover_event(
    inputs: FailoverInput, slot: Slot, before: str, term: int, now: float
) -> FailoverEvent:
    """Return the event for taking over a replica; ``before`` is its previous device."""
    text = f"taken over in term {term}: {_takeover_cause(inputs, slot, before)}"
    parts = DeviceEventFields(term=term)
    peer = inputs.view.peers.get(before)
    if peer is not None:
        parts["peer"] = peer.name
        if peer.state in GONE_PEER_STATES:
            parts["cause"] = f"{peer.state} {peer.name}"
        if dead_after := _dead_after(peer):
            parts["dead_after"] = dead_after
            parts["taken_after"] = round(now - peer.heard_at, 2)
    return FailoverEvent(kind="takeover", subject=slot, text=text, parts=parts)


def _takeover_cause(inputs: FailoverInput, slot: Slot, device: str) -> str:
    """Return why a replica must fail over from the device that owned it."""
    peer = inputs.view.peers.get(device)
    if peer is None:
        return f"{device} left"
    claim = claims.read_claim(inputs.view, device, slot)
    if peer.state == "alive" and claim and claim.is_offered:
        return f"{peer.name} handed it over"
    if peer.state == "alive" and inputs.verdict(device).cause:
        return f"{peer.name} is sick: {inputs.verdict(device).trouble}"
    if peer.state == "alive":
        return f"{peer.name} {'is drained' if is_drained(inputs, device) else 'does not claim it'}"
    why = f" ({peer.reason})" if peer.reason else ""
    return f"{peer.name} is {peer.state}{why}"


def _dead_after(peer: Peer) -> float:
    """Return the seconds a peer was silent until declared dead; 0.0 if alive or never seen."""
    if peer.state != "dead" or peer.heard_at == NEVER_TIMESTAMP:
        return 0.0
    return round(max(0.01, peer.since - peer.heard_at), 2)


class PeerEventTracker(Struct):
    """Emits events when peers change state, and when taken-over replicas serve again."""

    _states: dict[str, str] = field(default_factory=dict)
    _awaited: dict[Slot, tuple[float, DeviceEventFields]] = field(default_factory=dict)
    """Replica taken over → the time of its old device's last heartbeat, and event details."""

    def peer_state_change_events(self, view: MeshView) -> list[FailoverEvent]:
        """Return an event for each peer whose state changed since the last call."""
        events: list[FailoverEvent] = []
        for device, peer in sorted(view.peers.items()):
            before = self._states.get(device, "unknown")
            if peer.state in {"suspect", before}:
                continue  # most suspicions are brief and not worth an event
            self._states[device] = peer.state
            parts = DeviceEventFields()
            if dead_after := _dead_after(peer):
                parts["dead_after"] = dead_after
            event = FailoverEvent(kind=peer.state, subject=peer.name, text=peer.reason, parts=parts)
            events.append(event)
        return events

    def track_failed_over_replicas(self, events: Iterable[FailoverEvent], now: float) -> None:
        """Remember the replicas that were just taken over from a dead device."""
        for event in events:
            taken_after = event.parts.get("taken_after", 0.0)
            if event.kind == "takeover" and taken_after:
                self._awaited[Slot(event.subject)] = (now - taken_after, event.parts)

    def replica_recovered_events(
        self, owned: Collection[Slot], local: ObservedState, now: float
    ) -> list[FailoverEvent]:
        """Return one event for each taken-over replica that is serving again."""
        events: list[FailoverEvent] = []
        for slot, (last_seen, parts) in [*self._awaited.items()]:
            version = local.healthy_revision(slot)
            if slot in owned and not version:
                continue
            del self._awaited[slot]
            if slot in owned:
                events.append(_recovery(slot, version, now - last_seen, parts))
        return events


def _recovery(slot: Slot, version: int, seconds: float, parts: DeviceEventFields) -> FailoverEvent:
    details: DeviceEventFields = {**parts, "version": version, "cause": f"takeover {slot}"}
    details["served_after"] = round(seconds, 2)
    text = f"serving again, {seconds:.1f} s after {parts['peer']}'s last heartbeat"
    return FailoverEvent(kind="served", subject=slot, text=text, parts=details)
