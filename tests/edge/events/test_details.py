"""What events say beside a sentence: little on the wire, and never too much."""

import msgspec
import pytest

from edge.api.hub import Event
from edge.events import details
from edge.events.details import EVENT_BYTES_MAX, DeviceEvent, EventFields


def event(**changes: object) -> DeviceEvent:
    """One as a device sends it."""
    said = {"at": 1.0, "kind": "takeover", "subject": "web/web.1", "text": "n1 is dead"}
    return DeviceEvent(**{**said, **changes})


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
def test_a_subject_names_slot_and_deployment(subject, expected):
    """So devices need not send them, and those of the first release have them, too."""
    assert details.fields_from_subject(subject) == expected


def test_parts_that_say_nothing_are_not_sent():
    """A byte costs on a metered link, and the first hub knows four fields."""
    read = msgspec.json.decode(details.encode(event()))
    assert read.keys() == {"at", "kind", "subject", "text"}
    assert msgspec.json.decode(details.encode(event(term=2)))["term"] == 2


@pytest.mark.parametrize("sign", ["x", "€", "\x00", "😀"])
def test_a_long_event_is_cut_until_the_hub_takes_it(sign):
    """A thousand signs may be six thousand bytes."""
    long = event(text=sign * 1000, subject=sign * 1000, cause="c" * 1000)
    data = details.encode(long)
    assert len(data) <= EVENT_BYTES_MAX
    assert msgspec.json.decode(data, type=DeviceEvent).subject == sign * 256


def test_the_hub_keeps_every_part_there_is():
    """A name that is missing there would be lost on the way."""
    assert EventFields.__annotations__.keys() <= set(Event.__struct_fields__)
    assert set(details.EventDetails.__struct_fields__) <= set(Event.__struct_fields__)
