from edge.api.hub import Event
from edge.util.units import DAY
from hub.dashboard.pages import events, filters
from hub.dashboard.pages.events import EventsPage
from hub.dashboard.parts.times import TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW

EVENTS = corner_shops.fault_events()


def page(query: str = "", recent: tuple[Event, ...] = EVENTS) -> EventsPage:
    """Build the events page."""
    return events.build_page(recent, filters.parse_page_filters(query), TimeFormatter(now=NOW))


def sizes(result: EventsPage) -> list[int]:
    """Return the number of events in each group, newest first."""
    return [len(group.events) for day in result.days for group in day.groups]


def test_groups_related_events_newest_first() -> None:
    result = page()
    assert sizes(result) == [10, 1, 1, 1]
    assert [day.name for day in result.days] == ["Today"]
    failure = result.days[0].groups[0]
    assert (failure.title, failure.where, failure.badge) == (
        "store-7-till-2 went down, its replicas moved",
        "store-7",
        "down",
    )


def test_filters_by_text_and_badge() -> None:
    assert sizes(page("q=till-2")) == [6]
    assert sizes(page("q=PRICES+takeover")) == [1]
    assert sizes(page("state=busy")) == [1]
    assert sizes(page("q=nobody")) == []


def test_older_events_are_on_the_next_page() -> None:
    many = tuple(
        Event(id=n, at=NOW - DAY + 100 * n, kind="rollout", subject="web", text="x")
        for n in range(1, 151)
    )
    first = page(recent=many)
    assert (sum(sizes(first)), first.before) == (100, 51)
    assert sum(sizes(page("before=51", many))) == 50
    assert [day.name for day in first.days] == ["Yesterday"]


def test_counts_events_that_arrived_after_the_page_was_rendered() -> None:
    assert (page().newest, page().new) == (13, 0)
    assert page("after=11").new == 2
    assert page("after=0", EVENTS[:1]).new == 1  # nothing had happened before


def test_paging_shows_each_late_event_once() -> None:
    many = tuple(
        Event(id=n, at=NOW, happened_at=NOW - 100 * n, kind="rollout", subject="web", text="x")
        for n in range(1, 151)
    )
    first = page(recent=many)
    days = (*first.days, *page(f"before={first.before}", many).days)
    assert [group.first.id for day in days for group in day.groups] == list(range(1, 151))
