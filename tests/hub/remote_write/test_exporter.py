"""The outbox and the receiver's errors. tests/interop has the real receivers."""

import struct

import pytest

from edge.errors import ConfigError
from edge.health import Kind
from edge.units import DAY
from hub import settings
from hub.remote_write.exporter import RemoteWriteExporter
from tests.support import builders, offline_hub, receivers
from tests.support.series_batches import NOW, encode_batch

pytestmark = pytest.mark.long


@pytest.fixture
async def writer(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, builders.Device("n1"))
        yield writer
        writer.series.close()


@pytest.fixture
def server():
    with receivers.receiving() as server:
        yield server


def create_exporter(writer, server, **changes):
    config = settings.Settings(state=writer.identity.folder, remote_write_url=server.url, **changes)
    return RemoteWriteExporter(writer, config)


async def store(writer, *minutes, **changes):
    """Store a point for each minute, with the minute plus 0.1 as its value."""
    points = [(each * 60, *[each + 0.1] * 3) for each in minutes]
    assert not writer.series.receive("n1", encode_batch(*points, **changes))
    await writer.series.commit()


def posted_minutes(server):
    return [
        [each for each in range(-200, 10) if struct.pack("<d", each + 0.1) in body]
        for _, body in server.posted
    ]


async def test_live_points_go_first_and_none_goes_twice(writer, server):
    exporter = create_exporter(writer, server)
    for _ in range(2):
        await store(writer, -100, -1)
        await store(writer, -2, 0)
        assert not await exporter.export_queued()
    assert posted_minutes(server) == [[-1, 0], [-100, -2]]


async def test_future_points_wait_and_approximate_ones_are_never_sent(writer, server):
    exporter = create_exporter(writer, server)
    await store(writer, -1, approximate=True)
    await store(writer, 0, 5)
    await exporter.export_queued()
    writer.clock.now += 300
    await exporter.export_queued()
    assert posted_minutes(server) == [[0], [5]]


async def test_a_clock_jump_holds_the_export(writer, server):
    writer.series.uptime = offline_hub.Clock()
    exporter = create_exporter(writer, server)
    await store(writer, 0)
    writer.clock.now += 365 * DAY
    await exporter.export_queued()
    assert not server.posted
    writer.clock.now = NOW
    await exporter.export_queued()
    assert posted_minutes(server) == [[0]]


@pytest.mark.parametrize("status", [302, 400, 401, 404, 429, 500])
async def test_a_receiver_that_refuses_every_request_loses_nothing(writer, server, status):
    exporter = create_exporter(writer, server)
    await store(writer, -1, 0)
    server.status = status
    assert str(status) in await exporter.export_queued()
    assert Kind.METRICS_DELAYED in writer.series.export_problems
    server.status = 204
    server.posted.clear()
    await exporter.export_queued()
    assert posted_minutes(server) == [[-1, 0]]
    assert not writer.series.export_problems


async def test_a_full_outbox_drops_the_oldest_and_reports_it_for_a_day(writer, server):
    exporter = create_exporter(writer, server, metrics_max_size=1200)  # three points
    await store(writer, -100, -9, -1)
    await store(writer, -2, 0)
    await exporter.export_queued()
    await store(writer, -5, -4, -3)
    await exporter.export_queued()
    assert posted_minutes(server) == [[-1, 0], [-2], [-5, -4, -3]]
    assert "dropped 2 " in writer.series.export_problems[Kind.METRICS_DROPPED].summary
    writer.clock.now += DAY
    await exporter.export_queued()
    assert not writer.series.export_problems


async def test_a_forgotten_series_is_not_sent(writer, server):
    exporter = create_exporter(writer, server)
    await store(writer, -1)
    await writer.series.forget(writer.series.rows(writer.state.view(NOW), NOW))
    await store(writer, 0, sensors=["fridge"])
    assert not await exporter.export_queued()
    assert posted_minutes(server) == [[0]]


async def test_headers_are_reread_and_never_shown(writer, server, tmp_path):
    exporter = create_exporter(writer, server, remote_write_headers_file="headers")
    await store(writer, 0)
    path = tmp_path / "headers"
    assert str(path) in await exporter.export_queued()
    server.status = 401
    server.reply = b"top-secret has expired"
    for line, cause in (("top-secret", "line 2"), ("Authorization: Bearer top-secret", "401")):
        path.write_text(f"# token\r\n{line}\r\n\r\n")
        problem = await exporter.export_queued()
        assert cause in problem
        assert "top-secret" not in problem


@pytest.mark.parametrize(
    "url", ["db:9090", "ftp://db", "http://", "http://db:x", "http://a..b", "http://a:secret@db"]
)
def test_an_invalid_url_is_refused(url):
    with pytest.raises(ConfigError, match="remote_write_url") as error:
        settings.load({}, {}, f'remote_write_url = "{url}"'.encode())
    assert "secret" not in str(error.value)
