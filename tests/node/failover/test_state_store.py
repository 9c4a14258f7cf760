from pathlib import Path

import pytest

from edge.errors import StoreError
from node.failover.owners import SavedState, SlotOwner
from node.failover.state_store import PROMISES_FILE, STATE_FILE, FailoverStore
from node.lease.protocol import LeasePromise

PROMISE = LeasePromise(device="d-2", term=3, until=90.0, round=7)
SAVED = SavedState(owners={"web/web.1": SlotOwner(device="d-1", term=2)}, longest=8.0)


def test_what_is_written_is_read_by_the_next_start(tmp_path: Path) -> None:
    """Terms from the disk, promises from the folder that a reboot clears."""
    before = FailoverStore(tmp_path, tmp_path)
    before.write(SAVED)
    before.write_promises({"web/web.1": PROMISE})
    after = FailoverStore(tmp_path, tmp_path)
    assert after.read() == SAVED
    assert after.read_promises() == {"web/web.1": PROMISE}


def test_nothing_is_written_before_there_is_something(tmp_path: Path) -> None:
    """A start that finds no promises abstains; an empty file would say it need not."""
    memory = FailoverStore(tmp_path, tmp_path)
    memory.write_promises({})
    assert memory.read_promises() is None
    assert memory.read() == SavedState()


def test_what_did_not_change_is_not_written_again(tmp_path: Path) -> None:
    """Flash wears out."""
    memory = FailoverStore(tmp_path, tmp_path)
    memory.write(SAVED)
    memory.write_promises({"web/web.1": PROMISE})
    for name in (STATE_FILE, PROMISES_FILE):
        (tmp_path / name).unlink()
    memory.write(SAVED)
    memory.write_promises({"web/web.1": PROMISE})
    assert list(tmp_path.iterdir()) == []


def test_a_folder_that_refuses_is_an_error_of_ours(tmp_path: Path) -> None:
    """And it is tried again: nothing counts as kept that is not."""
    memory = FailoverStore(tmp_path, tmp_path / "gone")
    for _ in range(2):
        with pytest.raises(StoreError, match="cannot save the lease promises"):
            memory.write_promises({"web/web.1": PROMISE})


@pytest.mark.parametrize("content", [b"", b"{", b"[]", b"\xff"])
def test_damaged_promises_are_unknown_promises(tmp_path: Path, content: bytes) -> None:
    """The voter abstains, as after a reboot."""
    (tmp_path / PROMISES_FILE).write_bytes(content)
    assert FailoverStore(tmp_path, tmp_path).read_promises() is None
