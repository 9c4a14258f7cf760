"""Collects the evidence of a takeover of the database, for check 1."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.soak import checks
from tests.soak.application import SYNC_INTERVAL
from tests.soak.observations import ROWS, Takeover
from tests.soak.session import Session, SoakError
from tests.support import shop_example

DATA_VOLUME_PREFIX = "db-"
"""The beginning of the generated name of PostgreSQL's anonymous volume."""


def wait_for_copy(session: Session) -> None:
    """Wait until a standby has a recent copy of the database, which it may lack after a move."""

    def has_copy() -> bool:
        copies = _volumes(session, "copy")
        ages = (each["age"] for each in copies if each["deployment"] == session.db_deployment)
        limit = 2 * SYNC_INTERVAL * session.fleet.slowdown
        return any(age is not None and age < limit for age in ages)

    session.wait(has_copy, "a recent copy of the database")


def wait_for_rows(session: Session, since: float) -> None:
    """Wait until the database has acknowledged a row that was sent after ``since``."""
    session.wait(
        lambda: any(row.started_at > since for row in checks.acknowledged(session.seen, ROWS)),
        "a neighbour to serve the database from its copy",
    )


def audit(session: Session, device: str, lost_at: float) -> None:
    """Once the lost device is back, check what the takeover lost. Its diverged data stays."""

    def find_data_volume() -> str:
        volumes = new_diverged_volumes(session, "--on", device)
        prefix = f"{session.db_deployment}/{DATA_VOLUME_PREFIX}"
        return next((each for each in volumes if each.startswith(prefix)), "")

    def is_unchanged() -> bool:
        return any(each.get("cause") == "unchanged" for each in _replication_events(session))

    session.wait(lambda: find_data_volume() or is_unchanged(), f"{device} to classify its data")
    session.settle()
    volume = find_data_volume()
    earlier = frozenset().union(*(each.missing for each in session.seen.takeovers))
    takeover = Takeover(
        lost_at=lost_at,
        lag=_reported_lag(session),
        missing=session.find_missing(ROWS) - earlier,
        diverged=_read_rows(session, volume) if volume else frozenset(),
    )
    session.seen.takeovers.append(takeover)
    print(f"the copy lacked {len(takeover.missing)} rows, and at most {takeover.lag} s", flush=True)
    session.check()
    session.diverged.update(new_diverged_volumes(session, "--on", device))


def new_diverged_volumes(session: Session, *options: str) -> list[str]:
    """Return the diverged volumes since the previous takeover, as ``DEPLOYMENT/VOLUME@NODE``."""
    volumes = _volumes(session, "diverged", *options)
    names = (f"{each['deployment']}/{each['volume']}@{each['node']}" for each in volumes)
    return [name for name in names if name not in session.diverged]


def _volumes(session: Session, state: str, *options: str) -> list[dict]:
    listing = session.query("volumes", *options) or {}
    return [each for each in listing.get("volumes", ()) if each["state"] == state]


def _replication_events(session: Session) -> list[dict]:
    lines = session.edgectl("events", f"--after={session.last_lag_event}", "-o", "json")
    return [each for each in map(json.loads, lines.splitlines()) if each["kind"] == "replication"]


def _reported_lag(session: Session) -> float:
    """Return the age of the copy according to the one event since the previous takeover."""

    def find_events() -> list[dict]:
        events = _replication_events(session)
        return [each for each in events if each.get("cause", "").startswith("lag ")]

    events = session.wait(find_events, "the event with the age of the copy")
    if len(events) > 1:
        raise SoakError(f"one lost device caused several takeovers: {events}")
    session.last_lag_event = _replication_events(session)[-1]["id"]
    return float(events[0]["cause"].removeprefix("lag "))


def _read_rows(session: Session, volume: str) -> frozenset[str]:
    """Copy a volume to this host, and let PostgreSQL recover it and list its rows."""
    with TemporaryDirectory(dir=session.fleet.folder) as scratch:
        data = Path(scratch, "data")
        session.edgectl("cp", f"volume/{volume}:/", str(data))
        return frozenset(shop_example.read_sales(data))
