"""Converting events from devices into hub events."""

from edge.events.details import DeviceEvent
from hub.intake import device_events
from hub.intake.device_events import MAX_PLAUSIBLE_EVENT_AGE
from tests.support import builders

NOW = 1_800_000_000.0


def device_event(**changes):
    """Return an event from a device whose clock shows 1970."""
    fields = {"at": 9.0, "kind": "takeover", "subject": "web/web.1", "text": "n1 is dead"}
    return DeviceEvent(**{**fields, **changes})


def test_hub_supplies_the_node_and_the_site():
    """A device could claim to be any other."""
    event = device_events.to_event_log_entry(device_event(peer="n1", term=2), "n2", "shop", NOW)
    assert (event.node, event.site, event.subject) == ("n2", "shop", "n2 web/web.1")
    assert (event.slot, event.deployment) == ("web/web.1", "web")
    assert (event.peer, event.term) == ("n1", 2)


def test_queued_event_is_backdated_by_its_age():
    event = device_events.to_event_log_entry(device_event(ago=3600.0), "n2", "shop", NOW)
    assert (event.at, event.happened_at) == (NOW, NOW - 3600.0)


def test_implausible_age_is_ignored():
    """The clock of a board without an RTC jumps by fifty years when it is set."""
    event = device_events.to_event_log_entry(
        device_event(ago=MAX_PLAUSIBLE_EVENT_AGE + 1), "n2", "shop", NOW
    )
    assert event.happened_at == NOW


def test_control_characters_in_fields_are_replaced():
    event = device_events.to_event_log_entry(
        device_event(peer="\x1b[2J", cause="\n"), "n2", "shop", NOW
    )
    assert (event.peer, event.cause) == ("�[2J", "�")


def test_peer_is_taken_from_the_subject_for_the_first_release():
    event = device_events.to_event_log_entry(
        device_event(kind="dead", subject="n1"), "n2", "shop", NOW
    )
    assert event.peer == "n1"
    event = device_events.to_event_log_entry(
        device_event(kind="leaving", subject="n2"), "n2", "shop", NOW
    )
    assert event.peer == ""


def test_address_or_route_change_emits_an_event():
    device = builders.Device("n1")
    before = builders.report(device, address="10.0.0.2")
    assert device_events.route_change_events(before, before, "shop", NOW) == ()
    away = builders.report(device, address="10.0.0.3", passed_on=True)
    (event,) = device_events.route_change_events(before, away, "shop", NOW)
    assert (event.kind, event.subject, event.site) == ("path", "n1", "shop")
    moved = "changed address from 10.0.0.2 to 10.0.0.3"
    assert event.text == f"{moved} and now reaches the hub through a neighbour"
    (back,) = device_events.route_change_events(away, before, "shop", NOW)
    assert back.text.endswith("now reaches the hub directly")
