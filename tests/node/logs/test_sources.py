"""Finding the logs on a device."""

import pytest
from msgspec.structs import replace

from node.device import journal
from node.logs.messages import DEVICE_LOG_NAME
from node.logs.records import NANOS_PER_SECOND
from node.logs.sources import EventLogReader
from tests.support.logs import DB, WEB, WEB_2, line, make_catalog, texts


@pytest.mark.parametrize(
    ("slot", "slots"),
    [
        ("", ["", "web/web.1", "web/web.2", "db/db.1"]),
        ("web/web.2", ["web/web.2"]),
        ("web/web.3", []),
    ],
)
def test_finds_the_logs_of_a_device_or_of_one_replica(tmp_path, slot, slots):
    result = make_catalog(tmp_path, WEB, WEB_2, DB).find(slot)
    assert [each.slot for each in result] == slots
    assert [each.name for each in result if not each.slot] == [DEVICE_LOG_NAME] * (not slot)


@pytest.mark.parametrize("location", ["disk", "memory"])
def test_prefers_the_configured_location_over_podmans_folder(tmp_path, location):
    """Earlier releases left the log in Podman's folder."""
    catalog = make_catalog(tmp_path, WEB)
    (podman_log,) = catalog.find("web/web.1")
    (tmp_path / location).mkdir()
    (tmp_path / location / f"{WEB.name}.99.log").write_bytes(line(1, "ours"))
    (configured_log,) = catalog.find("web/web.1")
    assert podman_log.name != configured_log.name
    for source, expected in ((podman_log, WEB.name), (configured_log, "ours")):
        log = source.open()
        assert texts(log.read()) == [expected]
        log.close()


def test_skips_a_container_without_a_log(tmp_path):
    lost = replace(WEB, id="f" * 64)
    catalog = replace(make_catalog(tmp_path, WEB), containers=lambda: [lost])
    assert catalog.find("web/web.1") == ()


def event_log(tmp_path, count=5):
    """Return a reader of ``count`` events, one per second, and its journal."""
    result = journal.load(tmp_path / "events")
    for number in range(1, count + 1):
        result.add("started", f"web/web.{number}", "a\nb", float(number))
    return EventLogReader(result), result


def test_multiline_event_is_one_log_line(tmp_path):
    log, _ = event_log(tmp_path, 1)
    assert texts(log.read()) == ["started web/web.1 a b"]
    assert log.read() == b""


def test_event_log_seeks_by_count_and_time(tmp_path):
    log, _ = event_log(tmp_path)
    log.skip_to_last(3)
    log.skip_before(2 * NANOS_PER_SECOND)
    assert len(texts(log.read())) == 3
    log, _ = event_log(tmp_path / "other")
    log.skip_before(5 * NANOS_PER_SECOND)
    assert len(texts(log.read())) == 1


def test_event_log_stops_at_the_end_and_resumes_from_a_cursor(tmp_path):
    log, events = event_log(tmp_path)
    log.stop_at_current_end()
    events.add("stopped", "web/web.1", "", 9.0)
    assert len(texts(log.read())) == 5
    again = EventLogReader(events)
    again.resume_from_cursor(log.cursor)
    assert texts(again.read()) == ["stopped web/web.1"]
