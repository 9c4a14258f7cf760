import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from alembic.script import ScriptDirectory

from edge.api.hub import Event
from edge.errors import StoreError
from edge.events.query import EventFilter
from hub.fleet.document_cache import CachedDocument
from hub.keys.enrolment import IssuedCertificate
from hub.placement.assignments import SlotOwner
from hub.rollouts.health_reports import HealthProof, RolloutEvidence
from hub.rollouts.manager import RolloutRecord as Remembered
from hub.rollouts.models import RolloutMemory
from hub.settings import Settings
from hub.store import connect, database, tables
from hub.store.database import EVENTS_MAX, SCHEMA_REVISION, Database
from hub.store.records import DocumentRow, ReportRow, WriteBatch
from tests.support import builders as a

Opens = Callable[[], Database]


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A database as the store makes it; the migrations take 0.1 s."""
    made = tmp_path_factory.mktemp("new") / "hub.db"
    Database(made).close()
    return made.read_bytes()


@pytest.fixture
def path(tmp_path: Path, new: bytes) -> Path:
    """Where a new database is."""
    made = tmp_path / "hub.db"
    made.write_bytes(new)
    return made


@pytest.fixture(params=["sqlite", "postgresql"])
def store(request: pytest.FixtureRequest, path: Path) -> Iterator[Opens]:
    """Opens one new database, again and again."""
    is_file = request.param == "sqlite"
    url = "" if is_file else request.getfixturevalue("postgresql").fresh()
    chosen = Settings(state=path.parent, database=url)
    with ExitStack() as opened:
        yield lambda: opened.enter_context(closing(connect.open_database(chosen)))


def document(kind: str = "node", *counter: int, stream: str = "") -> DocumentRow:
    """A document of which only the place in its stream matters."""
    return DocumentRow(
        kind=kind,
        stream=stream or f"{kind}/x",
        counter=counter or (1,),
        digest=f"{kind} {counter}",
        envelope=b"\x00envelope",
        at=1.5,
    )


def kept(store: Opens, *documents: DocumentRow) -> list[tuple[int, ...]]:
    """Counters of what is left when documents were written one after the other."""
    opened = store()
    for each in documents:
        opened.commit(WriteBatch(documents=(each,)))
    found = [each.counter for each in opened.documents()]
    opened.close()
    return found


def test_what_was_written_is_read_back_after_a_restart(store: Opens) -> None:
    """All of a batch, value for value."""
    batch = WriteBatch(
        documents=(document(),),
        slot_owners={"web/web.1": SlotOwner(node="n1", term=3)},
        certificates=(
            IssuedCertificate(
                serial=2**150 + 1, subject="n1", key="k", issued_at=1.0, not_after=2.0, pem=b"pem"
            ),
        ),
        reports=(ReportRow(device="d-1", envelope=b"e", facts=b"f", instances=("a", "b"), at=4.0),),
        meta={"fleet": "shop"},
    )
    first = store()
    first.commit(batch)
    first.close()
    again = store()
    assert again.documents() == batch.documents
    assert again.slot_owners() == batch.slot_owners
    assert again.certificates() == batch.certificates
    assert again.reports() == batch.reports
    assert again.meta() == batch.meta


def test_what_is_written_again_replaces_what_was_there(store: Opens) -> None:
    """One row for each slot, device and key."""
    opened = store()
    for term in (1, 2):
        holding = SlotOwner(node="n1", term=term)
        opened.commit(WriteBatch(slot_owners={"web/web.1": holding}, meta={"a": str(term)}))
    assert opened.slot_owners()["web/web.1"].term == 2
    assert opened.meta() == {"a": "2"}


def test_the_trust_chain_is_kept_whole(store: Opens) -> None:
    """Everything else is judged by it, from its beginning."""
    assert kept(store, *(document("trust", n) for n in (1, 2, 3))) == [(1,), (2,), (3,)]


def test_a_few_revisions_of_a_deployment_are_kept(store: Opens) -> None:
    """Enough to look back."""
    found = kept(store, *(document("deployment", n) for n in range(1, 14)))
    assert found == [(n,) for n in range(4, 14)]


def test_of_most_kinds_the_newest_is_kept(store: Opens) -> None:
    """Of the hub's own documents too, whose first number stays the same."""
    assert kept(store, document("node", 1), document("node", 2)) == [(2,)]
    beacons = [document("beacon", 1, 1, n) for n in (1, 2, 3)]
    assert kept(store, *beacons) == [(2,), (1, 1, 3)]


