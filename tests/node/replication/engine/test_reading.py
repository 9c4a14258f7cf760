"""Reading folders that a container may be changing."""

import os

from node.replication.engine import reading
from node.replication.engine.applier import open_folder


def test_a_name_that_the_kernel_repeats_is_listed_once(tmp_path, monkeypatch):
    """A scan would take the file for new again, and not send the blocks that became zeros."""
    (tmp_path / os.fsdecode(b"\xff")).touch()
    names = [each.name for each in tmp_path.iterdir()]
    with open_folder(tmp_path) as descriptor, monkeypatch.context() as patch:
        patch.setattr(os, "listdir", lambda _: names * 2)
        assert [name for name, _ in reading.list_folder(descriptor, b"")] == [b"\xff"]
