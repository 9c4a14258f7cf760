"""The device's key file."""

import pytest

from edge.errors import StoreError
from node.device import identity
from tests.support.builders import seed


def test_keys_round_trip(tmp_path):
    built = identity.create(tmp_path / "keys.json", lambda _: seed("x"))
    again = identity.load(tmp_path / "keys.json")
    assert again is not None
    assert (again.device, again.public) == (built.device, built.public)


def test_key_file_is_private(tmp_path):
    identity.create(tmp_path / "keys.json", lambda _: seed("x"))
    assert (tmp_path / "keys.json").stat().st_mode & 0o777 == 0o600


def test_missing_file_means_no_identity(tmp_path):
    assert identity.load(tmp_path / "keys.json") is None


@pytest.mark.parametrize("content", [b"", b"{}", b'{"sign":"!"}'])
def test_damaged_key_file_is_an_error(tmp_path, content):
    """New keys would make it a different device."""
    (tmp_path / "keys.json").write_bytes(content)
    with pytest.raises(StoreError, match="damaged"):
        identity.load(tmp_path / "keys.json")
