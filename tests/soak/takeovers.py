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
    """Once the lost device is back, check what the takeover lost and remove the diverged data."""

    def find_data_volume() -> str:
        volumes = diverged_volumes(session, "--on", device)
        prefix = f"{session.db_deployment}/{DATA_VOLUME_PREFIX}"
        return next((each for each in volumes if each.startswith(prefix)), "")

    volume = session.wait(find_data_volume, f"{device} to keep the database as diverged")
    session.settle()
    earlier = frozenset().union(*(each.missing for each in session.seen.takeovers))
    takeover = Takeover(
        lost_at=lost_at,
        lag=_reported_lag(session),
        missing=session.find_missing(ROWS) - earlier,
        diverged=_read_rows(session, volume),
    )
    session.seen.takeovers.append(takeover)
    print(f"the copy lacked {len(takeover.missing)} rows, and at most {takeover.lag} s", flush=True)
    session.check()
    for each in diverged_volumes(session, "--on", device):
        session.edgectl("volumes", "remove", each, "--yes")


def diverged_volumes(session: Session, *options: str) -> list[str]:
    """Return the diverged volumes as ``DEPLOYMENT/VOLUME@NODE``."""
    volumes = _volumes(session, "diverged", *options)
    return [f"{each['deployment']}/{each['volume']}@{each['node']}" for each in volumes]


def _volumes(session: Session, state: str, *options: str) -> list[dict]:
    listing = session.query("volumes", *options) or {}
    return [each for each in listing.get("volumes", ()) if each["state"] == state]


def _reported_lag(session: Session) -> float:
    """Return the age of the copy according to the one event since the previous takeover."""

    def find_events() -> list[dict]:
        lines = session.edgectl("events", f"--after={session.last_lag_event}", "-o", "json")
        events = (e for e in map(json.loads, lines.splitlines()) if e["kind"] == "replication")
        return [each for each in events if each.get("cause", "").startswith("lag ")]

    events = session.wait(find_events, "the event with the age of the copy")
    if len(events) > 1:
        raise SoakError(f"one lost device caused several takeovers: {events}")
    session.last_lag_event = events[0]["id"]
    return float(events[0]["cause"].removeprefix("lag "))


def _read_rows(session: Session, volume: str) -> frozenset[str]:
    """Copy a volume to this host, and let PostgreSQL recover it and list its rows."""
    with TemporaryDirectory(dir=session.fleet.folder) as scratch:
        data = Path(scratch, "data")
        session.edgectl("cp", f"volume/{volume}:/", str(data))
        return frozenset(shop_example.read_sales(data))
