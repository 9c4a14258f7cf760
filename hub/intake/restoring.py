"""Drives a restored hub's recovery: requests lost documents and emits the events.

`hub.store.recovery` tracks what is missing; this module connects it to the hub's loops
and the event log.
"""

from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct

from edge import envelope, topics
from edge.errors import WireError
from edge.legible import counted
from edge.mqtt.events import Message
from edge.names import FleetName, NodeName
from hub.intake import submitted
from hub.intake.wakeups import Agenda, Changes
from hub.store import recovery
from hub.store.state import State

Tell = Callable[[str, str, str], None]


class Sender(Struct, frozen=True, kw_only=True):
    """A device that was asked for documents; an unknown device's id is unverified."""

    node: NodeName
    device: str


class Retrieval:
    """Requests lost documents from devices, and pauses signing until they arrive."""

    def __init__(self, queue: Agenda, changes: Changes, emit: Tell) -> None:
        self._queue = queue
        self._changes = changes
        self._emit = emit
        self.is_told = False

    def look(self, state: State) -> None:
        """Emit one event when signing pauses, and one when it resumes."""
        tracker = state.recovery
        if tracker.is_asking == self.is_told:
            return
        self.is_told = tracker.is_asking
        if self.is_told:
            names = (*names_of(state, tracker.devices), *tracker.strangers.waiting)
            text = f"signing paused: recovering {tracker.said} from {', '.join(names)}"
            self._emit("paused", "hub", text)
        else:
            self._emit("resumed", "hub", "signing resumed")
        self._queue.to_decide.set()
        self._changes.notify()

    def settle(self, state: State, now: float) -> None:
        """Give up on the documents that no device returned in time."""
        names = names_of(state, state.recovery.devices)
        distrust_until = now + recovery.DOUBT_FOR
        unknown = state.recovery.strangers.settle(distrust_until, now)
        self._queue.publish(*unknown)
        online = [device for device, each in state.presence.items() if each.is_online]
        expired = state.recovery.settle(state.shelf, online, now)
        if expired.streams:
            count = counted(len(expired.streams), "document")
            text = f"could not recover {count}, starting with {expired.streams[0]}"
            self._emit("lost", "hub", text)
            self._queue.publish(*names)
        for name in (*names_of(state, expired.doubted), *unknown):
            self._emit("doubted", name, "did not return the documents that it reported")
        self.look(state)

    def came(
        self, state: State, sender: Sender, envelopes: Iterable[bytes], now: float
    ) -> Message | None:
        """Record returned documents; return a held-back report that is now usable."""
        tracker = state.recovery
        tracker.take(state.shelf, sender.device, submitted.numbers(envelopes))
        tracker.calm_at = now + recovery.CALM_FOR
        self._queue.publish(sender.node)
        if sender.node not in tracker.strangers.waiting:
            self.look(state)
            return None
        is_known = sender.node in state.ledger.names
        distrust_until = now + recovery.DOUBT_FOR
        answered = tracker.strangers.answered(
            sender.node, distrust_until, is_known=is_known
        )
        if not is_known:
            self._emit("doubted", sender.node, "did not prove its identity")
            self.look(state)
        return answered.report if is_known else None


def sender(state: State, message: Message) -> Sender | None:
    """Return the sender if the hub asked it for documents, otherwise None."""
    parsed = topics.parse_node(FleetName(state.ledger.fleet), message.topic)
    node = parsed[0] if parsed else NodeName("")
    device = state.ledger.names.get(node, "")
    unknown = state.recovery.strangers.waiting.get(node)
    if unknown is not None and not device:
        return Sender(node=node, device=unknown.device)
    is_asked = bool(device and state.recovery.asked(device))
    return Sender(node=node, device=device) if is_asked else None


def unbundled(payload: bytes) -> tuple[bytes, ...]:
    """Return the envelopes in a device's bundle, or none if it is malformed."""
    try:
        return envelope.unbundle(payload)
    except WireError:
        return ()


def names_of(state: State, devices: Iterable[str]) -> Sequence[str]:
    """Return the sorted names of the enrolled devices among these ids."""
    members = state.ledger.members
    return sorted(members[each].member.name for each in devices if each in members)
