"""The hub's database, SQLite or PostgreSQL, through SQLAlchemy Core.

- What `commit` returned from survives a power cut; a batch is one transaction, so
  nothing is ever half there.
- Signed documents are kept as the bytes that were signed, in the order they were
  accepted, which is the order to judge them in again.
- Plain values in and out, nothing of SQLAlchemy; errors are `StoreError`.
- The same tables and statements serve both (`hub.store.engines`). The schema moves by
  the Alembic revisions in ``hub/store/migrations``.

Everything blocks; the daemon calls it in one thread of its own.
"""

from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import asdict
from pathlib import Path
from typing import Any, Protocol

import msgspec
import sqlalchemy as sa
from msgspec import structs
from sqlalchemy.engine import Connection

from edge import files
from edge.api.hub import Event
from edge.documents import kinds
from edge.errors import StoreError
from edge.events.sought import Sought
from edge.names import NodeName, Slot
from hub.keys.enrolment import Issued
from hub.placement.assignments import Holding
from hub.rollouts.health_reports import Evidence
from hub.rollouts.shapes import Memory
from hub.rollouts.under_way import KeptRollout
from hub.store.engines.sqlite import Sqlite
from hub.store.records import Batch, ReportRow, Stored
from hub.store.tables import (
    CERTIFICATES,
    DOCUMENTS,
    EVENTS,
    EVIDENCE,
    META,
    PLACEMENTS,
    REPORTS,
    ROLLOUTS,
    VALUES,
)

SCHEMA = "0004"
"""The newest revision; `hub/store/migrations/versions` leads there."""
MIGRATIONS = Path(__file__).parent / "migrations"
EVENTS_MAX = 10_000
"""Events kept; at about 150 bytes each, 1.5 MB."""
ANY = Sought()
ROWS_AT_ONCE = 500


class Engine(Protocol):
    """What differs between databases (`hub.store.engines`)."""

    name: str

    def transaction(self, verb: str) -> AbstractContextManager[Connection]:
        """Give a connection, and commit; what fails is a `StoreError`."""

    def alone(self) -> AbstractContextManager[None]:
        """Keep hubs on other machines from leading; raise `StoreError` if one does."""

    def hold_still(self, connection: Connection) -> None:
        """Have a transaction see one moment, whatever others write meanwhile."""

    def count_on(self, connection: Connection, table: sa.Table) -> None:
        """Have a table number its rows behind those that were copied into it."""

    def close(self) -> None:
        """Let go of the database."""


