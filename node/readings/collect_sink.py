"""Turns the messages of one ``collect`` entry into readings, and tracks what goes wrong."""

from collections.abc import Callable, Sequence
from functools import partial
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
UNMATCHED = CollectProblem("collect-unmatched", "check `topic` and `values` in `collect`")
FLOODED = CollectProblem(
    "collect-flooded", f"make each sensor send at most {TOPIC_BUDGET} messages a second"
)
PROBLEMS = (DISCONNECTED, REFUSED, UNREADABLE, UNMATCHED, FLOODED)


class _Incident(NamedTuple):
    example: str
    times: int
    last_at: float


class ReadingSink:
    """The `MessageSink` of ``collect``.

    A reading has the time of its receipt, so the session is clean and nothing is queued.
    """

    def __init__(
        self,
        source: str,
        entry: Collect,
        record: Callable[[Sequence[Reading]], str],
        clock: Callable[[], float],
    ) -> None:
        self._source = source
        self._topic = mqtt_trigger.parse_trigger_url(entry.topic).topic
        self._record = record
        self._clock = clock
        self._filter = FloodFilter(PACKET_MAX, self._note_flood)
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

    def set_failure(self, reason: str) -> None:
        """Note why there is no subscription, or "" once there is one."""
        if not self._failure:
            self._failed_at = self._clock()
        self._failure = reason
        self._listening_since = self._clock()

    async def prepare_session(self, settings: MqttSettings) -> MqttSettings:
        wrap = partial(FilteredSocket, flood_filter=self._filter)
        return replace(settings, packet_max=PACKET_MAX, queue_max=QUEUE_MAX, filter_socket=wrap)

    async def subscribe(self, broker: MqttClient, topic: str, **_: bool) -> PublishResult:
        return await broker.replace_subscription(topic, "", qos=0)

    async def put(self, message: MqttMessage) -> None:
        for paths in self._paths:
            for name, value in collect_payloads.extract_values(message.payload, paths).items():
                self._unmatched.discard(name)
                self._record_value(message.topic, name, value)

    def _record_value(self, topic: str, name: str, value: float | None) -> None:
        sensor = collect_payloads.sensor_name(self._topic, topic)
        if value is None:
            self._note(UNREADABLE, f"{name} in {topic:.100} is not a number")
        elif refusal := self._record([Reading(SeriesKey(self._source, sensor, name), value)]):
            self._note(REFUSED, f"cannot record {topic:.100}: {refusal}")
        else:
            self._filter.protect(topic)

    def _note_flood(self, topic: str) -> None:
        self._note(FLOODED, f"messages of {topic:.100} arrive too fast, and some are skipped")

    def _note(self, problem: CollectProblem, example: str) -> None:
        """Keep the first example, because each new text costs a status report."""
        earlier = self._incidents.get(problem, _Incident(example, 0, 0.0))
        self._incidents[problem] = _Incident(earlier.example, earlier.times + 1, self._clock())

    def current_problems(self, stale_after: float) -> dict[CollectProblem, str]:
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
        if self._failure and now - self._failed_at >= CONNECTION_GRACE:
            summaries[DISCONNECTED] = f"cannot collect {self._topic}: {self._failure}"
        elif self._unmatched and now - self._listening_since >= stale_after:
            names = ", ".join(sorted(self._unmatched))
            summaries[UNMATCHED] = f"no message of {self._topic} has had a value for {names}"
        return {problem: f"{self._source}: {text}" for problem, text in summaries.items()}
