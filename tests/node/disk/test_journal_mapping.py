"""The mapping follows journald's current file, and outlasts its disk."""

from node.disk.journal_mapping import JournalMapping


def test_follows_growth_and_rotation_and_keeps_the_last_file(tmp_path):
    path = tmp_path / "system.journal"
    mapping = JournalMapping([str(tmp_path / "missing"), str(path)])
    assert mapping.content is None
    for content in (b"first", b"first and more"):
        path.write_bytes(content)
        mapping.refresh()
        assert mapping.content[:] == content
    path.rename(tmp_path / "archived.journal")
    path.write_bytes(b"the second one")
    mapping.refresh()
    path.unlink()
    mapping.refresh()
    assert mapping.content[:] == b"the second one"