class Store:
    """One database; made or brought up to date when opened."""

    def __init__(self, where: Path | Engine) -> None:
        """Open a database, SQLite's at a path; raise `StoreError` if it is unusable."""
        self.engine: Engine = Sqlite(where) if isinstance(where, Path) else where
        try:
            if not self.is_current():
                with self.engine.alone(), self.engine.transaction("open") as connection:
                    _migrate(connection)
        except StoreError:
            self.close()  # which removes what SQLite keeps beside an open database
            raise

    def is_current(self) -> bool:
        """Return whether its tables are today's; raise `StoreError` for newer ones."""
        with self.engine.transaction("open") as connection:
            found = _schema(connection)
        if found > SCHEMA:
            raise files.too_new(self.engine.name, found, SCHEMA, "edge-hub")
        return found == SCHEMA

    def close(self) -> None:
        """Let go of the database."""
        self.engine.close()

    def become(self, other: "Store", meta: Mapping[str, str]) -> None:
        """Hold what another one holds at one moment, but for ``meta``; all or none."""
        with self.engine.transaction("write") as connection:
            for table in META.sorted_tables:
                connection.execute(sa.delete(table))
            with closing(other.rows()) as parts:
                for table, rows in parts:
                    connection.execute(sa.insert(table), [*map(_without_nul, rows)])
            for table in (DOCUMENTS, EVENTS):
                self.engine.count_on(connection, table)
            _replace(connection, VALUES, _value_rows(Batch(meta=meta)))

    def rows(self) -> Generator[tuple[sa.Table, list[dict[str, Any]]], None, None]:
        """Yield everything as of one moment, some rows at a time."""
        with self.engine.transaction("read") as connection:
            self.engine.hold_still(connection)
            for table in META.sorted_tables:
                found = connection.execute(sa.select(table)).mappings()
                for rows in found.partitions(ROWS_AT_ONCE):
                    yield table, [dict(row) for row in rows]

    def commit(self, batch: Batch) -> None:
        """Write a batch durably, all of it or nothing."""
        with self.engine.transaction("write") as connection:
            _write_documents(connection, batch.documents)
            _replace(connection, PLACEMENTS, _placement_rows(batch))
            _replace(connection, CERTIFICATES, _certificate_rows(batch))
            _replace(connection, REPORTS, _report_rows(batch))
            _replace(connection, VALUES, _value_rows(batch))
            _replace(connection, ROLLOUTS, _rollout_rows(batch))
            _replace(connection, EVIDENCE, _evidence_rows(batch))
            _write_events(connection, batch.events)

    def documents(self) -> tuple[Stored, ...]:
        """Return every document kept, in the order they were accepted."""
        query = sa.select(DOCUMENTS).order_by(DOCUMENTS.c.id)
        return tuple(_stored(row) for row in self._read(query))

    def reports(self) -> tuple[ReportRow, ...]:
        """Return the newest report of each device."""
        query = sa.select(REPORTS).order_by(REPORTS.c.device)
        return tuple(_report(row) for row in self._read(query))

    def documents_after(self, number: int) -> dict[int, Stored]:
        """Return the documents that came after one, by their numbers.

        These only rise in PostgreSQL; SQLite uses that of a dropped row again.
        """
        query = sa.select(DOCUMENTS).where(DOCUMENTS.c.id > number)
        rows = self._read(query.order_by(DOCUMENTS.c.id))
        return {row["id"]: _stored(row) for row in rows}

    def reports_but(self, known: Mapping[str, float]) -> tuple[ReportRow, ...]:
        """Return the reports of another time than is known for their device.

        Not those of a later one: the clocks of two leaders need not agree.
        """
        with self.engine.transaction("read") as connection:
            times = connection.execute(sa.select(REPORTS.c.device, REPORTS.c.at)).all()
        new = [device for device, at in times if known.get(device) != at]
        parts = (new[n : n + ROWS_AT_ONCE] for n in range(0, len(new), ROWS_AT_ONCE))
        asked = (sa.select(REPORTS).where(REPORTS.c.device.in_(e)) for e in parts)
        return tuple(_report(row) for query in asked for row in self._read(query))

    def holdings(self) -> dict[Slot, Holding]:
        """Return who has each numbered slot, and had it last."""
        rows = self._read(sa.select(PLACEMENTS))
        return {
            Slot(row["slot"]): Holding(node=NodeName(row["node"]), term=row["term"])
            for row in rows
        }

    def rollouts(self) -> dict[str, KeptRollout]:
        """Return what is remembered of rollouts; a damaged memory is a lost one."""
        rows = self._read(sa.select(ROLLOUTS))
        found = {row["deployment"]: _kept(row) for row in rows}
        return {name: kept for name, kept in found.items() if kept}

    def evidence(self) -> dict[str, Evidence]:
        """Return the reports that rollouts send on; damaged ones are chosen anew."""
        rows = self._read(sa.select(EVIDENCE))
        found = {row["deployment"]: _evidence(row) for row in rows}
        return {name: each for name, each in found.items() if each}

    def certificates(self) -> tuple[Issued, ...]:
        """Return the certificates issued, oldest first."""
        query = sa.select(CERTIFICATES).order_by(CERTIFICATES.c.issued_at)
        return tuple(
            Issued(**{**row, "serial": int(row["serial"], 16)})
            for row in self._read(query)
        )

    def forget_certificates(self, before: float) -> None:
        """Drop certificates that ended ``before``: no list needs to name them."""
        gone = CERTIFICATES.c.not_after < before
        with self.engine.transaction("write") as connection:
            connection.execute(sa.delete(CERTIFICATES).where(gone))

    def events(
        self, after: int | None, limit: int, sought: Sought = ANY
    ) -> tuple[Event, ...]:
        """Return the first events with a larger id, oldest first; None: the newest."""
        query = sa.select(EVENTS).where(EVENTS.c.id > (after or 0), *_about(sought))
        order = EVENTS.c.id.desc() if after is None else EVENTS.c.id.asc()
        found = (Event(**row) for row in self._read(query.order_by(order).limit(limit)))
        return tuple(sorted(found, key=lambda event: event.id))

    def meta(self) -> dict[str, str]:
        """Return the hub's own few values."""
        return {row["key"]: row["value"] for row in self._read(sa.select(VALUES))}

    def _read(self, query: sa.Select[Any]) -> list[dict[str, Any]]:
        with self.engine.transaction("read") as connection:
            return [dict(row) for row in connection.execute(query).mappings()]


def _about(sought: Sought) -> Iterator[sa.ColumnElement[bool]]:
    """Yield what `Sought.matches` says, in the database's words."""
    columns = EVENTS.c
    if sought.site:
        yield columns.site == sought.site
    if sought.node:
        yield (columns.node == sought.node) | (columns.peer == sought.node)
    if sought.deployment:
        yield columns.deployment == sought.deployment
    if sought.kind:
        yield columns.kind == sought.kind
    if sought.since:
        happened_at = sa.case(
            (columns.happened_at > 0, columns.happened_at), else_=columns.at
        )
        yield happened_at >= sought.since


def _migrate(connection: Connection) -> None:
    # 0.3 s and 10 MiB that a start without a migration does without.
    from alembic import command  # noqa: PLC0415
    from alembic.config import Config  # noqa: PLC0415

    config = Config()
    config.set_main_option("script_location", str(MIGRATIONS))
    config.attributes["connection"] = connection
    command.upgrade(config, SCHEMA)


def _schema(connection: Connection) -> str:
    """Return the revision the database is at, without Alembic's slow start."""
    if not sa.inspect(connection).has_table("alembic_version"):
        return ""
    version = sa.table("alembic_version", sa.column("version_num"))
    return str(connection.execute(sa.select(version.c.version_num)).scalar() or "")


