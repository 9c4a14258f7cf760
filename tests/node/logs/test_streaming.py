"""One call for logs: what comes, in which order, and what comes after a break."""

import asyncio

from msgspec.structs import replace

from edge.remote.bodies import DeviceLogsRequest, ReplicaLogsRequest
from node.logs import messages, streaming
from node.logs.messages import LogCaughtUp, LogChunk, LogStreamDecoder
from node.logs.sources import LogCatalog
from node.logs.streaming import LogSession
from tests.node.logs.test_sources import DB, WEB, WEB_2, shelf
from tests.support.logs import line, lines, texts


def write(here: LogCatalog, container, content: bytes) -> None:
    """Have a container write more."""
    (log,) = here.store.glob(f"*/{container.id}/userdata/ctr.log")
    with log.open("ab") as file:
        file.write(content)


def said(pieces) -> dict[str, list[str]]:
    """Return the lines of each source."""
    found: dict[str, list[str]] = {}
    for each in pieces:
        found.setdefault(each.source, []).extend(texts(messages.decompress(each)))
    return found


async def served(asked: DeviceLogsRequest, here: LogCatalog) -> list[LogChunk | LogCaughtUp]:
    """Return all that one call sends."""
    sent: list[bytes] = []

    async def send(body: bytes) -> None:
        sent.append(body)

    await streaming.serve(asked, here, lambda: 50.0, send)
    return [*LogStreamDecoder().feed(b"".join(sent))]


async def test_a_call_that_does_not_follow_ends_with_all_there_is(tmp_path):
    """The clock tells how old a line is, whatever time a device believes in."""
    *pieces, pause = await served(DeviceLogsRequest(lines=1), shelf(tmp_path, WEB, DB))
    assert said(pieces) == {"edge-node": [], WEB.id[:12]: [WEB.name], DB.id[:12]: [DB.name]}
    assert pause == LogCaughtUp(now=50.0)


async def test_lines_are_as_young_as_was_asked(tmp_path):
    """By the device's clock."""
    here = shelf(tmp_path, WEB)
    write(here, WEB, lines(range(30, 40)))
    found = await served(ReplicaLogsRequest(slot=WEB.slot, since=12.0), here)
    assert said(found[:-1]) == {WEB.id[:12]: ["38", "39"]}


async def test_each_source_has_its_turn(tmp_path):
    """One that writes gigabytes silences nobody."""
    here = shelf(tmp_path, WEB, DB)
    write(here, WEB, lines(range(20_000)))
    order = [each.source for each in LogSession(DeviceLogsRequest(), here, 0.0).next_chunks()]
    assert order == ["edge-node", WEB.id[:12], DB.id[:12]]


def test_a_call_after_a_break_brings_the_rest_and_nothing_twice(tmp_path):
    """Also of a container that was started meanwhile: all that it wrote."""
    here = shelf(tmp_path, WEB, WEB_2)
    asked = DeviceLogsRequest(lines=1, follow=True)
    first = LogSession(asked, replace(here, containers=lambda: [WEB]), 0.0)
    marks = {each.source: each.mark for each in first.next_chunks()}
    first.close()
    write(here, WEB, line(2, "later"))
    write(here, WEB_2, line(2, "newcomer"))
    again = LogSession(replace(asked, after=marks), here, 0.0)
    found = said([*again.next_chunks(), *again.next_chunks()])
    assert found == {
        "edge-node": [],
        WEB.id[:12]: ["later"],
        WEB_2.id[:12]: [WEB_2.name, "newcomer"],
    }
    again.close()


def test_a_container_that_takes_the_place_of_another_is_followed(tmp_path):
    """The last words of the old one come before it is forgotten."""
    here = shelf(tmp_path, WEB, WEB_2)
    running = [WEB]
    following = DeviceLogsRequest(follow=True, lines=0)
    read = LogSession(following, replace(here, containers=lambda: running), 0.0)
    write(here, WEB, line(2, "bye"))
    running[:] = [WEB_2]
    read.refresh()
    found = said(piece for _ in range(3) for piece in read.next_chunks())
    assert found == {"edge-node": [], WEB.id[:12]: ["bye"], WEB_2.id[:12]: [WEB_2.name]}
    running[:] = [WEB, WEB_2]
    read.refresh()
    assert said(read.next_chunks()) == {WEB.id[:12]: []}  # known again, and nothing twice
    read.close()


async def test_who_follows_gets_new_lines_until_he_goes(tmp_path):
    """A call has no end of its own then."""
    here = shelf(tmp_path, WEB)
    came: asyncio.Queue[bytes] = asyncio.Queue()
    following = ReplicaLogsRequest(slot=WEB.slot, follow=True, lines=0)
    task = asyncio.create_task(streaming.serve(following, here, lambda: 0.0, came.put))
    while not isinstance(LogStreamDecoder().feed(await came.get())[0], LogCaughtUp):
        pass
    write(here, WEB, line(3, "new"))
    assert said([LogStreamDecoder().feed(await came.get())[0]]) == {WEB.id[:12]: ["new"]}
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
