"""What one process learned reaches the other, once."""

from edge import envelope
from node.uplink import spool
from tests.support import builders as a

TRUST = a.signed(a.trusted())


def test_documents_are_taken_once(tmp_path):
    """The daemon judges them like any others."""
    spool.write_documents(tmp_path, [TRUST])
    assert envelope.unbundle(spool.take_documents(tmp_path)) == (TRUST,)
    assert spool.take_documents(tmp_path) == b""


def test_nothing_is_left_where_nobody_takes_it(tmp_path):
    """No daemon ran since the start, or there is no news."""
    spool.write_documents(tmp_path / "run", [TRUST])
    spool.write_documents(tmp_path, [])
    assert list(tmp_path.iterdir()) == []
