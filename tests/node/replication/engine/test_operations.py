"""The checks and comparisons of single operations."""

import pytest

from edge.errors import WireError
from node.replication.engine import operations
from node.replication.engine.operations import BLOCK_BYTES, MAX_DEPTH, NAME_MAX_BYTES, Delete

VALID_NAMES = [b"a", b"...", b".a", b"..a", b"a..", b".\n", b"..\n", b"\xff", b"a" * NAME_MAX_BYTES]
INVALID_NAMES = [b"", b".", b"..", b"\0", b"a\0b", b"a" * (NAME_MAX_BYTES + 1)]
POSITIONS = [b"%b", b"%b/a", b"a/%b", b"a/%b/a"]


@pytest.mark.parametrize("position", POSITIONS)
def test_a_path_is_refused_only_if_one_of_its_names_is_invalid(position):
    for name in VALID_NAMES:
        operations.check_operation(Delete(position % name), ())
    for name in INVALID_NAMES:
        with pytest.raises(WireError):
            operations.check_operation(Delete(position % name), ())


def test_a_path_is_refused_if_it_is_too_deep():
    deepest = b"/".join([b"a"] * MAX_DEPTH)
    operations.check_operation(Delete(deepest), ())
    with pytest.raises(WireError):
        operations.check_operation(Delete(deepest + b"/a"), ())


@pytest.mark.parametrize(
    ("data", "blocks"),
    [
        (b"", []),
        (b"\0", []),
        (b"a" * (BLOCK_BYTES + 1), [(0, 2)]),
        (b"a" + bytes(2 * BLOCK_BYTES) + b"a", [(0, 1), (2, 3)]),
    ],
    ids=["empty", "zeros", "dense", "sparse"],
)
def test_only_the_blocks_with_data_of_a_new_chunk_are_changed(data, blocks):
    ranges = operations.changed_ranges(b"", operations.block_digests(data))
    assert ranges == [(start * BLOCK_BYTES, end * BLOCK_BYTES) for start, end in blocks]
