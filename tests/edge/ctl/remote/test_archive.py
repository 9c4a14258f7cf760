"""Files go out as they are, and a stranger's come in below one name."""

import io
import os
import tarfile
from collections import deque
from pathlib import Path

import pytest

from edge.ctl.remote import archive
from edge.errors import ConfigError, WireError


class Pieces:
    """A stream whose other end is the same machine."""

    def __init__(self, content=b""):
        """Hold what an archive has."""
        self.waiting = deque([content] if content else [])

    def send(self, content):
        """Keep a piece."""
        self.waiting.append(content)

    def take(self):
        """Return the oldest one."""
        return self.waiting.popleft() if self.waiting else None


def packed(*members):
    """Return an archive that somebody made by hand."""
    held = io.BytesIO()
    with tarfile.open(fileobj=held, mode="w") as made:
        for name, kind, leads in members:
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode = kind, leads, 0o755
            content = b"new" if kind == tarfile.REGTYPE else b""
            member.size = len(content)
            made.addfile(member, io.BytesIO(content))
    return Pieces(held.getvalue())


def unpack(pieces, target):
    """Return what was left out."""
    return list(archive.unpack(pieces, target))


def test_a_folder_comes_out_as_it_went_in(tmp_path):
    """With odd names, links and rights."""
    source, names = tmp_path / "a", ("ü ' $(id)", "\n", "-rf", ":")
    (source / "deep" / "er").mkdir(parents=True)
    for name in names:
        (source / "deep" / name).write_bytes(os.urandom(70_000))
    (source / "run").touch(mode=0o750)
    (source / "link").symlink_to("deep/er")
    pieces = Pieces()
    archive.pack(source, "b", pieces)
    assert unpack(pieces, tmp_path / "b") == []
    for name in names:
        found = (tmp_path / "b" / "deep" / name).read_bytes()
        assert found == (source / "deep" / name).read_bytes()
    assert (tmp_path / "b" / "run").stat().st_mode & 0o777 == 0o750
    assert (tmp_path / "b" / "link").readlink() == Path("deep/er")


def test_a_file_gets_the_name_that_was_asked_for(tmp_path):
    """And replaces what had it."""
    (tmp_path / "new").write_text("old")
    unpack(packed(("hosts", tarfile.REGTYPE, "")), tmp_path / "new")
    assert (tmp_path / "new").read_text() == "new"
    assert [each.name for each in tmp_path.iterdir()] == ["new"]


@pytest.mark.parametrize("leads", ["/etc/passwd", "../up", "a/../../up", "b/../../.."])
def test_links_that_lead_out_are_left_out(tmp_path, leads):
    """And told, for somebody may miss them."""
    pieces = packed(("a", tarfile.DIRTYPE, ""), ("a/b", tarfile.SYMTYPE, leads))
    assert "outside the copy" in unpack(pieces, tmp_path / "a")[0]
    assert list((tmp_path / "a").iterdir()) == []


def test_nothing_is_written_through_a_link(tmp_path):
    """Several that stay inside may lead out together."""
    (tmp_path / "safe").mkdir()
    pieces = packed(
        ("a", tarfile.DIRTYPE, ""), ("a/s", tarfile.SYMTYPE, "."), ("a/s/file", tarfile.REGTYPE, "")
    )
    with pytest.raises(WireError, match="contains a symlink"):
        unpack(pieces, tmp_path / "safe")


@pytest.mark.parametrize("name", ["../up", "a/../../up", "a/../.."])
def test_names_that_lead_out_are_refused(tmp_path, name):
    """Whoever made such an archive wants something else than a copy."""
    with pytest.raises(WireError, match="outside the target"):
        unpack(packed((name, tarfile.REGTYPE, "")), tmp_path / "a")


def test_devices_do_not_travel(tmp_path):
    """Neither way."""
    source = tmp_path / "a"
    source.mkdir()
    os.mkfifo(source / "pipe")
    pieces = Pieces()
    archive.pack(source, "a", pieces)
    assert unpack(pieces, tmp_path / "b") == []
    found = packed(("a", tarfile.DIRTYPE, ""), ("a/null", tarfile.CHRTYPE, ""))
    assert "not a regular file" in unpack(found, tmp_path / "c")[0]


def test_half_an_archive_leaves_no_half_file(tmp_path):
    """The line broke."""
    pieces = Pieces()
    (tmp_path / "a").write_bytes(os.urandom(100_000))
    archive.pack(tmp_path / "a", "a", pieces)
    pieces.waiting = deque(list(pieces.waiting)[:2])
    with pytest.raises((WireError, ConfigError)):
        unpack(pieces, tmp_path / "b")
    assert [each.name for each in tmp_path.iterdir()] == ["a"]


def test_what_is_not_there_cannot_be_copied(tmp_path):
    """The path is named."""
    with pytest.raises(ConfigError, match="no such file"):
        archive.pack(tmp_path / "x", "x", Pieces())


@pytest.mark.parametrize("destination", ["d/up/../private.txt", "../a/private.txt"])
def test_a_link_that_only_seems_to_stay_inside_is_left_out(tmp_path, destination):
    """It leaves through another link, or by the name the folder had on the device."""
    pieces = packed(
        ("a", tarfile.DIRTYPE, ""),
        ("a/d", tarfile.DIRTYPE, ""),
        ("a/d/up", tarfile.SYMTYPE, ".."),
        ("a/notes", tarfile.SYMTYPE, destination),
    )
    (left_out,) = unpack(pieces, tmp_path / "saved")
    assert left_out.startswith("a/notes")
    assert not (tmp_path / "saved/notes").is_symlink()
    assert (tmp_path / "saved/d/up").resolve() == tmp_path / "saved"


def test_a_hard_link_copies_only_a_file_of_the_copy(tmp_path):
    """A symlink in the target folder must not bring a local file's content in."""
    saved = tmp_path / "saved"
    saved.mkdir()
    (tmp_path / "private.txt").write_text("private")
    (saved / "notes").symlink_to("../private.txt")
    pieces = packed(
        ("a", tarfile.DIRTYPE, ""),
        ("a/file", tarfile.REGTYPE, ""),
        ("a/twin", tarfile.LNKTYPE, "a/file"),
        ("a/stolen", tarfile.LNKTYPE, "a/notes"),
    )
    (left_out,) = unpack(pieces, saved)
    assert left_out.startswith("a/stolen")
    assert not (saved / "stolen").exists()
    assert (saved / "twin").read_text() == "new"
