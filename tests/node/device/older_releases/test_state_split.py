"""State files whose entries for numbered per-site replicas are hidden from release 0.3.0."""

import pytest
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model import Failure
from node.device.state_files import StateFolder
from node.device.store import ASSIGNED_FILE
from node.failover.owners import SavedFailoverState
from node.failover.state_store import STATE_FILE
from node.rollout.bake_time import BakeState
from node.rollout.manager import BAKE_FILE, OFFLINE_FILE
from tests.support import builders as a

OLD = ("app/web.2", "shop/web~a", "till/web@n1")
NEW = ("shop/web~a.2", "shop/web~a.3")


def votes(slots):
    return SavedFailoverState(promised=dict.fromkeys(slots, (3, "device")), longest=4.0)


def trials(slots):
    bad = {f"{slot} 2": Failure(slot=slot, deployment="shop", version=2) for slot in slots}
    return BakeState(proved=dict.fromkeys(slots, 1), bad=bad)


def places(slots):
    return tuple(map(a.place, sorted(slots)))


@pytest.mark.parametrize("save", [StateFolder.save, StateFolder.save_if_changed])
@pytest.mark.parametrize(
    ("file", "build"),
    [
        (STATE_FILE, votes),
        (BAKE_FILE, trials),
        (ASSIGNED_FILE, places),
        (OFFLINE_FILE, lambda slots: OFFLINE_FILE.shape(removed=places(slots))),
    ],
)
def test_the_first_file_has_only_old_ids(tmp_path, file, build, save):
    folder = StateFolder(tmp_path)
    for slots in (OLD + NEW, OLD, OLD + NEW, OLD + NEW[1:]):
        save(folder, file, build(slots))
        assert StateFolder(tmp_path).load(file) == build(slots)
        assert StateFolder(tmp_path).load(replace(file, is_split=False)) == build(OLD)
    folder.save(file, None)
    assert not list(tmp_path.iterdir())


def test_votes_survive_a_rollback_that_rewrites_the_first_file(tmp_path):
    folder = StateFolder(tmp_path)
    folder.save(STATE_FILE, votes(OLD + NEW))
    folder.save(replace(STATE_FILE, is_split=False), votes(()))
    assert folder.load(STATE_FILE) == votes(NEW)


def test_damaged_votes_in_the_second_file_are_not_ignored(tmp_path):
    folder = StateFolder(tmp_path)
    folder.save(STATE_FILE, votes(NEW))
    (tmp_path / STATE_FILE.second_file.name).write_text("[")
    with pytest.raises(StoreError):
        folder.load(STATE_FILE)
