"""A simulated MQTT broker with retained messages and client sessions.

Connections behave like TCP. A message sent while the link is down arrives when it comes
back, or is lost if the connection times out first. The broker then publishes the
client's last will.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from edge.sim.kernel import Kernel
from edge.sim.network import BROKER, Network

NOTICED_AFTER = (4.0, 22.0)
"""Range of seconds until a silent connection is dropped. The keep-alive is 15 s."""
TRY_EVERY = 1.0
"""Seconds between checks of a client's link."""
Receive = Callable[[str, bytes, bool], None]
"""Called with the topic, the payload and whether the message was retained."""


@dataclass(slots=True, kw_only=True)
class Session:
    """The MQTT session of one client: a device or the hub."""

    place: str
    topics: tuple[str, ...]
    receive: Receive
    changed: Callable[[bool], None]
    """Called when the client connects or disconnects."""
    will: tuple[str, bytes] | None = None
    is_up: bool = False
    gone_at: float | None = None
    """When the connection will time out, or None while the link is up."""
    stuck: list[Callable[[], None]] = field(default_factory=list)
    """Deliveries that wait for the link to come back."""
    last_at: float = 0.0
    epoch: int = 0


@dataclass(slots=True, kw_only=True)
class Broker:
    """Holds the retained messages by topic, and the client sessions."""

    kernel: Kernel
    network: Network
    rng: Random
    retained: dict[str, bytes] = field(default_factory=dict)
    sessions: dict[str, Session] = field(default_factory=dict)

    def join(self, session: Session) -> None:
        """Keep trying to connect a client until `leave` is called."""
        self.sessions[session.place] = session
        epoch = session.epoch

        def poll() -> None:
            if session.epoch == epoch:
                self._check_link(session)
                self.kernel.after(TRY_EVERY, poll)

        self.kernel.after(0.05 + self.rng.random() * TRY_EVERY, poll)

    def leave(self, session: Session) -> None:
        """Drop a client without a disconnect, as after a crash or power loss."""
        session.epoch += 1
        if session.is_up:
            after = self.rng.uniform(*NOTICED_AFTER)
            epoch = session.epoch
            self.kernel.after(after, lambda: self._publish_will(session, epoch))
        session.is_up = False
        session.stuck.clear()

    def publish(
        self, session: Session, topic: str, payload: bytes, *, retain: bool
    ) -> bool:
        """Send a message; return False when there is no connection."""
        if not session.is_up:
            return False
        self._transmit(session, lambda: self._arrived(topic, payload, retain=retain))
        return True

    def reconnect(self, session: Session) -> None:
        """Force a client to reconnect, so that it gets all retained messages again."""
        self._disconnect(session)

    def wipe(self) -> None:
        """Lose all retained messages and disconnect every client."""
        self.retained.clear()
        for _, each in sorted(self.sessions.items()):
            self._disconnect(each)

    def _check_link(self, session: Session) -> None:
        is_link_up = self.network.is_joined(session.place, BROKER)
        now = self.kernel.now
        if not session.is_up:
            if is_link_up and self.rng.random() >= self.network.weather.loss:
                self._connect(session)
        elif is_link_up:
            session.gone_at = None
            waiting, session.stuck = session.stuck, []
            for each in waiting:
                self._transmit(session, each)
        elif session.gone_at is None:
            session.gone_at = now + self.rng.uniform(*NOTICED_AFTER)
        elif now >= session.gone_at:
            self._disconnect(session)
            self._publish_will(session, session.epoch)

    def _connect(self, session: Session) -> None:
        session.is_up, session.gone_at = True, None
        session.changed(True)  # noqa: FBT003 - a callback
        for topic, payload in sorted(self.retained.items()):
            if _is_subscribed(session, topic):
                self._deliver(session, topic, payload, is_retained=True)

    def _disconnect(self, session: Session) -> None:
        if session.is_up:
            session.is_up, session.gone_at = False, None
            session.stuck.clear()
            session.changed(False)  # noqa: FBT003 - a callback

    def _publish_will(self, session: Session, epoch: int) -> None:
        is_back = session.is_up or session.epoch != epoch
        if session.will is not None and not is_back:
            self._arrived(*session.will, retain=True)

    def _arrived(self, topic: str, payload: bytes, *, retain: bool) -> None:
        if retain and payload:
            self.retained[topic] = payload
        elif retain:
            self.retained.pop(topic, None)
        for _, each in sorted(self.sessions.items()):
            if each.is_up and _is_subscribed(each, topic):
                self._deliver(each, topic, payload, is_retained=False)

    def _deliver(
        self, session: Session, topic: str, payload: bytes, *, is_retained: bool
    ) -> None:
        def receive() -> None:
            session.receive(topic, payload, is_retained)

        self._transmit(session, receive)

    def _transmit(self, session: Session, arrive: Callable[[], None]) -> None:
        """Deliver over a client's link in order, or queue while the link is down."""
        latency = self.network.segment(session.place, BROKER)
        if latency is None:
            session.stuck.append(arrive)
            return
        epoch = session.epoch
        session.last_at = max(self.kernel.now + latency, session.last_at + 1e-6)

        def arrived() -> None:
            if session.is_up and session.epoch == epoch:
                arrive()

        self.kernel.at(session.last_at, arrived)


def _is_subscribed(session: Session, topic: str) -> bool:
    for pattern in session.topics:
        if pattern == topic:
            return True
        head, plus, tail = pattern.partition("+")
        if plus and topic.startswith(head):
            rest = topic[len(head) :].partition("/")[2]
            is_below = tail.endswith("/#") and f"/{rest}".startswith(tail[:-1])
            if tail == f"/{rest}" or (is_below and rest):
                return True
        if pattern.endswith("/#") and not plus and topic.startswith(pattern[:-1]):
            return True
    return False
