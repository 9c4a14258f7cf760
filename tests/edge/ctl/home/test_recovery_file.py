"""A recovery file lies in a drawer for years, so every later release must open it."""

from pathlib import Path

import pytest

from edge.ctl.home import keys, recovery_file

SAMPLE = Path(__file__).with_name("format-1.recovery")


@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
def test_a_copy_of_a_file_in_the_first_format_opens(tmp_path, newline):
    copy = tmp_path / "copy"
    copy.write_bytes(SAMPLE.read_bytes().replace(b"\n", newline))
    copy.chmod(0o755)  # as on a FAT drive
    with keys.reuse_passphrase("sample passphrase"):
        file = recovery_file.unlock(copy)
        root = keys.unlock_root_key(copy)
    assert file.entry in file.record.trusted_keys.operators
    assert root.public in file.record.trusted_keys.root.keys
