"""The structured fields of events, for programs that group and chart them.

Every field is optional. Older devices send none, and fields that follow from the
subject are never sent, to save bytes on metered links.
"""

from collections.abc import Sequence
from typing import Annotated, TypedDict

import msgspec
from msgspec import Meta, structs

from edge.documents.kinds import stream_deployment
from edge.names import SLOT, Counter, Seconds, deployment_of
from edge.util import decoding

EVENT_BYTES_MAX = 2048
"""The largest event that a device may send to the hub; see docs/internals/protocol.md."""
EVENTS_PER_MESSAGE_MAX = 25
"""That many of the largest events still fit in a compressed message."""
KIND_MAX = 64
SUBJECT_MAX = 256
SUMMARY_CAUSE = "summary"
"""A ``run`` event with the cause ``summary N`` stands for N successful runs."""
UPDATE_EVENT = "updated"
"""The kind of event that charts mark. The hub keeps these longer than the others."""
RATE_LIMIT_GROUPS = {
    UPDATE_EVENT: "update",
    "action": "action",
    **dict.fromkeys(("replication", "damaged"), "data"),
    **dict.fromkeys(("takeover", "bad", "upgraded", "upgrade failed"), "outcome"),
}
ShortText = Annotated[str, Meta(max_length=SUBJECT_MAX)]
_Batch = Annotated[list[msgspec.Raw], Meta(min_length=1, max_length=EVENTS_PER_MESSAGE_MAX)]


class DeviceEventFields(TypedDict, total=False):
    """The event fields that a device can set; `edge.api.hub.Event` documents each."""

    peer: str
    version: int
    term: int
    cause: str
    operator: str
    dead_after: float
    taken_after: float
    served_after: float
    run: str
    outcome: str
    attempt: int
    code: int
    took: float


class EventFields(DeviceEventFields, total=False):
    """The fields that the hub can set on an event."""

    site: str
    node: str
    deployment: str
    slot: str


class EventDetails(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The structured fields of a device's event, as stored and sent."""

    peer: ShortText = ""
    version: Counter = 0
    term: Counter = 0
    cause: ShortText = ""
    operator: ShortText = ""
    dead_after: Seconds = 0.0
    taken_after: Seconds = 0.0
    served_after: Seconds = 0.0
    run: ShortText = ""
    outcome: ShortText = ""
    attempt: Counter = 0
    code: Counter = 0
    took: Seconds = 0.0


class DeviceEvent(EventDetails, frozen=True, kw_only=True, omit_defaults=True):
    """An event as a device sends it; the broker authenticates the sender."""

    at: Annotated[Seconds, Meta(description="event time by the device's clock")]
    kind: Annotated[str, Meta(max_length=KIND_MAX)]
    subject: ShortText
    text: Annotated[str, Meta(max_length=EVENT_BYTES_MAX)]
    ago: Annotated[Seconds, Meta(description="seconds between the event and this message")] = 0.0


def rate_limit_group(kind: str, run: str) -> str:
    """Return the group of events that share a rate limit.

    Routine actions and the runs of functions are frequent. They have limits of their own, so that
    they cannot displace a failure or the result of a job. So do the events that may be the only
    record of lost data, a failover or a rollback, because these come at the end of a burst.
    """
    if kind == "run":
        return "function" if "@m" in run else "job"
    return RATE_LIMIT_GROUPS.get(kind, "")


def parse_event_subject(subject: str) -> EventFields:
    """Derive the replica ID and deployment name from an event's subject."""
    if SLOT.fullmatch(subject):
        return EventFields(slot=subject, deployment=deployment_of(subject))
    name = stream_deployment(subject)
    return EventFields(deployment=name) if name else EventFields()


def encode(event: DeviceEvent) -> bytes:
    """Encode an event for the hub, truncating it to the size limit."""
    fitting = structs.replace(
        event,
        kind=event.kind[:KIND_MAX],
        subject=event.subject[:SUBJECT_MAX],
        cause=event.cause[:SUBJECT_MAX],
    )
    data = msgspec.json.encode(fitting)
    while len(data) > EVENT_BYTES_MAX and fitting.text:
        # A character takes at most six bytes, so this ends after a few rounds.
        fewer = max(1, (len(data) - EVENT_BYTES_MAX) // 6)
        fitting = structs.replace(fitting, text=fitting.text[:-fewer])
        data = msgspec.json.encode(fitting)
    return data


def encode_batch(events: Sequence[DeviceEvent]) -> bytes:
    """Encode several events as a JSON array, and a single one as it is."""
    joined = b",".join(map(encode, events))
    return joined if len(events) == 1 else b"[%s]" % joined


def split_batch(message: bytes) -> list[bytes]:
    """Return the encoded events in a message. Anything but a valid array counts as one event."""
    batch = decoding.try_decode(message, _Batch)
    return [bytes(each) for each in batch] if batch else [message]
