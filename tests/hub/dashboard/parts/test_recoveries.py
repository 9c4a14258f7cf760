from edge.api.hub import Event
from edge.util.units import DAY
from hub.dashboard.model import failures
from hub.dashboard.parts import recoveries
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW


def recovered(events: tuple[Event, ...], now: float = NOW) -> list[tuple[str, str]]:
    """Return the text and downtime of each automatic recovery."""
    result = recoveries.todays_recoveries(
        failures.find_failures(events), events, TimeFormatter(now=now)
    )
    return [(each.text, each.seconds) for each in result]


def test_lists_recoveries_newest_first_with_downtime() -> None:
    assert recovered(corner_shops.fault_events()) == [
        ("store-7: 2 replicas moved to neighbours", "8.1 s"),
        ("The hub lost the broker and reconnected", "4 min"),
    ]


def test_omits_recoveries_from_yesterday() -> None:
    assert recovered(corner_shops.fault_events(), NOW + DAY) == []


def test_lists_a_device_that_came_back() -> None:
    fields = {"subject": "n1", "text": "", "peer": "n1", "node": "n2"}
    both = (Event(at=NOW - 60, kind="dead", **fields), Event(at=NOW - 12, kind="alive", **fields))
    assert recovered(both) == [("n1 went down and came back", "48 s")]
