from pathlib import Path

import pytest

from edge.api.hub import Event
from edge.errors import StoreError
from hub.store.database import Database
from hub.store.database_thread import DatabaseThread
from hub.store.records import WriteBatch


async def test_what_was_committed_is_read(tmp_path: Path) -> None:
    """In one thread, in the order it was asked."""
    async with DatabaseThread(Database(tmp_path / "hub.db")) as archive:
        event = Event(at=1.0, kind="k", subject="s", text="t")
        await archive.commit(WriteBatch(meta={"a": "b"}, events=(event,)))
        await archive.delete_expired_certificates(1.0)
        assert (await archive.read()).meta == {"a": "b"}
        assert [each.text for each in await archive.events(0, 5)] == ["t"]


async def test_a_batch_that_fails_says_so(tmp_path: Path) -> None:
    """As our own error."""
    async with DatabaseThread(Database(tmp_path / "hub.db")) as archive:
        with pytest.raises(StoreError):
            await archive.commit(WriteBatch(meta={"a": None}))


async def test_an_empty_batch_costs_nothing(tmp_path: Path) -> None:
    """Nothing is written for nothing."""
    store = Database(tmp_path / "hub.db")
    async with DatabaseThread(store) as archive:
        Path(store.engine.name).unlink()
        await archive.commit(WriteBatch())
