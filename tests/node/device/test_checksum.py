"""State files with a checksum trailer."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import StoreError
from node.device import checksum


@pytest.mark.parametrize("content", [b"", b"{}", bytes(1000)])
def test_content_round_trips(tmp_path, content):
    checksum.write(tmp_path / "file", content)
    assert checksum.read_and_verify(tmp_path / "file", at_most=1000) == content


def test_missing_file_reads_as_none(tmp_path):
    assert checksum.read_and_verify(tmp_path / "file", at_most=10) is None


@given(st.integers(min_value=0), st.integers(0, 7))
def test_detects_any_flipped_bit(tmp_path_factory, offset, bit):
    path = tmp_path_factory.mktemp("checked") / "file"
    checksum.write(path, b'{"floor":1795420230.2,"counter":[3]}')
    data = bytearray(path.read_bytes())
    data[offset % len(data)] ^= 1 << bit
    path.write_bytes(data)
    with pytest.raises(StoreError, match="damaged"):
        checksum.read_and_verify(path, at_most=100)


@pytest.mark.parametrize("length", [0, 1, 72, 80])
def test_detects_a_truncated_file(tmp_path, length):
    checksum.write(tmp_path / "file", b"0123456789")
    data = (tmp_path / "file").read_bytes()
    (tmp_path / "file").write_bytes(data[:length])
    with pytest.raises(StoreError):
        checksum.read_and_verify(tmp_path / "file", at_most=10)
