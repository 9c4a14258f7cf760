"""Handles MQTT messages from devices: reports, presence, events and metrics.

- A report is verified like any document and must come from the topic's own device.
- Presence and retained messages are hints: they never make a device seem more recently
  seen than it was.
- A report that is older than one from another start of the same device means either a
  cloned key, which raises an alarm, or a restored disk (`hub.keys.enrolment`).
- Events are untrusted text: limited in size and rate, with control characters replaced.
- Every rejected message is counted under ``<leaf>: <reason>``.

No I/O happens here: each message updates ``state`` and returns its effects.
"""

from collections import Counter
from typing import TypeVar

import msgspec
from msgspec import Struct, field, structs

from edge import legible, topics
from edge.api.hub import Event
from edge.documents import Report, schemas
from edge.errors import WireError
from edge.events.parts import BYTES_MAX, DeviceEvent
from edge.mqtt.events import Message
from edge.mqtt.messages import NodeStatus
from edge.names import FleetName, NodeName
from edge.rates import Rate
from edge.telemetry import messages as telemetry
from edge.trust import Accepted, Known, Refused, judge
from hub.fleet import neighbours
from hub.fleet.devices import Heard, Presence
from hub.fleet.rates import Buckets
from hub.intake import device_events
from hub.keys import enrolment
from hub.placement import takeovers
from hub.rollouts import under_way
from hub.store import recovery, strangers
from hub.store.state import State
from hub.telemetry.cost import Traffic
from hub.telemetry.history import History

STATUS_MAX = 256  # bytes
EVENT_RATE = Rate(burst=200.0, per_second=0.2)
"""A device that was offline for a month can send its latest events; a faulty one fills
7 % of the hub's event log per hour."""
EVERYBODY = ""
"""Shared rate limit key, so that a fleet-wide outage cannot fill the event log."""
Shape = TypeVar("Shape")
KNOWN = frozenset({"report", "status", "event", "telemetry"})
OVERTAKEN = frozenset({"rolled-back", "conflict"})
TELEMETRY_RATE = Rate(burst=1_000.0, per_second=2.0)
"""Allows one sample per second, plus the backlog of a device that was offline."""
STREAMS_NAMED = 5
DEAF_AFTER = 5
"""Stale reports after which a restored device should have applied the correction."""


class Effects(Struct, frozen=True, kw_only=True):
    """What the hub must do after handling an MQTT message."""

    node: str = ""
    """The device whose retained messages must be reconciled."""
    connected: str = ""
    """The device that has just connected."""
    reported: str = ""
    """The id of the device whose report must be stored."""
    is_deciding: bool = False
    """Whether the placement may have to change."""
    is_for_all: bool = False
    """Whether the report schema announced to all devices may have changed."""
    is_change: bool = False
    """Whether to wake clients that are watching for changes."""
    events: tuple[Event, ...] = ()
    intruder: str = ""
    """Name of a revoked device that is still connected."""


NOTHING = Effects()


