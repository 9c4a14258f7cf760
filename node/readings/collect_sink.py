"""Turns the messages of one ``collect`` entry into readings, and tracks what goes wrong."""

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from edge.model import mqtt_trigger
from edge.model.metrics import Collect
from edge.mqtt.client import MqttClient, MqttMessage, MqttSettings, PublishResult
from edge.mqtt.filtered_socket import FilteredSocket
from edge.mqtt.flood_filter import TOPIC_BUDGET, FloodFilter
from edge.telemetry.series import SeriesKey
from edge.units import KIB, MINUTE
from node.readings import collect_payloads
from node.readings.recorder import Reading

PACKET_MAX = 64 * KIB
"""The broker discards larger messages, such as Zigbee2MQTT's list of devices."""
QUEUE_MAX = 256
SESSION_EXPIRY = 600
"""Seconds for which the broker queues messages. It is short, as they get the time of receipt."""
FLOOD_PAUSE = MINUTE
"""Seconds without a flood until the subscription returns to QoS 1."""
TOPICS_MAX = 256
TOPIC_LENGTH_MAX = 200
CONNECTION_GRACE = MINUTE
"""Seconds for which a broker may be unavailable, as in a restart, before that is a fault."""


class CollectProblem(NamedTuple):
    """A kind of device problem."""

    kind: str
    advice: str
    is_notice: bool = True


DISCONNECTED = CollectProblem(
    "collect-failed", "check the broker, and the topic and login in `collect`", is_notice=False
)
REFUSED = CollectProblem(
    "collect-refused", "check the sensor, or narrow the topic in `collect`", is_notice=False
)
UNREADABLE = CollectProblem("collect-unreadable", "check the sensor, and `values` in `collect`")
UNMATCHED = CollectProblem(
    "collect-unmatched", "check `topic` and `values`; see `edgectl metrics DEPLOYMENT --skipped`"
)
FLOODED = CollectProblem(
    "collect-flooded", f"make each sensor send at most {TOPIC_BUDGET} messages a second"
)
OLD_PASSWORD = CollectProblem(
    "collect-password", "give the broker the new password, and reload or restart it"
)
PROBLEMS = (DISCONNECTED, REFUSED, UNREADABLE, UNMATCHED, FLOODED, OLD_PASSWORD)


class _Incident(NamedTuple):
    example: str
    times: int
    last_at: float


