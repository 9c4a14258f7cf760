import asyncio
from collections.abc import AsyncIterator

from hub.api.polling import LongPoller
from hub.dashboard import live
from hub.dashboard.live import LivePage, LiveUpdates
from hub.intake.work_queue import ChangeNotifier


class Fleet:
    """Counts how often a page of it was made."""

    def __init__(self) -> None:
        self.poll = LongPoller(changes=ChangeNotifier())
        self.parts = {"needs": '<p id="needs">1</p>', "map": '<p id="map">a</p>'}
        self.looks = 0

    async def look(self, _path: str, _query: str) -> dict[str, str]:
        self.looks += 1
        return dict(self.parts)

    def change(self, needs: str) -> None:
        self.parts["needs"] = f'<p id="needs">{needs}</p>'
        self.poll.changes.notify()


async def news(told: AsyncIterator[bytes]) -> bytes:
    """The next thing that is told and no sign of life."""
    async for each in told:
        if each != live.KEEPALIVE_EVENT:
            return each
    return b""


async def test_fifty_walls_cost_one_look() -> None:
    """However many look at a page, it is made once for all."""
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.look)
    walls = [pages.subscribe("/wall", "") for _ in range(50)]
    first = await asyncio.gather(*(news(each) for each in walls))
    assert fleet.looks == 1
    assert set(first) == {first[0]}
    assert first[0].count(b"event: part") == 2
    fleet.change("2")
    later = await asyncio.gather(*(news(each) for each in walls))
    assert fleet.looks == 2
    assert set(later) == {b'event: part\ndata: <p id="needs">2</p>\n\n'}
    for each in walls:
        await each.aclose()


async def test_pages_are_parted_by_address_and_filters() -> None:
    """And forgotten when nobody looks."""
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.look)
    here, there = pages.subscribe("/", ""), pages.subscribe("/", "q=till")
    await asyncio.gather(news(here), news(there))
    assert fleet.looks == 2
    await here.aclose()
    again = pages.subscribe("/", "")
    await news(again)
    assert fleet.looks == 3
    await again.aclose()
    await there.aclose()


async def test_a_hub_that_ends_lets_everybody_go() -> None:
    """Or its end would wait for browsers."""
    fleet = Fleet()
    told = LiveUpdates(fleet.poll, fleet.look).subscribe("/", "")
    await news(told)
    fleet.poll.close()
    assert [each async for each in told if each != live.KEEPALIVE_EVENT] == []


async def test_who_may_look_no_more_hears_no_more() -> None:
    """A wall's link was revoked while it looked."""
    fleet, welcome = Fleet(), [True]
    told = LiveUpdates(fleet.poll, fleet.look).subscribe("/", "", lambda: welcome[0])
    await news(told)
    welcome[0] = False
    fleet.change("2")
    assert [each async for each in told] == []


async def test_only_so_many_browsers_are_told() -> None:
    """Each holds a connection."""
    fleet = Fleet()
    pages = LiveUpdates(fleet.poll, fleet.look)
    walls = [pages.subscribe("/", "") for _ in range(live.SUBSCRIBERS_MAX)]
    assert not pages.is_full
    await asyncio.gather(*(news(each) for each in walls))
    assert pages.is_full
    await walls[0].aclose()
    assert not pages.is_full
    for each in walls:
        await each.aclose()


async def test_who_looks_at_a_page_that_is_gone_is_told() -> None:
    """Its deployment was ended; what it said would stay there for ever."""
    fleet = Fleet()
    told = LiveUpdates(fleet.poll, fleet.look).subscribe("/deployments/web", "")
    await news(told)
    fleet.parts.clear()
    fleet.poll.changes.notify()
    assert [each async for each in told if each != live.KEEPALIVE_EVENT] == [live.GONE_EVENT]


def test_only_what_changed_is_told() -> None:
    """To each by what it was told before."""
    view = LivePage()
    view.update({"a": "<i>1</i>", "b": "<i>2</i>"})
    view.update({"a": "<i>1</i>", "b": "<i>3</i>"})
    assert view.events_since(0) == live.format_sse("<i>1</i>") + live.format_sse("<i>3</i>")
    assert view.events_since(1) == live.format_sse("<i>3</i>")
    assert view.events_since(2) == live.KEEPALIVE_EVENT


def test_an_element_of_many_lines_is_one_event() -> None:
    """An empty line or a carriage return of a stranger's text ends none early."""
    said = live.format_sse("<p>\na\n\nevent: x\rb\r\nc</p>")
    assert said.startswith(b"event: part\n")
    lines = said.decode().split("\n")
    assert all(each.startswith("data: ") for each in lines[1:-2])
    assert b"\r" not in said