def test_documents_are_read_in_the_order_they_were_accepted(store: Opens) -> None:
    """What is judged by something comes after it."""
    streams = ("trust", "voucher/b", "member/a", "node/a")
    rows = [document(s.partition("/")[0], 1, stream=s) for s in streams]
    opened = store()
    opened.commit(WriteBatch(documents=tuple(rows)))
    assert [each.stream for each in opened.documents()] == list(streams)


def test_a_batch_that_fails_leaves_nothing(store: Opens) -> None:
    """Half a decision would be worse than none."""
    opened = store()
    broken = WriteBatch(documents=(document(),), meta={"key": None})
    with pytest.raises(StoreError, match="cannot write"):
        opened.commit(broken)
    assert opened.documents() == ()


def test_events_are_bounded_and_numbered(store: Opens) -> None:
    """The newest stay; whoever follows goes on from a number."""
    opened = store()
    many = tuple(
        Event(at=float(n), kind="k", subject="s", text=str(n)) for n in range(EVENTS_MAX + 5)
    )
    opened.commit(WriteBatch(events=many))
    newest = opened.events(None, 2)
    assert [each.text for each in newest] == [many[-2].text, many[-1].text]
    following = opened.events(newest[0].id, 10)
    assert [each.text for each in following] == [many[-1].text]
    assert len(opened.events(0, EVENTS_MAX * 2)) == EVENTS_MAX
    assert [each.text for each in opened.events(0, 1)] == [many[5].text]


def test_numbers_that_were_used_up_cost_no_events(store: Opens) -> None:
    """A full PostgreSQL uses some at each try, and the hub tries every second."""
    opened, event = store(), Event(at=1.0, kind="k", subject="", text="")
    opened.commit(WriteBatch(events=(event, event)))
    with opened.engine.transaction("write") as raw:
        second = tables.EVENTS.c.id == 2
        raw.execute(sa.update(tables.EVENTS).where(second).values(id=2 * EVENTS_MAX))
        opened.engine.reset_sequence(raw, tables.EVENTS)
    opened.commit(WriteBatch(events=(event,)))
    assert len(opened.events(0, 9)) == 3


def test_an_event_keeps_all_its_parts(store: Opens) -> None:
    """Whatever `Event` has, the table has a column for."""
    opened = store()
    event = Event(
        at=2.0,
        happened_at=1.0,
        kind="takeover",
        subject="n2 web/web.1",
        text="n1 is dead",
        site="shop",
        node="n2",
        peer="n1",
        deployment="web",
        slot="web/web.1",
        version=3,
        term=2,
        cause="dead n1",
        operator="ada",
        dead_after=0.9,
        taken_after=1.0,
        served_after=1.8,
    )
    opened.commit(WriteBatch(events=(event,)))
    assert opened.events(0, 1) == (msgspec.structs.replace(event, id=1),)