def _write_documents(connection: Connection, documents: Sequence[Stored]) -> None:
    """Add each document and drop what its kind keeps no longer."""
    if not documents:
        return
    _forget(connection, documents)
    rows = [
        {
            "kind": each.kind,
            "stream": each.stream,
            "version": each.counter[0],
            "counter": ".".join(str(number) for number in each.counter),
            "digest": each.digest,
            "envelope": each.envelope,
            "at": each.at,
        }
        for each in documents
    ]
    connection.execute(sa.insert(DOCUMENTS), rows)


def _forget(connection: Connection, documents: Sequence[Stored]) -> None:
    gone = [
        {"of": each.stream, "up_to": _up_to(each), "spared": each.spares}
        for each in documents
        if kinds.versions(each.stream)
    ]
    if not gone:
        return
    is_old = DOCUMENTS.c.version <= sa.bindparam("up_to")
    is_spared = DOCUMENTS.c.version == sa.bindparam("spared")
    of_stream = DOCUMENTS.c.stream == sa.bindparam("of")
    is_gone = of_stream & is_old & ~is_spared
    connection.execute(sa.delete(DOCUMENTS).where(is_gone), gone)


def _up_to(document: Stored) -> int:
    """Return the newest version to drop; of a kind that keeps one, all before it.

    The hub's own documents share a first number (root's generation), so theirs goes.
    """
    kept = kinds.versions(document.stream)
    return document.counter[0] - (kept if kept > 1 else 0)


def _replace(
    connection: Connection, table: sa.Table, rows: Sequence[Mapping[str, object]]
) -> None:
    """Write rows over those with the same key, in words every database knows."""
    if not rows:
        return
    (key,) = table.primary_key.columns
    taken = [*map(_without_nul, rows)]
    same = sa.delete(table).where(key == sa.bindparam("old"))
    connection.execute(same, [{"old": row[key.name]} for row in taken])
    connection.execute(sa.insert(table), taken)


def _placement_rows(batch: Batch) -> list[dict[str, object]]:
    return [
        {"slot": slot, "node": held.node, "term": held.term}
        for slot, held in batch.holdings.items()
    ]


def _certificate_rows(batch: Batch) -> list[dict[str, object]]:
    return [
        {**structs.asdict(each), "serial": f"{each.serial:x}"}
        for each in batch.certificates
    ]


def _report_rows(batch: Batch) -> list[dict[str, object]]:
    return [
        {**asdict(each), "instances": " ".join(each.instances)}
        for each in batch.reports
    ]


def _rollout_rows(batch: Batch) -> list[dict[str, object]]:
    return [
        {
            "deployment": name,
            "version": kept.version,
            "memory": msgspec.json.encode(kept.memory),
        }
        for name, kept in batch.rollouts.items()
    ]


def _kept(row: Mapping[str, Any]) -> KeptRollout | None:
    try:
        memory = msgspec.json.decode(row["memory"], type=Memory)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None
    return KeptRollout(version=row["version"], memory=memory)


def _evidence_rows(batch: Batch) -> list[dict[str, object]]:
    return [
        {
            "deployment": name,
            "version": found.version,
            "proofs": msgspec.json.encode(found),
        }
        for name, found in batch.evidence.items()
    ]


def _evidence(row: Mapping[str, Any]) -> Evidence | None:
    try:
        found = msgspec.json.decode(row["proofs"], type=Evidence)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return None
    return found if all(each.report.is_whole for each in found.proofs) else None


def _value_rows(batch: Batch) -> list[dict[str, object]]:
    return [{"key": key, "value": value} for key, value in batch.meta.items()]


def _write_events(connection: Connection, events: Sequence[Event]) -> None:
    if not events:
        return
    rows = [
        {key: v for key, v in structs.asdict(e).items() if key != "id"} for e in events
    ]
    connection.execute(sa.insert(EVENTS), [*map(_without_nul, rows)])
    # Rows are counted, not numbers: PostgreSQL uses those up for writes that fail.
    newest = sa.select(EVENTS.c.id).order_by(EVENTS.c.id.desc())
    too_old = connection.execute(newest.offset(EVENTS_MAX).limit(1)).scalar()
    if too_old is not None:
        connection.execute(sa.delete(EVENTS).where(EVENTS.c.id <= too_old))


def _without_nul(row: Mapping[str, object]) -> dict[str, object]:
    """Return a row that PostgreSQL takes: some repeat what strangers said."""
    return {
        key: each.replace("\0", "\N{REPLACEMENT CHARACTER}")
        if isinstance(each, str)
        else each
        for key, each in row.items()
    }


def _stored(row: Mapping[str, Any]) -> Stored:
    return Stored(
        kind=row["kind"],
        stream=row["stream"],
        counter=tuple(int(number) for number in row["counter"].split(".")),
        digest=row["digest"],
        envelope=row["envelope"],
        at=row["at"],
    )


def _report(row: Mapping[str, Any]) -> ReportRow:
    return ReportRow(**{**row, "instances": tuple(row["instances"].split())})
