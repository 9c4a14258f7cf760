from contextlib import closing
from pathlib import Path

import pytest

from hub.settings import Settings
from hub.store import connect, database_thread, move_database, state
from hub.store.follower_state import FollowerStateLoader
from tests.support import builders, offline_hub
from tests.support.builders import Device, signed


@pytest.mark.parametrize("every", [1, 3])
async def test_follower_state_equals_a_freshly_loaded_one(
    tmp_path: Path, postgresql, every
) -> None:
    """Even if it synced before the adoption, or the leader's clock goes backwards."""
    key, clock, n1 = offline_hub.init_hub(tmp_path).key.public, offline_hub.Clock(), Device("n1")
    url = postgresql.fresh()
    move_database.move_to_new_database(Settings(state=tmp_path), url, key)
    with closing(connect.open_database(Settings(state=tmp_path, database=url))) as store:
        follower = FollowerStateLoader(store, key)
        follower.sync()
        async with offline_hub.open_writer(tmp_path, clock) as writer:
            await offline_hub.adopt_and_enrol(writer, n1)
            for number in range(1, 8):
                if number % every == 0:
                    follower.sync()
                clock.now -= 1
                writer.state.term = number
                offline_hub.report(writer, n1, number)
                await offline_hub.post(writer, signed(builders.deployment(version=number)))
                await writer.flush()
        warm, cold = (
            follower.load_all(),
            state.load_state(key, database_thread.read_snapshot(store)),
        )
    assert (warm.term, warm.reports[n1.id].report.seq, warm.damaged) == (7, 7, [])
    assert warm.ledger.heads == cold.ledger.heads
    for name in ("reports", "assignments", "slot_owners", "issued", "placed", "instances"):
        assert getattr(warm, name) == getattr(cold, name), name