@pytest.mark.parametrize(
    "sought",
    [
        EventFilter(),
        EventFilter(site="shop"),
        EventFilter(node="n1"),
        EventFilter(deployment="web"),
        EventFilter(kind="run"),
        EventFilter(since=2.5),
        EventFilter(since=3.5, node="n1"),
    ],
)
def test_the_database_finds_what_edgectl_would(store: Opens, sought: EventFilter) -> None:
    """One meaning, told twice."""
    parts = ({"site": "shop"}, {"node": "n1"}, {"peer": "n1"}, {"deployment": "web"})
    many = tuple(
        Event(
            id=n + 1,
            at=float(n),
            happened_at=float(n if n % 2 else 0),
            kind="k",
            subject="s",
            text="t",
            **parts[n % len(parts)],
        )
        for n in range(8)
    )
    opened = store()
    opened.commit(WriteBatch(events=many))
    expected = tuple(each for each in many if sought.matches(each))
    assert opened.events(None, 100, sought) == opened.events(0, 100, sought) == expected


def test_events_of_the_release_before_are_read(path: Path) -> None:
    """They have no parts, and are told all the same."""
    path.unlink()
    config = Config()
    config.set_main_option("script_location", str(database.MIGRATIONS))
    with sa.create_engine(f"sqlite:///{path}").connect() as connection:
        config.attributes["connection"] = connection
        command.upgrade(config, "0002")
        row = "INSERT INTO events (at, kind, subject, text) VALUES (1.5, 'k', 's', 't')"
        connection.execute(sa.text(row))
        connection.commit()
    (found,) = Database(path).events(0, 10)
    assert found == Event(id=1, at=1.5, kind="k", subject="s", text="t")


def test_certificates_that_ended_can_be_forgotten(store: Opens) -> None:
    """The list of a fleet does not grow for ever."""
    opened = store()
    rows = tuple(
        IssuedCertificate(serial=n, subject="n1", key="k", issued_at=0.0, not_after=n, pem=b"")
        for n in (1, 2, 3)
    )
    opened.commit(WriteBatch(certificates=rows))
    opened.delete_expired_certificates(2.5)
    assert [each.serial for each in opened.certificates()] == [3]


def test_commits_survive_a_power_cut(path: Path) -> None:
    """The write-ahead log is synced before `commit` returns."""
    opened = Database(path)
    with opened.engine.transaction("read") as connection:
        said = [
            connection.exec_driver_sql(f"PRAGMA {name}").scalar()
            for name in ("journal_mode", "synchronous")
        ]
    assert said == ["wal", 2]


@pytest.mark.parametrize("damage", ["no database", "torn page"])
def test_a_damaged_database_says_what_to_do(path: Path, damage: str) -> None:
    """It is found at the start, not in the middle of a deploy."""
    opened = Database(path)
    opened.commit(WriteBatch(documents=tuple(document("trust", n) for n in range(1, 400))))
    opened.close()
    content = bytearray(path.read_bytes())
    if damage == "no database":
        content[:100] = b"x" * 100
    else:
        content[4096 * 3 : 4096 * 9] = b"\xff" * 4096 * 6
    path.write_bytes(content)
    with pytest.raises(StoreError, match=r"is damaged .* restore a backup"):
        Database(path)


def test_a_newer_hubs_database_is_left_alone(path: Path) -> None:
    """Going back to an older program must not guess."""
    Database(path).close()
    with closing(sqlite3.connect(path)) as raw, raw:
        raw.execute("UPDATE alembic_version SET version_num = '9999'")
    before = path.read_bytes()
    with pytest.raises(StoreError, match=rf"{path}: .* 9999, this edge-hub .* {SCHEMA_REVISION}"):
        Database(path)
    assert [each.read_bytes() for each in path.parent.iterdir()] == [before]


def test_migrations_that_a_power_cut_ended_begin_again(path: Path) -> None:
    """Their table was there, and no number in it."""
    path.unlink()
    with closing(sqlite3.connect(path)) as raw, raw:
        raw.execute("CREATE TABLE alembic_version (version_num VARCHAR(32))")
    opened = Database(path)
    assert opened.documents() == ()
    opened.close()


def test_a_folder_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    """The sentence says which."""
    with pytest.raises(StoreError, match=r"cannot open .*nowhere"):
        Database(tmp_path / "nowhere" / "hub.db")


