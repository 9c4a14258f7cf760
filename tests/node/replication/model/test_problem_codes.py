"""The codes of failed syncs."""

import errno
import os

import pytest

from edge.errors import RuntimeFailure, StoreError
from node.replication.engine.copy_store import NoSpaceError
from node.replication.model import problem_codes

NO_POINT = "cannot keep a restore point, so syncs wait until the workload is healthy"


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("not enough disk space: only 3 inodes are free", "no-space"),
        ("No space left on device", "no-space"),
        (f"{NO_POINT}: not enough disk space: only 3 inodes are free", "no-space-for-point"),
        (f"{NO_POINT}: the disk was too full to keep it", "no-space-for-point"),
        (f"{NO_POINT}: Input/output error", "no-point"),
        ("Input/output error", ""),
    ],
)
def test_understands_the_errors_of_released_standbys(text, code):
    assert problem_codes.parse_peer_error(text) == code


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (NoSpaceError("any wording"), "no-space"),
        (OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)), "no-space"),
        (RuntimeFailure("mkdir /volumes/data: no space left on device"), "no-space"),
        (OSError(errno.EIO, os.strerror(errno.EIO)), ""),
        (StoreError(f"the point was dropped: {problem_codes.NO_SPACE_FOR_POINT}"), ""),
    ],
)
def test_an_error_keeps_its_code_when_it_is_wrapped(error, code):
    wrapper = StoreError("cannot promote")
    wrapper.__cause__ = error
    assert problem_codes.classify(error) == problem_codes.classify(wrapper) == code