class Hearing(Struct, kw_only=True):
    """Applies device messages to the hub's state; ``counters`` counts rejections."""

    counters: Counter[str]
    history: History = field(default_factory=History)
    """The devices' metrics."""
    traffic: Traffic = field(default_factory=lambda: Traffic(since=0.0))
    """The devices' MQTT traffic."""
    events: Buckets = field(default_factory=lambda: Buckets(rate=EVENT_RATE))
    samples: Buckets = field(default_factory=lambda: Buckets(rate=TELEMETRY_RATE))
    cut: Counter[str] = field(default_factory=Counter)
    """Device name → events dropped by the rate limit since the last accepted one."""
    behind: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Device id → streams that it has newer than the hub, as last reported."""
    deaf: Counter[str] = field(default_factory=Counter)
    """Device id → stale reports since it was sent the corrected boot counter."""
    returns: Counter[str] = field(default_factory=Counter)
    """Device name → how often it came back online since the hub started."""
    last: dict[str, dict[str, enrolment.Counter]] = field(default_factory=dict)
    """Device id → daemon instance → its latest report counter since the hub started."""

    def receive(self, state: State, message: Message, now: float) -> Effects:
        """Handle one message received at ``now``, in seconds since the epoch."""
        parsed = topics.parse_node(FleetName(state.ledger.fleet), message.topic)
        if not message.payload:
            return NOTHING  # a cleared retained topic
        node, leaf = parsed or (NodeName(""), "")
        device = state.ledger.names.get(node, "")
        if not device or state.ledger.is_revoked(device):
            is_new = not device and self._is_forgotten(state, node, leaf, message, now)
            rejected = self._reject_sender(node, leaf, message, is_revoked=bool(device))
            return Effects(node=node) if is_new else rejected
        before = state.presence.get(device)
        effects = self._dispatch(state, (node, leaf), message, now)
        events = self._presence_events(state, node, before, now)
        if not events:
            return effects
        return structs.replace(effects, events=(*effects.events, *events))

    def _presence_events(
        self, state: State, node: NodeName, before: Presence | None, now: float
    ) -> tuple[Event, ...]:
        """Return an event if a device went offline or came back, rate permitting."""
        device = state.ledger.names[node]
        after = state.presence.get(device)
        if before is None or after is None or before.is_online == after.is_online:
            return ()
        if not all(self.events.take(key, now) for key in (node, EVERYBODY)):
            return ()
        site = state.ledger.site_of(device)
        return (device_events.presence(before, after, node, site, now),)

    def _dispatch(
        self, state: State, topic: tuple[NodeName, str], message: Message, now: float
    ) -> Effects:
        """Handle a message from an enrolled device."""
        node, leaf = topic
        self.traffic.count(node, leaf, len(message.topic) + len(message.payload))
        match leaf:
            case "report":
                return self._report(state, node, message, now)
            case "status":
                return self._status(state, node, message, now)
            case "event":
                return self._event(state, node, message, now)
            case _ if leaf.startswith("telemetry/"):
                return self._telemetry(state, node, leaf, message, now)
            case _:
                return self._refuse("message", "wrong-topic")

    def _reject_sender(
        self, node: NodeName, leaf: str, message: Message, *, is_revoked: bool
    ) -> Effects:
        """Count a message from an unknown or revoked device; flag a connected one."""
        self._refuse(leaf, "revoked" if is_revoked else "unknown-device")
        # The last will that its eviction triggers is a status, and needs no new
        # eviction.
        is_connected = is_revoked and not message.retain and leaf != "status"
        return Effects(intruder=node) if is_connected else NOTHING

    @staticmethod
    def _is_forgotten(
        state: State, node: NodeName, leaf: str, message: Message, now: float
    ) -> bool:
        """Return whether the sender may be a device that a restored backup lacks."""
        if leaf != "report" or not state.is_adopted:
            return False
        until = now + recovery.ASK_FOR
        return state.recovery.strangers.hear(node, message, until, now)

    def _report(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        verdict = judge(message.payload, state.ledger, now)
        if isinstance(verdict, Refused):
            return self._handle_refused_report(state, verdict, message, now)
        report = verdict.document
        if not isinstance(report, Report) or report.node != node:
            return self._refuse("report", "wrong-topic")
        came_back = self._mark_online(state, node, message, now)
        if isinstance(verdict, Known):
            return Effects(is_change=came_back)
        at = 0.0 if message.retain else now
        state.beats.update(neighbours.hear(state.beats, state.ledger, report, at))
        return self._accept_report(state, verdict, report, now, came_back=came_back)

    def _accept_report(
        self,
        state: State,
        accepted: Accepted,
        report: Report,
        now: float,
        *,
        came_back: bool,
    ) -> Effects:
        before = state.heard.get(report.device)
        state.take(accepted)
        state.hear(report, now, None)
        self._clear_restored_disk(state, report.device)
        self._record_counter(state, report)
        state.recovery.hear(state.shelf, report, now)
        after = state.heard[report.device]
        has_changed = before is None or (
            (before.facts, before.report.address, before.report.volumes)
            != (after.facts, report.address, report.volumes)
        )
        return Effects(
            node=report.node,
            reported=report.device,
            is_deciding=has_changed
            or state.is_handing_over
            or any(
                takeovers.claimed(state.ledger, state.holdings, report, state.ground)
            )
            or under_way.is_news(
                state.courses, before.report if before else None, report
            )
            or (came_back and self._is_waited_for(state, report.device)),
            is_for_all=schemas.read(report.schemas)
            != (schemas.read(before.report.schemas) if before else schemas.newest()),
            is_change=True,
            events=(
                *self._missing_document_events(state, report, now),
                *self._route_events(state, before, now),
            ),
        )

    def _route_events(
        self, state: State, before: Heard | None, now: float
    ) -> tuple[Event, ...]:
        """Return an event if a device's route to the hub changed, rate permitting."""
        if before is None:
            return ()
        after = state.heard[before.report.device].report
        site = state.ledger.site_of(after.device)
        events = device_events.path(before.report, after, site, now)
        return events if events and self.events.take(after.node, now) else ()

    def _record_counter(self, state: State, report: Report) -> None:
        """Record the latest report counter of each daemon instance of a device."""
        before = self.last.get(report.device, {})
        instances = state.instances.get(report.device, ())
        counters = {each: before[each] for each in instances if each in before}
        counters[report.instance] = (report.boot, report.seq)
        self.last[report.device] = counters

    def _mark_online(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> bool:
        """Record a live message; return whether the device was offline before it."""
        if message.retain:
            return False
        device = state.ledger.names[node]
        before = state.presence.get(device)
        state.presence[device] = Presence(is_online=True, at=now)
        self.returns[node] += before is not None and not before.is_online
        return before is None or not before.is_online

    @staticmethod
    def _is_waited_for(state: State, device: str) -> bool:
        """Return whether scheduling or a rollout can proceed now that it is back."""
        rollouts, assigned = state.courses, state.assignments.get(device)
        return (
            bool(state.placement.unplaced)
            or under_way.concerns(rollouts, assigned)
            or under_way.is_behind(rollouts, assigned)
        )

    def _handle_refused_report(
        self, state: State, refused: Refused, message: Message, now: float
    ) -> Effects:
        """Count a refused report, and detect a cloned key or a restored disk."""
        self.counters[f"report: {refused.reason}"] += 1
        if refused.reason not in OVERTAKEN or refused.kind != "report":
            return NOTHING
        report = strangers.report_in(message.payload)
        newest = state.heard.get(report.device) if report else None
        if report is None or newest is None:
            return NOTHING
        if enrolment.is_behind(report, state.instances.get(report.device, ())):
            return self._correct_boot_counter(state, report, newest.report, now)
        counters = self.last.setdefault(report.device, {})
        last = counters.setdefault(report.instance, (report.boot, report.seq))
        alarm = enrolment.alarm(report, newest.report, last)
        if alarm is None or report.device in state.alarms:
            return NOTHING
        state.alarms[report.device] = alarm
        event = Event(at=now, kind="alarm", subject=report.node, text=alarm)
        return Effects(events=(event,), is_change=True)

    def _correct_boot_counter(
        self, state: State, report: Report, newest: Report, now: float
    ) -> Effects:
        """Ask a device with a restored disk to continue after its last boot counter."""
        device, node = report.device, report.node
        restored = f"{node} reports from a restored disk"
        if state.recovery.starts.get(device) != newest.boot:
            state.recovery.starts[device] = newest.boot
            text = f"{restored}: asked it to continue after start {newest.boot}"
            event = Event(at=now, kind="restored", subject=node, text=text)
            return Effects(node=node, events=(event,))
        self.deaf[device] += 1
        if self.deaf[device] != DEAF_AFTER:
            return NOTHING
        text = f"{restored} and ignores the hub's correction: upgrade its edge-node"
        state.alarms[device] = text
        event = Event(at=now, kind="alarm", subject=node, text=text)
        return Effects(events=(event,), is_change=True)

    def _clear_restored_disk(self, state: State, device: str) -> None:
        """Clear the restored-disk state of a device whose report was accepted."""
        if state.recovery.starts.pop(device, 0):
            del self.deaf[device]
            state.alarms.pop(device, None)

    def _status(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        device = state.ledger.names[node]
        try:
            status = _decode(message.payload, STATUS_MAX, NodeStatus)
        except WireError:
            return self._refuse("status", "malformed")
        if status.state == "online":
            came_back = self._mark_online(state, node, message, now)
            is_waited_for = came_back and self._is_waited_for(state, device)
            return Effects(
                connected="" if message.retain else node,
                is_change=came_back,
                is_deciding=is_waited_for,
            )
        state.presence[device] = Presence(is_online=False, at=now)
        # A rollout does not wait for offline devices.
        affects_rollout = under_way.concerns(
            state.courses, state.assignments.get(device)
        )
        return Effects(is_change=True, is_deciding=affects_rollout)

    def _telemetry(
        self, state: State, node: NodeName, leaf: str, message: Message, now: float
    ) -> Effects:
        """Store metrics; if there are new keys, republish them for integrations."""
        if not self.samples.take(node, now):
            return self._refuse("telemetry", "too-many")
        metrics = telemetry.read(leaf, message.payload, now)
        if metrics is None:
            return self._refuse("telemetry", "malformed")
        key_count = len(self.history.latest(node))
        if self.history.take(node, metrics, now):
            self._refuse("telemetry", "too-many-keys")
        is_new = len(self.history.latest(node)) > key_count
        is_due = _record_load(state, node, metrics, now)
        return Effects(node=node if is_new else "", is_deciding=is_due)

    def _event(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        if not self.events.take(node, now):
            self.cut[node] += 1
            return self._refuse("event", "too-many")
        try:
            device_event = _decode(message.payload, BYTES_MAX, DeviceEvent)
        except WireError:
            return self._refuse("event", "malformed")
        site = state.ledger.site_of(state.ledger.names[node])
        event = device_events.heard(device_event, node, site, now)
        return Effects(events=(*self._dropped_event(node, now), event))

    def _dropped_event(self, node: NodeName, now: float) -> tuple[Event, ...]:
        """Return an event that counts the dropped events, once events resume."""
        missing = self.cut.pop(node, 0)
        if not missing:
            return ()
        count = legible.counted(missing, "event")
        text = f"{count} dropped; run `edge-node events` on the device"
        return (Event(at=now, kind="cut", subject=node, text=text),)

    def _missing_document_events(
        self, state: State, report: Report, now: float
    ) -> tuple[Event, ...]:
        """Return an event, once, if a device has documents that the hub lost."""
        streams = recovery.behind(state.shelf, report)
        if streams == self.behind.get(report.device, ()):
            return ()
        self.behind[report.device] = streams
        if not streams:
            return ()
        more = f" and {len(streams) - STREAMS_NAMED} more"
        listed = ", ".join(streams[:STREAMS_NAMED])
        text = f"{report.node} has documents that this hub lacks: {listed}"
        text += more if len(streams) > STREAMS_NAMED else ""
        return (Event(at=now, kind="behind", subject=report.node, text=text),)

    def _refuse(self, leaf: str, reason: str) -> Effects:
        # The sender chooses the topic's last part, so only known parts name a counter.
        prefix = leaf.partition("/")[0]
        label = prefix if prefix in KNOWN else "message"
        self.counters[f"{label}: {reason}"] += 1
        return NOTHING


def _record_load(
    state: State, node: NodeName, metrics: telemetry.Told, now: float
) -> bool:
    """Record an autoscaled workload's load; return whether a decision is needed."""
    scaling = state.scales.get(metrics.workload)
    used = metrics.stretch.series.get("cpu_percent")
    latest = state.heard.get(state.ledger.names[node])
    if metrics.is_past or not (scaling and used and latest and latest.facts):
        return False
    if scaling.size != scaling.had or not scaling.gauge.copies:
        return True  # its load tracker does not know the current replicas yet
    return scaling.gauge.hear(node, used.last / 100 * latest.facts.cpus, now)


def _decode(payload: bytes, limit: int, message_type: type[Shape]) -> Shape:
    if len(payload) > limit:
        raise WireError(f"cannot read {len(payload)} bytes: {limit} are allowed")
    try:
        return msgspec.json.decode(payload, type=message_type)
    except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
        raise WireError(f"cannot read a message: {error}") from error
