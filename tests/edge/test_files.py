"""Old content or new, never half; what the disk does then is in tests/integration."""

import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import files
from edge.errors import StoreError

NOBODY = 65534
ROOM = 100
WRITE_TOO_MUCH = f"""
import resource, sys
from pathlib import Path
from edge import files
from edge.errors import StoreError
resource.setrlimit(resource.RLIMIT_FSIZE, ({ROOM}, {ROOM}))
try:
    files.write(Path(sys.argv[1]), bytes({ROOM} * 2))
except StoreError as error:
    print(error)
"""


@given(st.binary(max_size=500), st.binary(max_size=500))
def test_the_newest_content_is_read_back(tmp_path_factory, first, second):
    """Written, written over, read."""
    path = tmp_path_factory.mktemp("files") / "a"
    for content in (first, second):
        files.write(path, content)
        assert files.read(path, at_most=500) == content


def test_what_a_reboot_may_forget_is_replaced_whole_too(tmp_path):
    """And what could not be written leaves what was there."""
    path = f"{tmp_path}/a.lease"
    for content in (b"a long line", b"short"):
        files.write_volatile(path, content)
        assert files.read_small(path) == content.decode()
    assert [each.name for each in tmp_path.iterdir()] == ["a.lease"]
    with pytest.raises(StoreError, match="cannot write"):
        files.write_volatile(f"{tmp_path}/gone/a.lease", b"")


def test_a_glance_at_what_is_not_there_shows_nothing(tmp_path):
    """A process may have ended; what is there is shown whole."""
    (tmp_path / "long").write_text("a" * 3 * files.READ_CHUNK_BYTES)
    assert files.read_small(f"{tmp_path}/long") == "a" * 3 * files.READ_CHUNK_BYTES
    assert files.read_small(f"{tmp_path}/gone") == ""
    assert files.read_small(str(tmp_path)) == ""
    assert "State:" in files.read_small("/proc/self/status")


def test_folders_on_the_way_are_made_private(tmp_path):
    """Only this user looks into them."""
    files.write(tmp_path / "a" / "b" / "file", b"x")
    assert stat.S_IMODE((tmp_path / "a" / "b").stat().st_mode) == files.PRIVATE_FOLDER_MODE


@pytest.mark.parametrize("mode", [files.PRIVATE_MODE, 0o644, 0o400])
def test_a_file_has_its_mode_from_the_first_moment(tmp_path, mode):
    """And is private unless asked for otherwise; the umask has no say."""
    path = tmp_path / "file"
    before = os.umask(0o777)
    try:
        files.write(path, b"x", mode=mode)
    finally:
        os.umask(before)
    assert stat.S_IMODE(path.stat().st_mode) == mode


def test_writing_replaces_a_link_and_not_what_it_points_to(tmp_path):
    """A link somebody planted does not send a key elsewhere."""
    target, link = tmp_path / "target", tmp_path / "link"
    target.write_bytes(b"kept")
    link.symlink_to(target)
    files.write(link, b"new")
    assert target.read_bytes() == b"kept"
    assert not link.is_symlink()


def test_a_write_that_fails_leaves_the_old_content_and_no_litter(tmp_path):
    """Here the disk gives less than is needed."""
    path = tmp_path / "file"
    files.write(path, b"old")
    said = subprocess.run(
        [sys.executable, "-c", WRITE_TOO_MUCH, str(path)],
        capture_output=True,
        check=True,
        text=True,
    ).stdout
    assert said.startswith(f"cannot write {path}: ")
    assert files.read(path, at_most=ROOM) == b"old"
    assert [each.name for each in tmp_path.iterdir()] == ["file"]


def test_a_write_that_is_broken_off_leaves_no_litter(tmp_path):
    """Ctrl-C, or a bug of ours."""
    with pytest.raises(TypeError):
        files.write(tmp_path / "file", "text")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("where", ["file/below", "folder"])
def test_what_cannot_be_written_is_a_store_error(tmp_path, where):
    """Below a file, over a folder."""
    (tmp_path / "file").write_bytes(b"x")
    (tmp_path / "folder").mkdir()
    with pytest.raises(StoreError, match="cannot write"):
        files.write(tmp_path / where, b"x")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "folder"]


def test_what_is_not_there_is_none(tmp_path):
    """A first start is no error."""
    assert files.read(tmp_path / "file", at_most=1) is None
    assert files.read(tmp_path / "no" / "file", at_most=1) is None


@pytest.mark.parametrize(("size", "is_fine"), [(10, True), (11, False)])
def test_reading_is_capped(tmp_path, size, is_fine):
    """A file that grew beyond reason does not fill the memory."""
    path = tmp_path / "file"
    path.write_bytes(bytes(size))
    if is_fine:
        assert files.read(path, at_most=10) == bytes(size)
    else:
        with pytest.raises(StoreError, match="larger than 10 bytes"):
            files.read(path, at_most=10)


