"""The audit log on SQLite and PostgreSQL."""

import asyncio
from contextlib import closing

import pytest
import sqlalchemy as sa

from edge import envelope
from edge.api.audit import AuditItem
from edge.errors import StoreError
from edge.events import audit
from hub.api import audit_routes
from hub.settings import Settings
from hub.store import audit_log, backup, connect, database, records, tables
from hub.store.database import Database
from hub.store.database_thread import DatabaseThread
from hub.store.records import WriteBatch
from tests.support import builders as a
from tests.support import offline_hub

N1, N2 = a.Device("n1"), a.Device("n2")
CALL = AuditItem(at=a.NOW, stream="call/n1")


@pytest.fixture(params=["sqlite", "postgresql"])
def config(request, tmp_path):
    offline_hub.init_hub(tmp_path)
    url = "" if request.param == "sqlite" else request.getfixturevalue("postgresql").fresh()
    return Settings(state=tmp_path, database=url)


@pytest.fixture
def store(config):
    with closing(connect.open_database(config)) as opened:
        yield opened


def write(store, *documents, sign=a.signed, at=a.NOW):
    for each in documents:
        row = records.document_row(each, a.digest(each), sign(each), at)
        store.commit(WriteBatch(documents=(row,)))


def logged(store, deployment=""):
    return [(each.stream, each.version) for each in store.read_audit_log(0, deployment)]


def test_entries_outlive_their_documents_by_running_time_alone(store):
    write(store, a.member(N1), a.assignment(N1), a.beacon(), a.certificate_request(N1))
    write(store, a.revocation(1), a.deployment(), at=1.0)
    store.age_audit_log(2 / 24)
    write(store, a.revocation(2), a.revocation(3), at=1e10)
    store.age_audit_log(2 / 24)
    everything = [("revocation", 1), ("deployment/web", 1), ("revocation", 2), ("revocation", 3)]
    assert logged(store) == everything
    assert logged(store, "web") == [("deployment/web", 1)]
    store.age_audit_log(2 / 24)
    assert logged(store) == everything[1:]
    store.age_audit_log(2 / 24)
    assert logged(store) == [("deployment/web", 1), ("revocation", 3)]  # still in force


def test_a_secret_has_one_entry_without_its_sealed_value(store):
    copies = [a.secret("web/token", each) for each in (N1, N2)]
    write(store, *copies, sign=lambda each: audit.sign_document(each, a.OPERATOR))
    write(store, a.secret("web/token", N1, version=2))  # as an older edgectl signs it
    store.backfill_audit_log()
    first, second = store.read_audit_log(0)
    payload_type, body, signers = envelope.opened(first.envelope.encode())
    assert audit.parse_record(payload_type, body) == audit.AuditRecord(
        fleet=a.FLEET, action="secret", issued_at=a.NOW, target="web/token", version=1
    )
    assert signers == {a.OPERATOR.public}
    assert (second.version, second.envelope, second.operator) == (2, "", a.OPERATOR.public)


def test_an_upgrade_logs_the_stored_documents_and_keeps_the_schema_of_0_2_0(config, store):
    write(store, a.trusted(), a.member(N1), a.deployment(), a.deployment(version=2))
    before = store.read_audit_log(0)
    with store.engine.transaction("write") as connection:
        tables.AUDIT_LOG.drop(connection)
    with pytest.raises(StoreError):  # no document is stored without its entry
        write(store, a.deployment(version=3))
    with closing(connect.open_database(config)) as upgraded:
        for _ in range(2):
            upgraded.backfill_audit_log()
            assert upgraded.read_audit_log(0) == before != ()
        with upgraded.engine.transaction("read") as connection:
            assert database.read_schema_revision(connection) == "0004"
            assert len(sa.inspect(connection).get_indexes("audit")) == 2


def test_a_log_of_several_pages_survives_a_backup_and_a_copy(config, store, tmp_path):
    large = AuditItem(at=1.0, stream="call/n1", envelope="x" * (audit_log.PAGE_BYTES // 2 + 1))
    owner = {connect.OWNER_META_KEY: offline_hub.identity.load(tmp_path).key.public}
    store.commit(WriteBatch(calls=(large, large, CALL), meta=owner))
    pages = [store.read_audit_log(0), store.read_audit_log(2)]
    assert [*map(len, pages)] == [2, 1]
    file, restored = tmp_path / "backup", tmp_path / "restored" / "hub.db"
    backup.write_backup(tmp_path / "hub.db", file, config.database)
    backup.restore_backup(file, restored, backup.read_files_from_backup(file))
    with closing(Database(restored)) as copy:
        copy.commit(WriteBatch(calls=(CALL,)))
        store.copy_from(copy, {})
    store.commit(WriteBatch(calls=(CALL,)))
    assert store.read_audit_log(0) == pages[0]
    assert [each.id for each in store.read_audit_log(2)] == [3, 4, 5]


async def test_the_running_hub_expires_entries(tmp_path, monkeypatch):
    monkeypatch.setattr(audit_routes, "HOUR", 0.0)
    offline_hub.init_hub(tmp_path)
    async with DatabaseThread(Database(tmp_path / "hub.db")) as thread:
        await thread.commit(WriteBatch(calls=(CALL,)))
        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            routes = audit_routes.AuditRoutes(thread, lambda _: ())
            task = group.create_task(routes.maintain(0.1, pytest.fail))
            while await thread.read_audit_log(0):
                pass
            task.cancel()
