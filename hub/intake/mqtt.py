"""What devices say over MQTT: reports, presence, events.

- A report is judged like every document and must be of the node whose topic it is on.
- Presence and what the broker kept (``retain``) are hints: they never make a device
  newer than it is.
- A report that was overtaken by another start of the same device is an alarm, because
  its key is on two machines, or shows a restored disk (`hub.keys.enrolment`).
- Events are text of a stranger: capped, bounded in rate, control characters replaced.
- Everything refused is counted under ``<leaf>: <reason>``.

A machine: each message changes ``state`` and returns what follows from it.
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
"""A device back from a month offline tells its newest; a broken one fills 7 % of the
hub's list in an hour."""
EVERYBODY = ""
"""Who falls silent together: a fleet cut off at once fills no list either."""
Shape = TypeVar("Shape")
KNOWN = frozenset({"report", "status", "event", "telemetry"})
OVERTAKEN = frozenset({"rolled-back", "conflict"})
TELEMETRY_RATE = Rate(burst=1_000.0, per_second=2.0)
"""Each second a sample, and what was kept while a device was offline."""
STREAMS_NAMED = 5
DEAF_AFTER = 5
"""Reports of a device after which it should have heard what it was told."""


class Effects(Struct, frozen=True, kw_only=True):
    """What follows from a message."""

    node: str = ""
    """Whose retained messages need another look."""
    connected: str = ""
    """Name of a device that says it has just connected."""
    reported: str = ""
    """Device id whose report has to be stored."""
    is_deciding: bool = False
    """Whether places may be others now."""
    is_for_all: bool = False
    """Whether all devices may have to be told how to report."""
    is_change: bool = False
    """Whether whoever follows a deployment should look."""
    events: tuple[Event, ...] = ()
    intruder: str = ""
    """Name of a revoked device that is still connected."""


NOTHING = Effects()