def test_a_folder_cannot_be_read(tmp_path):
    """A path that went wrong is named."""
    with pytest.raises(StoreError, match="cannot read"):
        files.read(tmp_path, at_most=1)


def test_who_may_not_read_is_told_who_may(tmp_path):
    """Most of what our programs keep is root's, and people forget `sudo`."""
    (tmp_path / "key").write_text("")
    (tmp_path / "key").chmod(0)
    me = os.geteuid()
    if me == 0:
        os.seteuid(NOBODY)
    try:
        with pytest.raises(StoreError, match="Permission denied; run this with sudo"):
            files.read(tmp_path / "key", at_most=1)
    finally:
        os.seteuid(me)


def test_removing_is_idempotent(tmp_path):
    """There, not there, and nothing there at all."""
    path = tmp_path / "file"
    path.write_bytes(b"x")
    files.remove(path)
    files.remove(path)
    files.remove(tmp_path / "no" / "file")
    assert not path.exists()


def test_a_folder_is_not_removed_as_a_file(tmp_path):
    """It would be somebody's mistake."""
    with pytest.raises(StoreError, match="cannot remove"):
        files.remove(tmp_path)


def test_sweeping_removes_what_an_interrupted_write_left(tmp_path):
    """And nothing else; a folder that is not there has nothing."""
    kept = [tmp_path / name for name in ("file", ".hidden", "x.part")]
    for each in kept:
        each.write_bytes(b"x")
    (tmp_path / f".file.abcdefgh{files.TEMPORARY_SUFFIX}").write_bytes(b"half")
    files.remove_temporary(tmp_path)
    files.remove_temporary(tmp_path / "nowhere")
    assert sorted(tmp_path.iterdir()) == sorted(kept)


def test_what_cannot_be_swept_is_a_store_error(tmp_path):
    """A folder under a temporary file's name."""
    (tmp_path / f".file.x{files.TEMPORARY_SUFFIX}").mkdir()
    with pytest.raises(StoreError, match="cannot clean"):
        files.remove_temporary(tmp_path)


def test_a_folder_that_is_there_stays_as_it_is(tmp_path):
    """Somebody may have opened it to a group on purpose."""
    folder: Path = tmp_path / "a"
    folder.mkdir(mode=0o755)
    files.make_folder(folder)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o755
    files.make_folder(folder / "b" / "c", mode=0o750)
    assert stat.S_IMODE((folder / "b" / "c").stat().st_mode) == 0o750


def test_a_new_file_is_private_and_whole(tmp_path):
    """Whatever the umask says."""
    files.create(tmp_path / "new", b"x")
    assert (tmp_path / "new").read_bytes() == b"x"
    assert stat.S_IMODE((tmp_path / "new").stat().st_mode) == files.PRIVATE_MODE
    assert [each.name for each in tmp_path.iterdir()] == ["new"]


def test_a_new_file_takes_nobody_s_place(tmp_path):
    """Neither a file's nor a link's that leads nowhere yet."""
    (tmp_path / "file").write_bytes(b"kept")
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")
    for name in ("file", "link"):
        with pytest.raises(StoreError, match="it already exists"):
            files.create(tmp_path / name, b"x")
    assert (tmp_path / "file").read_bytes() == b"kept"
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "link"]


def test_a_new_file_makes_no_folders(tmp_path):
    """A person mistyped the name of a disk."""
    with pytest.raises(StoreError, match="No such file or directory"):
        files.create(tmp_path / "usbb" / "file", b"x")
    assert list(tmp_path.iterdir()) == []


def test_a_new_file_on_a_disk_without_links(tmp_path):
    """A stick with FAT: there as well nobody loses a file."""

    def refuse(*_):
        raise PermissionError

    for name, content in (("a", b"1"), ("b", b"2")):
        (tmp_path / name).write_bytes(content)
    files.rename_no_replace(tmp_path / "a", tmp_path / "new", refuse)
    assert (tmp_path / "new").read_bytes() == b"1"
    with pytest.raises(FileExistsError):
        files.rename_no_replace(tmp_path / "b", tmp_path / "new", refuse)
    assert (tmp_path / "new").read_bytes() == b"1"


@pytest.mark.parametrize("said", [None, b"1", b"2\n", b"\0\0", b""])
def test_a_folder_that_the_program_reads_is_taken(tmp_path, said):
    """Without a number it is the first; a worn-out block says nothing."""
    if said is not None:
        (tmp_path / files.FORMAT_FILE).write_bytes(said)
    assert files.check_format(tmp_path, 2, "edge-node") is None


def test_a_newer_releases_folder_is_refused_with_both_numbers(tmp_path):
    """And with what to do."""
    (tmp_path / files.FORMAT_FILE).write_bytes(b"12\n")
    told = rf"{tmp_path}: it has format 12, this edge-node reads 2; .*newer release"
    with pytest.raises(StoreError, match=told):
        files.check_format(tmp_path, 2, "edge-node")
