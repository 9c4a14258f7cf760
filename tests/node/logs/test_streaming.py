"""Streaming logs for one request: content, order and resuming."""

import asyncio

from msgspec.structs import replace

from edge.remote.bodies import DeviceLogsRequest, ReplicaLogsRequest
from node.logs import messages, streaming
from node.logs.messages import EndOfExistingLogs, LogChunk, LogStreamDecoder
from node.logs.sources import LogCatalog
from node.logs.streaming import LogSession
from tests.support.logs import DB, WEB, WEB_2, line, lines, make_catalog, texts


def write(catalog: LogCatalog, container, content: bytes) -> None:
    """Append to a container's log."""
    (log,) = catalog.store.glob(f"*/{container.id}/userdata/ctr.log")
    with log.open("ab") as file:
        file.write(content)


def lines_by_source(chunks) -> dict[str, list[str]]:
    """Return the lines of each source."""
    result: dict[str, list[str]] = {}
    for each in chunks:
        result.setdefault(each.source, []).extend(texts(messages.decompress(each)))
    return result


async def serve(
    request: DeviceLogsRequest, catalog: LogCatalog
) -> list[LogChunk | EndOfExistingLogs]:
    """Return all messages that a request produces."""
    sent: list[bytes] = []

    async def send(body: bytes) -> None:
        sent.append(body)

    await streaming.stream_logs(request, catalog, lambda: 50.0, send)
    return [*LogStreamDecoder().feed(b"".join(sent))]


async def test_without_follow_it_ends_with_a_caught_up_message(tmp_path):
    *chunks, caught_up = await serve(DeviceLogsRequest(lines=1), make_catalog(tmp_path, WEB, DB))
    assert lines_by_source(chunks) == {
        "edge-node": [],
        WEB.id[:12]: [WEB.name],
        DB.id[:12]: [DB.name],
    }
    assert caught_up == EndOfExistingLogs(now=50.0)


async def test_since_uses_the_device_clock(tmp_path):
    catalog = make_catalog(tmp_path, WEB)
    write(catalog, WEB, lines(range(30, 40)))
    result = await serve(ReplicaLogsRequest(slot=WEB.slot, since=12.0), catalog)
    assert lines_by_source(result[:-1]) == {WEB.id[:12]: ["38", "39"]}


async def test_reads_sources_round_robin(tmp_path):
    catalog = make_catalog(tmp_path, WEB, DB)
    write(catalog, WEB, lines(range(20_000)))
    order = [each.source for each in LogSession(DeviceLogsRequest(), catalog, 0.0).next_chunks()]
    assert order == ["edge-node", WEB.id[:12], DB.id[:12]]


def test_resumes_without_gaps_or_duplicates(tmp_path):
    """A container that started in the meantime is read in full."""
    catalog = make_catalog(tmp_path, WEB, WEB_2)
    request = DeviceLogsRequest(lines=1, follow=True)
    first = LogSession(request, replace(catalog, containers=lambda: [WEB]), 0.0)
    cursors = {each.source: each.mark for each in first.next_chunks()}
    first.close()
    write(catalog, WEB, line(2, "later"))
    write(catalog, WEB_2, line(2, "newcomer"))
    again = LogSession(replace(request, after=cursors), catalog, 0.0)
    result = lines_by_source([*again.next_chunks(), *again.next_chunks()])
    assert result == {
        "edge-node": [],
        WEB.id[:12]: ["later"],
        WEB_2.id[:12]: [WEB_2.name, "newcomer"],
    }
    again.close()


def test_follows_a_replacement_container_after_draining_the_old_log(tmp_path):
    catalog = make_catalog(tmp_path, WEB, WEB_2)
    running = [WEB]
    following = DeviceLogsRequest(follow=True, lines=0)
    session = LogSession(following, replace(catalog, containers=lambda: running), 0.0)
    write(catalog, WEB, line(2, "bye"))
    running[:] = [WEB_2]
    session.open_new_log_files()
    result = lines_by_source(chunk for _ in range(3) for chunk in session.next_chunks())
    assert result == {"edge-node": [], WEB.id[:12]: ["bye"], WEB_2.id[:12]: [WEB_2.name]}
    running[:] = [WEB, WEB_2]
    session.open_new_log_files()
    assert lines_by_source(session.next_chunks()) == {
        WEB.id[:12]: []
    }  # known again, and nothing twice
    session.close()


async def test_follow_streams_new_lines_until_cancelled(tmp_path):
    catalog = make_catalog(tmp_path, WEB)
    sent: asyncio.Queue[bytes] = asyncio.Queue()
    following = ReplicaLogsRequest(slot=WEB.slot, follow=True, lines=0)
    task = asyncio.create_task(streaming.stream_logs(following, catalog, lambda: 0.0, sent.put))
    while not isinstance(LogStreamDecoder().feed(await sent.get())[0], EndOfExistingLogs):
        pass
    write(catalog, WEB, line(3, "new"))
    assert lines_by_source([LogStreamDecoder().feed(await sent.get())[0]]) == {WEB.id[:12]: ["new"]}
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()


def test_marks_a_log_that_was_deleted_during_a_lost_connection(tmp_path):
    """But not one that the client had read to its end."""
    catalog = make_catalog(tmp_path, WEB, WEB_2)
    running = [WEB, WEB_2]
    catalog = replace(catalog, containers=lambda: running)
    first = LogSession(DeviceLogsRequest(follow=True), catalog, 0.0)
    running.remove(WEB)
    first.open_new_log_files()
    cursors = {each.source: each.mark for _ in range(2) for each in first.next_chunks()}
    first.close()
    running.clear()
    for expected in ([WEB_2.id[:12]], []):
        again = LogSession(DeviceLogsRequest(follow=True, after=cursors), catalog, 0.0)
        chunks = list(again.next_chunks())
        assert [each.source for each in chunks if each.has_gap] == expected
        cursors |= {each.source: each.mark for each in chunks}


def test_counts_the_events_that_the_device_dropped_before_they_were_read(tmp_path):
    catalog = make_catalog(tmp_path)
    session = LogSession(DeviceLogsRequest(follow=True), catalog, 0.0)
    for number in range(5):
        catalog.journal.add("started", f"web/web.{number}", "", number)
    for _ in range(3):
        catalog.journal.events.popleft()
    (chunk,) = session.next_chunks()
    assert chunk.has_gap
    assert chunk.missing == 3
