from edge.api.hub import Event
from hub.store import records
from hub.store.records import WriteBatch
from tests.support import builders
from tests.support.builders import NOW, signed


def test_empty_batch_is_false() -> None:
    assert not WriteBatch()
    assert WriteBatch(meta={"a": "b"})
    assert WriteBatch(events=(Event(at=NOW, kind="k", subject="s", text="t"),))


def test_document_row_has_the_kind_stream_and_counter() -> None:
    document = builders.tombstone(version=7)
    data = signed(document)
    row = records.document_row(document, builders.digest(document), data, NOW)
    assert (row.kind, row.stream, row.counter) == ("tombstone", "deployment/web", (7,))
    assert (row.envelope, row.at) == (data, NOW)
