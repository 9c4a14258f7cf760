import asyncio
import itertools
import time

import pytest

from edge.api.nodes import Nodes
from hub.api import polling
from hub.api.polling import LongPoller
from hub.intake.work_queue import ChangeNotifier


def test_the_same_answer_has_the_same_tag() -> None:
    """And another one has another."""
    assert polling.encode_with_etag({"a": 1}) == polling.encode_with_etag({"a": 1})
    assert polling.encode_with_etag({"a": 1}).tag != polling.encode_with_etag({"a": 2}).tag


async def test_an_answer_that_is_new_does_not_wait() -> None:
    """Nothing known, or something else known."""
    poll = LongPoller(changes=ChangeNotifier())
    async with asyncio.timeout(1):
        found = await poll.wait_for_change(lambda: 1, '"other"', 60.0)
    assert found.body == b"1"


async def test_a_change_is_answered_at_once() -> None:
    """`edgectl deploy` sees a replica when the hub does."""
    poll = LongPoller(changes=ChangeNotifier())
    values = [1]
    known = polling.encode_with_etag(1).tag
    async with asyncio.timeout(1), asyncio.TaskGroup() as tasks:
        asked = tasks.create_task(poll.wait_for_change(lambda: values[0], known, 60.0))
        await asyncio.sleep(0)
        values[0] = 2
        poll.changes.notify()
    assert asked.result().body == b"2"


async def test_a_wake_without_a_change_waits_on() -> None:
    """Another device reported."""
    poll = LongPoller(changes=ChangeNotifier())
    known = polling.encode_with_etag(1).tag
    async with asyncio.TaskGroup() as tasks:
        asked = tasks.create_task(poll.wait_for_change(lambda: 1, known, 0.3))
        await asyncio.sleep(0)
        poll.changes.notify()
        for _ in range(5):
            await asyncio.sleep(0)
        assert not asked.done()
    assert asked.result().tag == known


async def test_closing_answers_everyone() -> None:
    """The hub ends within two seconds, whoever waits."""
    poll = LongPoller(changes=ChangeNotifier())
    known = polling.encode_with_etag(1).tag
    async with asyncio.timeout(1), asyncio.TaskGroup() as tasks:
        tasks.create_task(poll.wait_for_change(lambda: 1, known, 60.0))
        await asyncio.sleep(0)
        poll.close()


async def test_what_looking_raises_is_the_answer() -> None:
    """There is no such deployment."""

    def look() -> object:
        raise LookupError("gone")

    with pytest.raises(LookupError):
        await LongPoller(changes=ChangeNotifier()).wait_for_change(look, "", 0.0)


async def test_followers_of_a_slow_look_take_turns() -> None:
    """Who asks again at once would have the hub look all the time."""
    poll = LongPoller(changes=ChangeNotifier())
    looks: list[float] = []

    def look() -> int:
        time.sleep(0.01)
        looks.append(time.monotonic())
        return len(looks)

    for _ in range(3):
        await poll.wait_for_change(look, '"other"', 60.0)
    await poll.wait_for_change(look, "", 0.0)  # a first question waits for nobody
    first, second, third = (after - before for before, after in itertools.pairwise(looks))
    assert min(first, second) >= 0.1
    assert third < 0.1


def looks_for(*asked: tuple[str, float]) -> int:
    """Return how often the fleet is looked at for pages of a list that has three."""
    looks = itertools.count()
    pages = polling.DevicePaginator(lambda: next(looks))
    for after, now in asked:
        page = Nodes(next={"": "a", "a": "b", "b": ""}[after])
        assert pages.page(after, now, lambda _, page=page: page) is page
    return next(looks)


def test_a_list_costs_one_look_however_many_pages_it_has() -> None:
    """A look for each page grows with the square of the fleet."""
    assert looks_for(("", 0), ("a", 1), ("b", 2)) == 1


def test_a_first_page_a_late_one_and_one_out_of_turn_look_anew() -> None:
    """Nobody is shown the fleet of an older list."""
    assert looks_for(("", 0), ("", 0)) == looks_for(("b", 0), ("", 0)) == 2
    assert looks_for(("", 0), ("a", polling.PAGE_SNAPSHOT_TTL)) == 2
    assert looks_for(("", 0), ("b", 0)) == 2
