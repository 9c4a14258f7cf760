"""The structured fields of events, and their size limit."""

import msgspec
import pytest

from edge.api.hub import Event
from edge.events import details
from edge.events.details import EVENT_BYTES_MAX, DeviceEvent, EventFields


def event(**changes: object) -> DeviceEvent:
    """Return an event as a device sends it."""
    fields = {"at": 1.0, "kind": "takeover", "subject": "web/web.1", "text": "n1 is dead"}
    return DeviceEvent(**{**fields, **changes})


@pytest.mark.parametrize(
    ("subject", "expected"),
    [
        ("web/web.12", {"slot": "web/web.12", "deployment": "web"}),
        ("sensor/reader@n1", {"slot": "sensor/reader@n1", "deployment": "sensor"}),
        ("deployment/web", {"deployment": "web"}),
        ("secret/web/password", {"deployment": "web"}),
        ("control/web", {"deployment": "web"}),
        ("deployment/\x1b[2J", {}),
        ("node/d-1", {}),
        ("store", {}),
    ],
)
def test_derives_slot_and_deployment_from_the_subject(subject, expected):
    assert details.parse_event_subject(subject) == expected


def test_omits_empty_fields():
    """This saves bytes on metered links, and the first release's hub knows only four fields."""
    read = msgspec.json.decode(details.encode(event()))
    assert read.keys() == {"at", "kind", "subject", "text"}
    assert msgspec.json.decode(details.encode(event(term=2)))["term"] == 2


@pytest.mark.parametrize("character", ["x", "€", "\x00", "😀"])
def test_truncates_a_long_event_to_the_size_limit(character):
    """A thousand characters may take six thousand bytes."""
    long = event(text=character * 1000, subject=character * 1000, cause="c" * 1000)
    data = details.encode(long)
    assert len(data) <= EVENT_BYTES_MAX
    assert msgspec.json.decode(data, type=DeviceEvent).subject == character * 256


def test_the_api_event_has_every_structured_field():
    assert EventFields.__annotations__.keys() <= set(Event.__struct_fields__)
    assert set(details.EventDetails.__struct_fields__) <= set(Event.__struct_fields__)