class Hearing(Struct, kw_only=True):
    """The ear at the broker; ``counters`` names what was refused."""

    counters: Counter[str]
    history: History = field(default_factory=History)
    """What devices measured."""
    traffic: Traffic = field(default_factory=lambda: Traffic(since=0.0))
    """How much they said."""
    events: Buckets = field(default_factory=lambda: Buckets(rate=EVENT_RATE))
    samples: Buckets = field(default_factory=lambda: Buckets(rate=TELEMETRY_RATE))
    cut: Counter[str] = field(default_factory=Counter)
    """Device's name → events that were too many since the last that was kept."""
    behind: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Device id → streams it holds newer than the hub, as told last."""
    deaf: Counter[str] = field(default_factory=Counter)
    """Device id → reports since it was told that its disk forgot something."""
    returns: Counter[str] = field(default_factory=Counter)
    """Device's name → how often it was offline and came back since we started."""
    last: dict[str, dict[str, enrolment.Counter]] = field(default_factory=dict)
    """Device id → start of its daemon → the newest report of that since we started."""

    def receive(self, state: State, message: Message, now: float) -> Effects:
        """Take in one message at ``now``, seconds since the epoch."""
        parsed = topics.parse_node(FleetName(state.ledger.fleet), message.topic)
        if not message.payload:
            return NOTHING  # a cleared retained topic
        node, leaf = parsed or (NodeName(""), "")
        device = state.ledger.names.get(node, "")
        if not device or state.ledger.is_revoked(device):
            is_new = not device and self._is_forgotten(state, node, leaf, message, now)
            known = self._strange(node, leaf, message, is_revoked=bool(device))
            return Effects(node=node) if is_new else known
        before = state.presence.get(device)
        effects = self._said(state, (node, leaf), message, now)
        told = self._presence(state, node, before, now)
        if not told:
            return effects
        return structs.replace(effects, events=(*effects.events, *told))

    def _presence(
        self, state: State, node: NodeName, before: Presence | None, now: float
    ) -> tuple[Event, ...]:
        """Return that a device fell silent or is heard again, unless that is usual."""
        device = state.ledger.names[node]
        after = state.presence.get(device)
        if before is None or after is None or before.is_online == after.is_online:
            return ()
        if not all(self.events.take(whose, now) for whose in (node, EVERYBODY)):
            return ()
        site = state.ledger.site_of(device)
        return (device_events.presence(before, after, node, site, now),)

    def _said(
        self, state: State, topic: tuple[NodeName, str], message: Message, now: float
    ) -> Effects:
        """Take in what a member says."""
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

    def _strange(
        self, node: NodeName, leaf: str, message: Message, *, is_revoked: bool
    ) -> Effects:
        """Count who has nothing to say; notice a revoked device that is still here."""
        self._refuse(leaf, "revoked" if is_revoked else "unknown-device")
        # Its last will, said while it is cut off, is a status: no reason to look again.
        is_here = is_revoked and not message.retain and leaf != "status"
        return Effects(intruder=node) if is_here else NOTHING

    @staticmethod
    def _is_forgotten(
        state: State, node: NodeName, leaf: str, message: Message, now: float
    ) -> bool:
        """Return whether a device reports that the hub may have lost with a backup."""
        if leaf != "report" or not state.is_adopted:
            return False
        until = now + recovery.ASK_FOR
        return state.recovery.strangers.hear(node, message, until, now)

    def _report(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        verdict = judge(message.payload, state.ledger, now)
        if isinstance(verdict, Refused):
            return self._overtaken(state, verdict, message, now)
        report = verdict.document
        if not isinstance(report, Report) or report.node != node:
            return self._refuse("report", "wrong-topic")
        came_back = self._is_back(state, node, message, now)
        if isinstance(verdict, Known):
            return Effects(is_change=came_back)
        at = 0.0 if message.retain else now
        state.beats.update(neighbours.hear(state.beats, state.ledger, report, at))
        return self._new(state, verdict, report, now, came_back=came_back)

    def _new(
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
        self._is_right(state, report.device)
        self._note(state, report)
        state.recovery.hear(state.shelf, report, now)
        after = state.heard[report.device]
        is_other = before is None or (
            (before.facts, before.report.address, before.report.volumes)
            != (after.facts, report.address, report.volumes)
        )
        return Effects(
            node=report.node,
            reported=report.device,
            is_deciding=is_other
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
                *self._behind(state, report, now),
                *self._moved(state, before, now),
            ),
        )

    def _moved(
        self, state: State, before: Heard | None, now: float
    ) -> tuple[Event, ...]:
        """Return that a device is reached another way; not more often than it may."""
        if before is None:
            return ()
        after = state.heard[before.report.device].report
        site = state.ledger.site_of(after.device)
        told = device_events.path(before.report, after, site, now)
        return told if told and self.events.take(after.node, now) else ()

    def _note(self, state: State, report: Report) -> None:
        """Remember how far each start of a device's daemon has counted."""
        before = self.last.get(report.device, {})
        known = state.instances.get(report.device, ())
        kept = {each: before[each] for each in known if each in before}
        kept[report.instance] = (report.boot, report.seq)
        self.last[report.device] = kept

    def _is_back(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> bool:
        """Note a live word; return whether the device was offline before it."""
        if message.retain:
            return False
        device = state.ledger.names[node]
        before = state.presence.get(device)
        state.presence[device] = Presence(is_online=True, at=now)
        self.returns[node] += before is not None and not before.is_online
        return before is None or not before.is_online

    @staticmethod
    def _is_waited_for(state: State, device: str) -> bool:
        """Return whether something may go on now that a device is back."""
        courses, assigned = state.courses, state.assignments.get(device)
        return (
            bool(state.placement.unplaced)
            or under_way.concerns(courses, assigned)
            or under_way.is_behind(courses, assigned)
        )

    def _overtaken(
        self, state: State, refused: Refused, message: Message, now: float
    ) -> Effects:
        """Count a refused report: is it a clone's, or of a restored disk?"""
        self.counters[f"report: {refused.reason}"] += 1
        if refused.reason not in OVERTAKEN or refused.kind != "report":
            return NOTHING
        report = strangers.report_in(message.payload)
        newest = state.heard.get(report.device) if report else None
        if report is None or newest is None:
            return NOTHING
        if enrolment.is_behind(report, state.instances.get(report.device, ())):
            return self._put_right(state, report, newest.report, now)
        known = self.last.setdefault(report.device, {})
        last = known.setdefault(report.instance, (report.boot, report.seq))
        told = enrolment.alarm(report, newest.report, last)
        if told is None or report.device in state.alarms:
            return NOTHING
        state.alarms[report.device] = told
        event = Event(at=now, kind="alarm", subject=report.node, text=told)
        return Effects(events=(event,), is_change=True)

    def _put_right(
        self, state: State, report: Report, newest: Report, now: float
    ) -> Effects:
        """Tell a device with a restored disk behind which number it has to go on."""
        device, node = report.device, report.node
        restored = f"{node} reports from a restored disk"
        if state.recovery.starts.get(device) != newest.boot:
            state.recovery.starts[device] = newest.boot
            text = f"{restored}: it is told to go on behind start {newest.boot}"
            event = Event(at=now, kind="restored", subject=node, text=text)
            return Effects(node=node, events=(event,))
        self.deaf[device] += 1
        if self.deaf[device] != DEAF_AFTER:
            return NOTHING
        text = f"{restored} and does not go on where it is told: upgrade its edge-node"
        state.alarms[device] = text
        event = Event(at=now, kind="alarm", subject=node, text=text)
        return Effects(events=(event,), is_change=True)

    def _is_right(self, state: State, device: str) -> None:
        """Note that a device with a restored disk is believed again."""
        if state.recovery.starts.pop(device, 0):
            del self.deaf[device]
            state.alarms.pop(device, None)

    def _status(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        device = state.ledger.names[node]
        try:
            said = _decoded(message.payload, STATUS_MAX, NodeStatus)
        except WireError:
            return self._refuse("status", "malformed")
        if said.state == "online":
            came_back = self._is_back(state, node, message, now)
            is_waited_for = came_back and self._is_waited_for(state, device)
            return Effects(
                connected="" if message.retain else node,
                is_change=came_back,
                is_deciding=is_waited_for,
            )
        state.presence[device] = Presence(is_online=False, at=now)
        # A rollout waits for nobody who is away.
        is_missed = under_way.concerns(state.courses, state.assignments.get(device))
        return Effects(is_change=True, is_deciding=is_missed)

    def _telemetry(
        self, state: State, node: NodeName, leaf: str, message: Message, now: float
    ) -> Effects:
        """Keep figures; others are told which there are."""
        if not self.samples.take(node, now):
            return self._refuse("telemetry", "too-many")
        told = telemetry.read(leaf, message.payload, now)
        if told is None:
            return self._refuse("telemetry", "malformed")
        known = len(self.history.latest(node))
        if self.history.take(node, told, now):
            self._refuse("telemetry", "too-many-keys")
        is_new = len(self.history.latest(node)) > known
        is_due = _is_scaling(state, node, told, now)
        return Effects(node=node if is_new else "", is_deciding=is_due)

    def _event(
        self, state: State, node: NodeName, message: Message, now: float
    ) -> Effects:
        if not self.events.take(node, now):
            self.cut[node] += 1
            return self._refuse("event", "too-many")
        try:
            said = _decoded(message.payload, BYTES_MAX, DeviceEvent)
        except WireError:
            return self._refuse("event", "malformed")
        site = state.ledger.site_of(state.ledger.names[node])
        event = device_events.heard(said, node, site, now)
        return Effects(events=(*self._cut(node, now), event))

    def _cut(self, node: NodeName, now: float) -> tuple[Event, ...]:
        """Say where events of a device are missing, once the list goes on."""
        missing = self.cut.pop(node, 0)
        if not missing:
            return ()
        text = f"{legible.counted(missing, 'event')} not kept: edge-node events there"
        return (Event(at=now, kind="cut", subject=node, text=text),)

    def _behind(self, state: State, report: Report, now: float) -> tuple[Event, ...]:
        """Tell once that a device holds documents the hub lost."""
        streams = recovery.behind(state.shelf, report)
        if streams == self.behind.get(report.device, ()):
            return ()
        self.behind[report.device] = streams
        if not streams:
            return ()
        more = f" and {len(streams) - STREAMS_NAMED} more"
        named = ", ".join(streams[:STREAMS_NAMED])
        text = f"{report.node} holds what this hub does not: {named}"
        text += more if len(streams) > STREAMS_NAMED else ""
        return (Event(at=now, kind="behind", subject=report.node, text=text),)

    def _refuse(self, leaf: str, reason: str) -> Effects:
        # A topic's last part is the sender's own words: only ours become a name.
        word = leaf.partition("/")[0]
        known = word if word in KNOWN else "message"
        self.counters[f"{known}: {reason}"] += 1
        return NOTHING


def _is_scaling(state: State, node: NodeName, told: telemetry.Told, now: float) -> bool:
    """Note the load of a workload with a range; return whether to decide anew."""
    scaling = state.scales.get(told.workload)
    used = told.stretch.series.get("cpu_percent")
    heard = state.heard.get(state.ledger.names[node])
    if told.is_past or not (scaling and used and heard and heard.facts):
        return False
    if scaling.size != scaling.had or not scaling.gauge.copies:
        return True  # its gauge does not know the replicas of today yet
    return scaling.gauge.hear(node, used.last / 100 * heard.facts.cpus, now)


def _decoded(payload: bytes, most: int, shape: type[Shape]) -> Shape:
    if len(payload) > most:
        raise WireError(f"cannot read {len(payload)} bytes: {most} are allowed")
    try:
        return msgspec.json.decode(payload, type=shape)
    except (msgspec.MsgspecError, RecursionError, UnicodeError) as error:
        raise WireError(f"cannot read a message: {error}") from error
