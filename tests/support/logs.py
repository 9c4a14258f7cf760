"""Builds container logs in conmon's format, one line per second from the epoch, and catalogs."""

from collections.abc import Iterable

from node.containers.log_config import LogLocations
from node.containers.log_counter import LogFileCounter
from node.device import journal
from node.logs import records
from node.logs.sources import LogCatalog
from tests.support.replicas import a_container, a_replica

WEB, WEB_2, DB = (
    a_container(a_replica(slot), id=f"{number}" * 64)
    for number, slot in enumerate(("web/web.1", "web/web.2", "db/db.1"), start=1)
)


def line(at: float, text: str) -> bytes:
    """Return one record."""
    return records.format_record(at, text)


def lines(numbers: Iterable[int]) -> bytes:
    """Return one record per number, used as both its timestamp and its text."""
    return b"".join(line(number, str(number)) for number in numbers)


def texts(content: bytes) -> list[str]:
    """Return the text of each record."""
    found = map(records.parse_record, content.splitlines())
    return [each.text.decode() for each in found if each]


def make_catalog(folder, *containers):
    """Return a log catalog in which each container has logged its own name."""
    for each in containers:
        userdata = folder / "store/overlay-containers" / each.id / "userdata"
        userdata.mkdir(parents=True)
        (userdata / "ctr.log").write_bytes(line(1, each.name))
    return LogCatalog(
        containers=lambda: containers,
        journal=journal.load(folder / "events"),
        store=folder / "store",
        folders=LogLocations(str(folder / "disk"), str(folder / "memory")),
        counter=LogFileCounter(),
    )
