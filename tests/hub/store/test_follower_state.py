from contextlib import closing
from pathlib import Path

import pytest

from hub.settings import Settings
from hub.store import connect, database_thread, move_database, state
from hub.store.follower_state import FollowerState
from tests.support import builders, desks
from tests.support.builders import Device, signed


@pytest.mark.parametrize("every", [1, 3])
async def test_follower_state_equals_a_freshly_loaded_one(
    tmp_path: Path, postgresql, every
) -> None:
    """Even if it synced before the adoption, or the leader's clock goes backwards."""
    key, clock, n1 = desks.make(tmp_path).key.public, desks.Clock(), Device("n1")
    url = postgresql.fresh()
    move_database.move_data(Settings(state=tmp_path), url, key)
    with closing(connect.open_database(Settings(state=tmp_path, database=url))) as store:
        follower = FollowerState(store, key)
        follower.sync()
        async with desks.open_desk(tmp_path, clock) as writer:
            await desks.founded(writer, n1)
            for number in range(1, 8):
                if number % every == 0:
                    follower.sync()
                clock.now -= 1
                writer.state.term = number
                desks.report(writer, n1, number)
                await desks.post(writer, signed(builders.deployment(version=number)))
                await writer.flush()
        warm, cold = (
            follower.load_all(),
            state.load_state(key, database_thread.read_snapshot(store)),
        )
    assert (warm.term, warm.reports[n1.id].report.seq, warm.damaged) == (7, 7, [])
    assert warm.ledger.heads == cold.ledger.heads
    for name in ("reports", "assignments", "slot_owners", "issued", "placed", "instances"):
        assert getattr(warm, name) == getattr(cold, name), name
