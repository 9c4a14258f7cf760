"""A simulated hub: the real verification, scheduling and publishing, without a database.

State that the database would restore after a restart stays in memory. `restart` clears the rest:
which devices are online, and which MQTT messages the broker is known to retain.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from edge import envelope, topics
from edge.mqtt.events import MqttMessage
from edge.names import FleetName, NodeName
from edge.sim import fleet
from edge.sim.broker import MqttSession, SimBroker
from edge.sim.event_loop import SimEventLoop, SimTrace, TraceEntry
from edge.sim.network import HUB
from edge.trust import Ledger
from hub.broker.publisher import desired_retained_messages
from hub.fleet import retained
from hub.fleet.retained import PublishRetained
from hub.intake import bundles, decision
from hub.intake.mqtt import MessageHandler
from hub.intake.work_queue import PublishBatch
from hub.rollouts import events
from hub.store.state import HubState

SCHEDULING_BATCH_DELAY = 0.05
"""Seconds for which device status reports are batched before the hub schedules."""


@dataclass(slots=True, kw_only=True)
class SimHub:
    """A simulated hub and its connection to the broker."""

    kernel: SimEventLoop
    broker: SimBroker
    trace: SimTrace
    state: HubState = field(init=False)
    session: MqttSession = field(init=False)
    published: dict[str, tuple[str, ...]] = field(default_factory=dict)
    changes: int = 0
    """Increases whenever a response of the API may have changed."""
    _partly_retained: set[str] = field(default_factory=set)
    """MQTT topics whose content was too large for the broker to retain in full."""
    _intake: MessageHandler = field(default_factory=lambda: MessageHandler(counters=Counter()))
    _is_due: bool = False
    _wakes_at: float | None = None

    def __post_init__(self) -> None:
        """Start with no documents, knowing only the fingerprint of the fleet's root key."""
        ledger = Ledger(fleet=fleet.FLEET_NAME, anchor=fleet.root_fingerprint(), counts_uses=True)
        self.state = HubState(hub=fleet.signing_key("hub").public, ledger=ledger)
        name = FleetName(fleet.FLEET_NAME)
        self.session = MqttSession(
            client=HUB,
            topics=(*topics.for_hub(name), topics.telemetry(name)),
            receive=self._receive,
            on_connection=self._on_connection,
        )
        self.broker.join(self.session)

    @property
    def now(self) -> float:
        """Return the hub's wall clock."""
        return fleet.SIM_START_TIME + self.kernel.now

    def submit(self, *envelopes: bytes) -> str:
        """Submit an operator's documents; return why they were rejected, or ""."""
        refusal = self.apply_documents(envelopes).first_refusal
        return refusal.problem if refusal else ""

    def apply_documents(self, envelopes: Sequence[bytes]) -> bundles.DocumentBatchResult:
        """Verify an operator's documents, and act on the accepted ones."""
        self.changes += 1
        result = bundles.verify_and_apply_documents(self.state, envelopes, self.now)
        if result.affects_placement or result.has_device_enrolment:
            self.schedule_and_publish()
        self.publish_device_documents(*self.state.ledger.names)
        return result

    def restart(self) -> None:
        """Clear the state that a real hub keeps only in memory."""
        self.state.presence.clear()
        self.state.subscribed_since = math.inf
        self.published.clear()
        self.broker.reconnect(self.session)
        self._intake = MessageHandler(counters=Counter())

    def schedule_and_publish(self) -> None:
        """Schedule replicas, then sign and publish the results, like the real hub."""
        self.changes += 1
        result = decision.compute_scheduling_decision(self.state, self.now)
        key = fleet.signing_key("hub")
        evidence = self.state.evidence
        for name, text in (
            *events.progress_events(self.state.rollout_records, result.rollout_states),
            *events.blocked_rollout_events(evidence, result.evidence, result.rollout_states),
        ):
            self._log("rollout", f"{name} {text}")
        signed = tuple(decision.sign_document(each, key) for each in result.documents_to_sign)
        decision.apply_scheduling_decision(self.state, result, signed)
        self._wake_at(self.state.next_decision_at)
        self.publish_device_documents(*self.state.ledger.names)

    def publish_device_documents(self, *nodes: str) -> None:
        """Update the retained MQTT messages that carry these devices' documents."""
        if not self.session.is_up:
            return
        due = PublishBatch(nodes=tuple(sorted(nodes)), is_fleet_due=True)
        desired = desired_retained_messages(self.state, due, self.now)
        for action in retained.plan_retained_topic_updates(desired, self.published):
            payload = b""
            if isinstance(action, PublishRetained):
                payload = envelope.bundle(each.envelope for each in action.documents)
                if not action.fits_in_retained_message:
                    self._partly_retained.add(action.topic)
                for part in action.overflow_payloads:
                    self.broker.publish(self.session, action.topic, part, retain=False)
            self.broker.publish(self.session, action.topic, payload, retain=True)
            self.published[action.topic] = action.document_digests

    def _log(self, kind: str, text: str) -> None:
        self.trace.add(TraceEntry(at=self.kernel.now, kind=kind, node=HUB, text=text))

    def _on_connection(self, is_up: bool) -> None:
        self.published.clear()
        self._log("hub", "connected to the broker" if is_up else "lost the broker")
        if is_up:
            if math.isinf(self.state.subscribed_since):
                self.state.subscribed_since = self.now
                self.kernel.after(SCHEDULING_BATCH_DELAY, self.schedule_and_publish)
            self.publish_device_documents(*self.state.ledger.names)

    def _receive(self, topic: str, payload: bytes, is_retained: bool) -> None:
        message = MqttMessage(topic=topic, payload=payload, retain=is_retained)
        effects = self._intake.receive(self.state, message, self.now)
        if effects.is_change:
            self.changes += 1
        if effects.connected:
            self._send_again(effects.connected)
        if effects.needs_decision and not self._is_due:
            self._is_due = True
            self.kernel.after(SCHEDULING_BATCH_DELAY, self._decide_due)
        elif effects.node:
            self.publish_device_documents(effects.node)

    def _send_again(self, node: str) -> None:
        """Resend a reconnected device's documents if the broker retained only some."""
        topic = topics.plan(FleetName(self.state.ledger.fleet), NodeName(node))
        if topic in self._partly_retained:
            self._partly_retained.remove(topic)
            self.published.pop(topic, None)
            self.publish_device_documents(node)

    def _wake_at(self, at: float | None) -> None:
        """Set the time of the next scheduling run, replacing any earlier timer."""

        def on_timer() -> None:
            if self._wakes_at == at:
                self._wakes_at = None
                self.schedule_and_publish()

        if at is not None and at != self._wakes_at:
            self.kernel.after(max(at - self.now, SCHEDULING_BATCH_DELAY), on_timer)
        self._wakes_at = at

    def _decide_due(self) -> None:
        self._is_due = False
        self.schedule_and_publish()