def test_the_schema_is_where_the_migrations_lead() -> None:
    """`SCHEMA_REVISION` spares a start Alembic's import of every revision; it must not lie."""
    config = Config()
    config.set_main_option("script_location", str(database.MIGRATIONS))
    assert ScriptDirectory.from_config(config).get_current_head() == SCHEMA_REVISION


def test_migrated_tables_are_those_the_store_knows(store: Opens) -> None:
    """Names and columns, in both directions."""
    with store().engine.transaction("read") as raw:
        for table in tables.METADATA.sorted_tables:
            rows = sa.inspect(raw).get_columns(table.name)
            assert {row["name"] for row in rows} == set(table.columns.keys())


def test_no_text_of_a_stranger_holds_up_the_events(store: Opens) -> None:
    """What is not written is tried again, for ever."""
    opened = store()
    opened.commit(WriteBatch(events=(Event(at=1.0, kind="k", subject="%s'", text="ü\0"),)))
    (found,) = opened.events(0, 9)
    assert (found.subject, found.text) == ("%s'", "ü\N{REPLACEMENT CHARACTER}")


def test_the_version_to_go_back_to_stays(store: Opens) -> None:
    """However old it is: devices that come late need it."""
    rows = [document("deployment", n) for n in range(1, 14)]
    spared = [replace(each, pinned_version=1) for each in rows]
    assert kept(store, *spared) == [(1,), *((n,) for n in range(4, 14))]


def test_what_is_remembered_of_rollouts_survives(store: Opens) -> None:
    """One memory a deployment: that of its newest version."""
    opened = store()
    for version in (2, 3):
        memory = RolloutMemory(since=1.0, progress_at=2.0, wave=version, doubted={"a": 1.5})
        opened.commit(WriteBatch(rollouts={"web": Remembered(version=version, memory=memory)}))
    (found,) = opened.rollouts().values()
    assert (found.version, found.memory) == (3, memory)


def test_a_memory_that_cannot_be_read_is_lost(store: Opens) -> None:
    """The rollout is looked at anew; the hub starts all the same."""
    opened = store()
    memory = RolloutMemory(since=1.0, progress_at=2.0)
    opened.commit(WriteBatch(rollouts={"web": Remembered(version=2, memory=memory)}))
    with opened.engine.transaction("write") as raw:
        raw.execute(sa.update(tables.ROLLOUTS).values(memory=b"?"))
    assert store().rollouts() == {}


def sent_on(envelope: bytes) -> RolloutEvidence:
    """One report that opened wave 1."""
    digest = a.digest(a.report(a.Device("n1")))
    kept = CachedDocument(stream="report/x", counter=(1, 2), digest=digest, envelope=envelope)
    proof = HealthProof(device="x", node="n1", member="digest", report=kept)
    return RolloutEvidence(version=2, waves={1: (proof,)}, bad=(proof,))


def test_reports_that_rollouts_send_on_survive(store: Opens) -> None:
    """Byte for byte; one that is damaged is no evidence."""
    opened = store()
    whole = sent_on(a.signed(a.report(a.Device("n1"))))
    opened.commit(WriteBatch(evidence={"web": whole, "other": sent_on(b"{}")}))
    assert opened.evidence() == {"web": whole}
    with opened.engine.transaction("write") as raw:
        raw.execute(sa.update(tables.EVIDENCE).values(proofs=b"?"))
    assert store().evidence() == {}


def test_odd_words_of_one_device_keep_no_report_from_the_disk(store: Opens) -> None:
    """A device names its own starts, and PostgreSQL refuses text with a NUL."""
    rows = tuple(
        ReportRow(device=device, envelope=b"{}", facts=b"", instances=(word,), at=1.0)
        for device, word in (("d-a", "a\0b"), ("d-b", "plain"))
    )
    store().commit(WriteBatch(reports=rows))
    assert [each.device for each in store().reports()] == ["d-a", "d-b"]
