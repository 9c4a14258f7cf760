from pathlib import Path

import pytest

from edge.api.hub import Event
from edge.errors import StoreError
from hub.store.database import Database
from hub.store.database_thread import DatabaseThread
from hub.store.records import WriteBatch


async def test_reads_what_was_committed(tmp_path: Path) -> None:
    async with DatabaseThread(Database(tmp_path / "hub.db")) as thread:
        event = Event(at=1.0, kind="k", subject="s", text="t")
        await thread.commit(WriteBatch(meta={"a": "b"}, events=(event,)))
        await thread.delete_expired_certificates(1.0)
        assert (await thread.read()).meta == {"a": "b"}
        assert [each.text for each in await thread.events(0, 5)] == ["t"]


async def test_failed_commit_raises_store_error(tmp_path: Path) -> None:
    async with DatabaseThread(Database(tmp_path / "hub.db")) as thread:
        with pytest.raises(StoreError):
            await thread.commit(WriteBatch(meta={"a": None}))


async def test_empty_batch_is_not_written(tmp_path: Path) -> None:
    store = Database(tmp_path / "hub.db")
    async with DatabaseThread(store) as thread:
        Path(store.engine.name).unlink()
        await thread.commit(WriteBatch())
