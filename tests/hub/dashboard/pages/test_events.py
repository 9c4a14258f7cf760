from edge.api.hub import Event
from hub.dashboard.pages import events, filters
from hub.dashboard.pages.events import EventsPage
from hub.dashboard.parts.times import DAY, TimeFormatter
from tests.support import corner_shops
from tests.support.corner_shops import NOW

TOLD = corner_shops.happened()


def page(query: str = "", told: tuple[Event, ...] = TOLD) -> EventsPage:
    """The page of events."""
    return events.build_page(told, filters.parse(query), TimeFormatter(now=NOW))


def sizes(found: EventsPage) -> list[int]:
    """How many events each story has, newest first."""
    return [len(group.events) for day in found.days for group in day.groups]


def test_events_that_belong_together_are_one_line() -> None:
    """The newest comes first, and opens to all of it."""
    found = page()
    assert sizes(found) == [10, 1, 1, 1]
    assert [day.name for day in found.days] == ["Today"]
    loss = found.days[0].groups[0]
    assert (loss.title, loss.where, loss.badge) == (
        "store-7-till-2 went down, its replicas moved",
        "store-7",
        "down",
    )


def test_events_are_found_by_words_and_signs() -> None:
    """In the hub, for it keeps ten thousand."""
    assert sizes(page("q=till-2")) == [6]
    assert sizes(page("q=PRICES+takeover")) == [1]
    assert sizes(page("state=busy")) == [1]
    assert sizes(page("q=nobody")) == []


def test_older_events_are_on_the_next_page() -> None:
    """A hundred lines at a time."""
    many = tuple(
        Event(id=n, at=NOW - DAY + 100 * n, kind="rollout", subject="web", text="x")
        for n in range(1, 151)
    )
    first = page(told=many)
    assert (sum(sizes(first)), first.before) == (100, 51)
    assert sum(sizes(page("before=51", many))) == 50
    assert [day.name for day in first.days] == ["Yesterday"]


def test_new_events_are_counted_and_wait() -> None:
    """Nothing moves under the pointer."""
    assert (page().newest, page().new) == (13, 0)
    assert page("after=11").new == 2
    assert page("after=0", TOLD[:1]).new == 1  # nothing had happened before
