"""The key of a token is in its join file alone: it is written first, and privately."""

import stat
import subprocess
import sys
from pathlib import Path

import pytest

from edge.ctl.home import join_file_output
from edge.errors import RequestError, StoreError, Unreachable

PRINT = "from edge.ctl.home import outlet; outlet.printed('seed', 'v-1')"


def test_the_file_is_there_before_the_token_is_handed_in(tmp_path):
    """A full disk is noticed while there is no token yet."""
    path = tmp_path / "join.toml"
    with join_file_output.write_during_submit(path, "seed", "v-1"):
        assert path.read_text() == "seed"
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert path.read_text() == "seed"


def test_where_nothing_can_be_written_no_token_is_handed_in(tmp_path):
    """Nor over somebody's file."""
    path = tmp_path / "join.toml"
    path.write_text("another")
    with (
        pytest.raises(StoreError, match="it already exists"),
        join_file_output.write_during_submit(path, "seed", "v-1"),
    ):
        pytest.fail("handed in")
    assert path.read_text() == "another"


@pytest.mark.parametrize(
    ("error", "is_unclear"),
    [
        (RequestError(403, "not-authorised", "no"), False),
        (Unreachable("no answer"), True),
        (KeyboardInterrupt(), True),
    ],
)
def test_a_token_that_was_not_taken_leaves_no_file(tmp_path, capsys, error, is_unclear):
    """Devices would be refused; where the hub may have it, that is said."""
    with (
        pytest.raises(type(error)),
        join_file_output.write_during_submit(tmp_path / "join.toml", "seed", "v-1"),
    ):
        raise error
    assert list(tmp_path.iterdir()) == []
    assert ("v-1" in capsys.readouterr().err) is is_unclear


@pytest.mark.parametrize(("mode", "is_said"), [(0o600, False), (0o644, True)])
def test_a_file_that_others_can_read_is_told(tmp_path, mode, is_said):
    """`> join.toml` under the usual umask; what is printed stays the same."""
    path = tmp_path / "join.toml"
    path.touch(mode=mode)
    path.chmod(mode)
    with path.open("w") as out:
        done = subprocess.run(
            [sys.executable, "-c", PRINT], stdout=out, stderr=subprocess.PIPE, check=True, text=True
        )
    assert path.read_text() == "seed"
    assert (f"chmod 600 {path}" in done.stderr) is is_said


def test_a_key_that_was_lost_on_the_way_is_told():
    """The token is at the hub by then."""
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-c", PRINT],
            stdout=full,
            stderr=subprocess.PIPE,
            check=False,
            text=True,
        )
    assert "edgectl token revoke v-1" in done.stderr
