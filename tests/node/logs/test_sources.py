"""Which logs a question is about, and where they are."""

import pytest
from msgspec.structs import replace

from node.containers.log_config import LogLocations
from node.device import journal
from node.logs.messages import DEVICE_SOURCE
from node.logs.records import NANOS_PER_SECOND
from node.logs.sources import EventLogReader, LogCatalog
from tests.support.logs import line, texts
from tests.support.replicas import a_container, a_replica


def shelf(folder, *containers):
    """Return a device's shelf; each container has written its own name."""
    for each in containers:
        place = folder / "store/overlay-containers" / each.id / "userdata"
        place.mkdir(parents=True)
        (place / "ctr.log").write_bytes(line(1, each.name))
    return LogCatalog(
        containers=lambda: containers,
        journal=journal.load(folder / "events"),
        store=folder / "store",
        folders=LogLocations(str(folder / "disk"), str(folder / "memory")),
    )


WEB, WEB_2, DB = (
    a_container(a_replica(slot), id=f"{number}" * 64)
    for number, slot in enumerate(("web/web.1", "web/web.2", "db/db.1"), start=1)
)


@pytest.mark.parametrize(
    ("slot", "slots"),
    [
        ("", ["", "web/web.1", "web/web.2", "db/db.1"]),
        ("web/web.2", ["web/web.2"]),
        ("web/web.3", []),
    ],
)
def test_logs_are_those_of_a_device_or_of_a_replica(tmp_path, slot, slots):
    """All that runs on a device comes with its own log."""
    found = shelf(tmp_path, WEB, WEB_2, DB).find(slot)
    assert [each.slot for each in found] == slots
    assert [each.name for each in found if not each.slot] == [DEVICE_SOURCE] * (not slot)


@pytest.mark.parametrize("kept", ["disk", "memory"])
def test_a_log_is_where_the_manifest_said_when_its_container_was_made(tmp_path, kept):
    """Those of an earlier release are with their container."""
    here = shelf(tmp_path, WEB)
    (theirs,) = here.find("web/web.1")
    (tmp_path / kept).mkdir()
    (tmp_path / kept / f"{WEB.name}.99.log").write_bytes(line(1, "ours"))
    (ours,) = here.find("web/web.1")
    assert theirs.name != ours.name
    for source, said in ((theirs, WEB.name), (ours, "ours")):
        log = source.open()
        assert texts(log.read()) == [said]
        log.close()


def test_a_container_without_a_log_is_left_out(tmp_path):
    """It waits to be started, or Podman forgot it."""
    lost = replace(WEB, id="f" * 64)
    here = replace(shelf(tmp_path, WEB), containers=lambda: [lost])
    assert here.find("web/web.1") == ()


def own(tmp_path, count=5):
    """Return a log of so many events, one a second, and its journal."""
    found = journal.load(tmp_path / "events")
    for number in range(1, count + 1):
        found.add("started", f"web/web.{number}", "a\nb", float(number))
    return EventLogReader(found), found


def test_events_are_lines(tmp_path):
    """Whoever wrote their words."""
    log, _ = own(tmp_path, 1)
    assert texts(log.read()) == ["started web/web.1 a b"]
    assert log.read() == b""


def test_the_last_ones_and_those_since_a_time(tmp_path):
    """Both hold."""
    log, _ = own(tmp_path)
    log.skip_to_last(3)
    log.skip_before(2 * NANOS_PER_SECOND)
    assert len(texts(log.read())) == 3
    log, _ = own(tmp_path / "other")
    log.skip_before(5 * NANOS_PER_SECOND)
    assert len(texts(log.read())) == 1


def test_another_reader_goes_on_behind_the_mark(tmp_path):
    """And one that does not follow ends."""
    log, events = own(tmp_path)
    log.stop_at_current_end()
    events.add("stopped", "web/web.1", "", 9.0)
    assert len(texts(log.read())) == 5
    again = EventLogReader(events)
    again.resume(log.cursor)
    assert texts(again.read()) == ["stopped web/web.1"]
