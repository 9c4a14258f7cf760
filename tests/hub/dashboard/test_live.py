import asyncio
from collections.abc import AsyncIterator

from hub.api.polling import LongPoller
from hub.dashboard import live
from hub.dashboard.live import LivePage, LiveUpdates
from hub.intake.work_queue import ChangeNotifier


class Fleet:
    """A fake fleet that counts how often its page is rendered."""

    def __init__(self) -> None:
        self.poll = LongPoller(changes=ChangeNotifier())
        self.parts = {"needs": '<p id="needs">1</p>', "map": '<p id="map">a</p>'}
        self.renders = 0

    async def render(self, _path: str, _query: str) -> dict[str, str]:
        self.renders += 1
        return dict(self.parts)

    def change(self, needs: str) -> None:
        self.parts["needs"] = f'<p id="needs">{needs}</p>'
        self.poll.changes.notify()


async def next_update(stream: AsyncIterator[bytes]) -> bytes:
    """Return the next event that is not a keepalive."""
    async for each in stream:
        if each != live.SYNCED_EVENT:
            return each
    return b""


async def test_subscribers_of_a_page_share_one_render() -> None:
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.render)
    walls = [pages.subscribe("/wall", "") for _ in range(50)]
    first = await asyncio.gather(*(next_update(each) for each in walls))
    assert fleet.renders == 1
    assert set(first) == {first[0]}
    assert first[0].count(b"event: part") == 2
    fleet.change("2")
    later = await asyncio.gather(*(next_update(each) for each in walls))
    assert fleet.renders == 2
    assert set(later) == {b'event: part\ndata: <p id="needs">2</p>\n\n' + live.SYNCED_EVENT}
    for each in walls:
        await each.aclose()


async def test_pages_are_cached_by_path_and_query_while_subscribed() -> None:
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.render)
    here, there = pages.subscribe("/", ""), pages.subscribe("/", "q=till")
    await asyncio.gather(next_update(here), next_update(there))
    assert fleet.renders == 2
    await here.aclose()
    again = pages.subscribe("/", "")
    await next_update(again)
    assert fleet.renders == 3
    await again.aclose()
    await there.aclose()


async def test_shutdown_ends_all_streams() -> None:
    fleet = Fleet()
    stream = LiveUpdates(fleet.poll, fleet.render).subscribe("/", "")
    await next_update(stream)
    fleet.poll.close()
    assert [each async for each in stream if each != live.SYNCED_EVENT] == []


async def test_stream_ends_when_the_viewer_loses_access() -> None:
    fleet, is_authorised = Fleet(), [True]
    stream = LiveUpdates(fleet.poll, fleet.render).subscribe("/", "", lambda: is_authorised[0])
    await next_update(stream)
    is_authorised[0] = False
    fleet.change("2")
    assert [each async for each in stream] == []


async def test_limits_the_number_of_subscribers() -> None:
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.render)
    walls = [pages.subscribe("/", "") for _ in range(live.SUBSCRIBERS_MAX)]
    assert not pages.is_full
    await asyncio.gather(*(next_update(each) for each in walls))
    assert pages.is_full
    await walls[0].aclose()
    assert not pages.is_full
    for each in walls:
        await each.aclose()


async def test_deleted_page_sends_a_final_gone_event() -> None:
    fleet = Fleet()
    stream = LiveUpdates(fleet.poll, fleet.render).subscribe("/deployments/web", "")
    await next_update(stream)
    fleet.parts.clear()
    fleet.poll.changes.notify()
    assert [each async for each in stream if each != live.SYNCED_EVENT] == [
        live.PAGE_DELETED_SSE_EVENT
    ]


def test_sends_only_changed_parts() -> None:
    view = LivePage()
    view.update({"a": "<i>1</i>", "b": "<i>2</i>"})
    view.update({"a": "<i>1</i>", "b": "<i>3</i>"})
    newest = live.format_sse("<i>3</i>") + live.SYNCED_EVENT
    assert view.sse_events_since(0) == live.format_sse("<i>1</i>") + newest
    assert view.sse_events_since(1) == newest
    assert view.sse_events_since(2) == live.SYNCED_EVENT


def test_multiline_element_is_one_event() -> None:
    """Blank lines and carriage returns in untrusted text must not end the event early."""
    event = live.format_sse("<p>\na\n\nevent: x\rb\r\nc</p>")
    assert event.startswith(b"event: part\n")
    lines = event.decode().split("\n")
    assert all(each.startswith("data: ") for each in lines[1:-2])
    assert b"\r" not in event
