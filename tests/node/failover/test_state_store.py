from pathlib import Path

import pytest

from edge.errors import StoreError
from node.device.state_files import RunFolder, StateFolder
from node.failover.owners import ReplicaOwner, SavedFailoverState
from node.failover.state_store import LEASE_VOTES_FILE, STATE_FILE, FailoverStore
from node.lease.protocol import LeaseVote

PROMISE = LeaseVote(device="d-2", term=3, until=90.0, round=7)
SAVED = SavedFailoverState(owners={"web/web.1": ReplicaOwner(device="d-1", term=2)}, longest=8.0)


def test_state_and_promises_are_read_back(tmp_path: Path) -> None:
    before = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    before.write(SAVED)
    before.write_lease_votes({"web/web.1": PROMISE})
    after = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    assert after.read() == SAVED
    assert after.read_lease_votes() == {"web/web.1": PROMISE}


def test_no_promises_file_is_written_without_a_promise(tmp_path: Path) -> None:
    """A start that finds no file abstains; an empty file would prevent that."""
    store = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    store.write_lease_votes({})
    assert store.read_lease_votes() is None
    assert store.read() == SavedFailoverState()


def test_unchanged_state_is_not_written_again(tmp_path: Path) -> None:
    """Flash wears out."""
    store = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path))
    store.write(SAVED)
    store.write_lease_votes({"web/web.1": PROMISE})
    for name in (STATE_FILE.name, LEASE_VOTES_FILE.name):
        (tmp_path / name).unlink()
    store.write(SAVED)
    store.write_lease_votes({"web/web.1": PROMISE})
    assert list(tmp_path.iterdir()) == []


def test_failed_write_raises_store_error_and_is_retried(tmp_path: Path) -> None:
    store = FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path / "gone"))
    for _ in range(2):
        with pytest.raises(StoreError, match="cannot save this device's lease votes"):
            store.write_lease_votes({"web/web.1": PROMISE})


@pytest.mark.parametrize("content", [b"", b"{", b"[]", b"\xff"])
def test_damaged_promises_are_unknown(tmp_path: Path, content: bytes) -> None:
    """The voter abstains, as after a reboot."""
    (tmp_path / LEASE_VOTES_FILE.name).write_bytes(content)
    assert FailoverStore(StateFolder(tmp_path), RunFolder(tmp_path)).read_lease_votes() is None
