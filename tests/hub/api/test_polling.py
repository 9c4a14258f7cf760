import asyncio
import itertools
import time

import pytest

from edge.api.nodes import Nodes
from hub.api import polling
from hub.api.polling import LongPoller
from hub.intake.work_queue import ChangeNotifier


def test_etag_depends_only_on_the_body() -> None:
    assert polling.encode_with_etag({"a": 1}) == polling.encode_with_etag({"a": 1})
    assert polling.encode_with_etag({"a": 1}).tag != polling.encode_with_etag({"a": 2}).tag


async def test_responds_at_once_if_the_etag_differs() -> None:
    poll = LongPoller(changes=ChangeNotifier())
    async with asyncio.timeout(1):
        result = await poll.wait_for_change(lambda: 1, '"other"', 60.0)
    assert result.body == b"1"


async def test_responds_as_soon_as_the_value_changes() -> None:
    poll = LongPoller(changes=ChangeNotifier())
    values = [1]
    etag = polling.encode_with_etag(1).tag
    async with asyncio.timeout(1), asyncio.TaskGroup() as tasks:
        request = tasks.create_task(poll.wait_for_change(lambda: values[0], etag, 60.0))
        await asyncio.sleep(0)
        values[0] = 2
        poll.changes.notify()
    assert request.result().body == b"2"


async def test_keeps_waiting_if_a_notification_changes_nothing() -> None:
    poll = LongPoller(changes=ChangeNotifier())
    etag = polling.encode_with_etag(1).tag
    async with asyncio.TaskGroup() as tasks:
        request = tasks.create_task(poll.wait_for_change(lambda: 1, etag, 0.3))
        await asyncio.sleep(0)
        poll.changes.notify()
        for _ in range(5):
            await asyncio.sleep(0)
        assert not request.done()
    assert request.result().tag == etag


async def test_close_ends_all_polls() -> None:
    """The hub must stop within two seconds."""
    poll = LongPoller(changes=ChangeNotifier())
    etag = polling.encode_with_etag(1).tag
    async with asyncio.timeout(1), asyncio.TaskGroup() as tasks:
        tasks.create_task(poll.wait_for_change(lambda: 1, etag, 60.0))
        await asyncio.sleep(0)
        poll.close()


async def test_render_errors_propagate() -> None:

    def render() -> object:
        raise LookupError("gone")

    with pytest.raises(LookupError):
        await LongPoller(changes=ChangeNotifier()).wait_for_change(render, "", 0.0)


async def test_pauses_between_slow_renders() -> None:
    """A client that polls again at once would otherwise keep the hub busy."""
    poll = LongPoller(changes=ChangeNotifier())
    renders: list[float] = []

    def render() -> int:
        time.sleep(0.01)
        renders.append(time.monotonic())
        return len(renders)

    for _ in range(3):
        await poll.wait_for_change(render, '"other"', 60.0)
    await poll.wait_for_change(render, "", 0.0)  # a request without an ETag never waits
    first, second, third = (after - before for before, after in itertools.pairwise(renders))
    assert min(first, second) >= 0.1
    assert third < 0.1


async def test_the_end_of_a_burst_cuts_a_pause_short_and_later_polls_make_up_for_it() -> None:
    changes = ChangeNotifier()
    poll = LongPoller(changes=changes)
    renders: list[tuple[float, float]] = []

    def render() -> int:
        began = time.monotonic()
        time.sleep(0.05)
        renders.append((began, time.monotonic()))
        return len(renders)

    for _ in range(5):
        await poll.wait_for_change(render, '"other"', 60.0)
        changes.notify()
    (began, ended), (second, _), *_, (last, _) = renders
    assert second - ended < (ended - began) * polling.PAUSE_TO_RENDER_TIME_RATIO
    assert last - began >= 4 * 0.05 * polling.PAUSE_TO_RENDER_TIME_RATIO - polling.EARLY_MAX_SECONDS


def count_snapshots(*request: tuple[str, float]) -> int:
    """Return how many snapshots are taken for these requests to a three-page list."""
    renders = itertools.count()
    pages = polling.DevicePaginator(lambda: next(renders))
    for after, now in request:
        page = Nodes(next={"": "a", "a": "b", "b": ""}[after])
        assert pages.page(after, now, lambda _, page=page: page) is page
    return next(renders)


def test_consecutive_pages_share_one_snapshot() -> None:
    """A snapshot per page would be quadratic in the size of the fleet."""
    assert count_snapshots(("", 0), ("a", 1), ("b", 2)) == 1


def test_first_late_and_out_of_order_pages_take_a_new_snapshot() -> None:
    assert count_snapshots(("", 0), ("", 0)) == count_snapshots(("b", 0), ("", 0)) == 2
    assert count_snapshots(("", 0), ("a", polling.PAGE_SNAPSHOT_TTL)) == 2
    assert count_snapshots(("", 0), ("b", 0)) == 2
