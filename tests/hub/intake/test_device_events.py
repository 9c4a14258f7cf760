"""What a device tells, as the hub keeps it."""

from edge.events.details import DeviceEvent
from hub.intake import device_events
from hub.intake.device_events import MAX_QUEUED_TIME
from tests.support import builders

NOW = 1_800_000_000.0


def said(**changes):
    """An event of a device whose clock says 1970."""
    fields = {"at": 9.0, "kind": "takeover", "subject": "web/web.1", "text": "n1 is dead"}
    return DeviceEvent(**{**fields, **changes})


def test_the_hub_says_itself_who_and_where():
    """A device could name any other."""
    found = device_events.from_device(said(peer="n1", term=2), "n2", "shop", NOW)
    assert (found.node, found.site, found.subject) == ("n2", "shop", "n2 web/web.1")
    assert (found.slot, found.deployment) == ("web/web.1", "web")
    assert (found.peer, found.term) == ("n1", 2)


def test_an_event_that_waited_is_as_old_as_it_is():
    """By the hub's clock, whatever the device's own says."""
    found = device_events.from_device(said(ago=3600.0), "n2", "shop", NOW)
    assert (found.at, found.happened_at) == (NOW, NOW - 3600.0)


def test_a_clock_that_was_set_meanwhile_says_nothing():
    """Fifty years are what boards without a clock jump."""
    found = device_events.from_device(said(ago=MAX_QUEUED_TIME + 1), "n2", "shop", NOW)
    assert found.happened_at == NOW


def test_parts_cannot_command_a_terminal():
    """They are words of a stranger, like the text."""
    found = device_events.from_device(said(peer="\x1b[2J", cause="\n"), "n2", "shop", NOW)
    assert (found.peer, found.cause) == ("�[2J", "�")


def test_the_first_release_told_only_the_name_of_a_neighbour():
    """Its events belong to a loss like all others."""
    found = device_events.from_device(said(kind="dead", subject="n1"), "n2", "shop", NOW)
    assert found.peer == "n1"
    found = device_events.from_device(said(kind="leaving", subject="n2"), "n2", "shop", NOW)
    assert found.peer == ""


def test_who_is_reached_another_way_is_told():
    """Where it is, and whether a neighbour passes it on."""
    device = builders.Device("n1")
    before = builders.report(device, address="10.0.0.2")
    assert device_events.route_events(before, before, "shop", NOW) == ()
    away = builders.report(device, address="10.0.0.3", passed_on=True)
    (told,) = device_events.route_events(before, away, "shop", NOW)
    assert (told.kind, told.subject, told.site) == ("path", "n1", "shop")
    moved = "changed address from 10.0.0.2 to 10.0.0.3"
    assert told.text == f"{moved} and now reaches the hub through a neighbour"
    (back,) = device_events.route_events(away, before, "shop", NOW)
    assert back.text.endswith("now reaches the hub directly")
