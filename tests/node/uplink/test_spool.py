"""The spool file between `edge-node renew` and the daemon."""

from edge import envelope
from node.uplink import spool
from tests.support import builders as a

TRUST = a.signed(a.trusted())


def test_documents_are_taken_once(tmp_path):
    spool.write_documents(tmp_path, [TRUST])
    assert envelope.unbundle(spool.read_and_delete_documents(tmp_path)) == (TRUST,)
    assert spool.read_and_delete_documents(tmp_path) == b""


def test_nothing_is_written_without_a_run_folder_or_documents(tmp_path):
    spool.write_documents(tmp_path / "run", [TRUST])
    spool.write_documents(tmp_path, [])
    assert list(tmp_path.iterdir()) == []
