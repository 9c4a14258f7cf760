from edge.api.hub import Event
from hub.dashboard.model import failures
from hub.dashboard.parts import recoveries
from hub.dashboard.parts.times import DAY, TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW


def told(events: tuple[Event, ...], now: float = NOW) -> list[tuple[str, str]]:
    """What settled by itself, and how long nobody answered."""
    found = recoveries.todays_recoveries(
        failures.find_failures(events), events, TimeFormatter(now=now)
    )
    return [(each.text, each.seconds) for each in found]


def test_what_settled_today_is_told_with_its_seconds() -> None:
    """The newest first."""
    assert told(corner_shops.happened()) == [
        ("store-7: 2 replicas moved to neighbours", "8.1 s"),
        ("Broker down for 4 min: nothing stopped", "0 s"),
    ]


def test_yesterday_is_over() -> None:
    """The page is about today."""
    assert told(corner_shops.happened(), NOW + DAY) == []


def test_a_device_that_came_back_is_told() -> None:
    """Nothing had to move."""
    said = {"subject": "n1", "text": "", "peer": "n1", "node": "n2"}
    both = (Event(at=NOW - 60, kind="dead", **said), Event(at=NOW - 12, kind="alive", **said))
    assert told(both) == [("n1 went down and came back", "48 s")]