class ReadingSink:
    """The `MessageSink` of ``collect``."""

    def __init__(
        self,
        source: str,
        entry: Collect,
        record: Callable[[Sequence[Reading]], str],
        clock: Callable[[], float],
        record_retained: Callable[[Sequence[Reading]], str] | None = None,
    ) -> None:
        self.has_gap = True
        """Whether messages may have been missed before the next connection."""
        self.topics: dict[str, str] = {}
        """Recent topics → why none of their messages gave a reading, or ""."""
        self._source = source
        self._topic = mqtt_trigger.parse_trigger_url(entry.topic).topic
        self._record = record
        self._clock = clock
        self._record_retained = record_retained
        self._overloaded = asyncio.Event()
        self._flooded_at = 0.0
        self._qos = 1
        self._filter = FloodFilter(PACKET_MAX, self._note_flood, self._overloaded.set)
        self._failure = ""
        self._failed_at = 0.0
        self._incidents: dict[CollectProblem, _Incident] = {}
        self._paths: Sequence[dict[str, str]] = ()
        self.set_paths([entry.values])

    def set_paths(self, paths: Sequence[dict[str, str]]) -> None:
        """Use the ``values`` of all entries that share the subscription."""
        if paths != self._paths:
            self._paths = paths
            self._unmatched = {name for values in paths for name in values}
            self._listening_since = self._clock()
            self._incidents.clear()
            self.topics.clear()

    def set_failure(self, reason: str) -> None:
        """Note why there is no subscription, or "" once there is one."""
        if not self._failure:
            self._failed_at = self._clock()
        self._failure = reason
        self._listening_since = self._clock()

    async def prepare_session(self, settings: MqttSettings) -> MqttSettings:
        return replace(
            settings,
            clean_start=False,
            session_for=SESSION_EXPIRY,
            receives_retained=self.has_gap,
            packet_max=PACKET_MAX,
            queue_max=QUEUE_MAX,
            filter_socket=lambda opened: FilteredSocket(opened, self._filter.for_new_connection()),
        )

    async def subscribe(self, broker: MqttClient, topic: str, **_: bool) -> PublishResult:
        self.has_gap = True
        return await broker.replace_subscription(topic, "", qos=self._qos)

    async def wait_for_new_options(self) -> None:
        """Use QoS 0 during a flood, so that the filter can discard it."""
        if self._qos:
            await self._overloaded.wait()
            self._flooded_at = self._clock()
            self._qos = 0
            return
        while (ends_at := self._flooded_at + FLOOD_PAUSE) > self._clock():
            remaining = ends_at - self._clock()
            await asyncio.sleep(remaining)
        self._overloaded.clear()
        self._qos = 1

    async def put(self, message: MqttMessage) -> None:
        topic = message.topic
        try:
            extracted = [collect_payloads.extract_values(message.payload, e) for e in self._paths]
        except ValueError:
            self._skip(message, UNREADABLE, "the message is invalid JSON")
            return
        if message.payload and not any(extracted):
            self._note_topic(topic, "the message has none of the fields in `values`")
        for values in extracted:
            for name, value in values.items():
                self._unmatched.discard(name)
                self._record_value(message, name, value)

    def _record_value(self, message: MqttMessage, name: str, value: float | None) -> None:
        key = SeriesKey(
            self._source, collect_payloads.sensor_name(self._topic, message.topic), name
        )
        record = self._record_retained if message.retain else self._record
        if value is None:
            self._skip(message, UNREADABLE, f"the value for {name} is not a number")
        elif record and (refusal := record([Reading(key, value)])):
            self._skip(message, REFUSED, refusal)
        else:
            self._filter.protect(message.topic)
            self._note_topic(message.topic, "")

    def _skip(self, message: MqttMessage, problem: CollectProblem, reason: str) -> None:
        self._note_topic(message.topic, reason)
        if problem is REFUSED or not message.retain:  # its sensor may be long gone
            self._note(problem, f"cannot record {message.topic:.100}: {reason}")

    def _note_topic(self, topic: str, reason: str) -> None:
        topic = topic[:TOPIC_LENGTH_MAX]
        has_had_reading = self.topics.pop(topic, None) == ""
        self.topics[topic] = "" if has_had_reading else reason
        if len(self.topics) > TOPICS_MAX:
            del self.topics[next(iter(self.topics))]

    def _note_flood(self, topic: str) -> None:
        self._flooded_at = self._clock()
        self._note(FLOODED, f"messages of {topic:.100} arrive too fast, and some are skipped")

    def _note(self, problem: CollectProblem, example: str) -> None:
        """Keep the first example, because each new text costs a status report."""
        earlier = self._incidents.get(problem, _Incident(example, 0, 0.0))
        self._incidents[problem] = _Incident(earlier.example, earlier.times + 1, self._clock())

    def current_problems(
        self, stale_after: float, *, is_refused: bool = False
    ) -> dict[CollectProblem, str]:
        """Return the summaries of what went wrong within the last ``stale_after`` seconds.

        A message without a field is normal, as lamps share a topic filter with thermometers. It is
        only suspicious if no message at all has had the field.
        """
        now = self._clock()
        self._incidents = {
            problem: incident
            for problem, incident in self._incidents.items()
            if now - incident.last_at < stale_after
        }
        summaries = {problem: each.example for problem, each in self._incidents.items()}
        if unreadable := self._incidents.get(UNREADABLE):
            magnitude = 10 ** (len(str(unreadable.times)) - 1)
            summaries[UNREADABLE] += f" ({magnitude} or more unreadable values)"
        if self._failure and (is_refused or now - self._failed_at >= CONNECTION_GRACE):
            summaries[DISCONNECTED] = f"cannot collect {self._topic}: {self._failure}"
        elif self._unmatched and now - self._listening_since >= stale_after:
            names = ", ".join(sorted(self._unmatched))
            summaries[UNMATCHED] = f"no message of {self._topic} has had a value for {names}"
        return {problem: f"{self._source}: {text}" for problem, text in summaries.items()}
