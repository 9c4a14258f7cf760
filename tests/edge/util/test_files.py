"""Atomic file writes; power cuts on a real disk are tested in tests/integration."""

import errno
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import StoreError
from edge.util import files

NOBODY = 65534
SIZE_LIMIT = 100
WRITE_TOO_MUCH = f"""
import resource, sys
from pathlib import Path
from edge.util import files
from edge.errors import StoreError
resource.setrlimit(resource.RLIMIT_FSIZE, ({SIZE_LIMIT}, {SIZE_LIMIT}))
try:
    files.write(Path(sys.argv[1]), bytes({SIZE_LIMIT} * 2))
except StoreError as error:
    print(error)
"""


@given(st.binary(max_size=500), st.binary(max_size=500))
def test_reads_back_the_last_content_written(tmp_path_factory, first, second):
    path = tmp_path_factory.mktemp("files") / "a"
    for content in (first, second):
        files.write(path, content)
        assert files.read(path, at_most=500) == content


def test_write_volatile_replaces_the_whole_file(tmp_path):
    path = f"{tmp_path}/a.lease"
    for content in (b"a long line", b"short"):
        files.write_without_fsync(path, content)
        assert files.read_small_file_or_empty(path) == content.decode()
    assert [each.name for each in tmp_path.iterdir()] == ["a.lease"]
    with pytest.raises(StoreError, match="cannot write"):
        files.write_without_fsync(f"{tmp_path}/gone/a.lease", b"")


def test_read_small_returns_the_whole_file_or_empty_on_errors(tmp_path):
    (tmp_path / "long").write_text("a" * 3 * files.READ_CHUNK_BYTES)
    assert files.read_small_file_or_empty(f"{tmp_path}/long") == "a" * 3 * files.READ_CHUNK_BYTES
    assert files.read_small_file_or_empty(f"{tmp_path}/gone") == ""
    assert files.read_small_file_or_empty(str(tmp_path)) == ""
    assert "State:" in files.read_small_file_or_empty("/proc/self/status")


def test_creates_missing_parent_folders_as_private(tmp_path):
    files.write(tmp_path / "a" / "b" / "file", b"x")
    assert stat.S_IMODE((tmp_path / "a" / "b").stat().st_mode) == files.PRIVATE_FOLDER_MODE


@pytest.mark.parametrize("mode", [files.PRIVATE_MODE, 0o644, 0o400])
def test_sets_the_mode_regardless_of_umask(tmp_path, mode):
    path = tmp_path / "file"
    before = os.umask(0o777)
    try:
        files.write(path, b"x", mode=mode)
    finally:
        os.umask(before)
    assert stat.S_IMODE(path.stat().st_mode) == mode


def test_replaces_a_symlink_instead_of_following_it(tmp_path):
    """A planted symlink must not redirect a key."""
    target, link = tmp_path / "target", tmp_path / "link"
    target.write_bytes(b"kept")
    link.symlink_to(target)
    files.write(link, b"new")
    assert target.read_bytes() == b"kept"
    assert not link.is_symlink()


def test_a_failed_write_keeps_the_old_content_and_no_temporary_file(tmp_path):
    path = tmp_path / "file"
    files.write(path, b"old")
    output = subprocess.run(
        [sys.executable, "-c", WRITE_TOO_MUCH, str(path)],
        capture_output=True,
        check=True,
        text=True,
    ).stdout
    assert output.startswith(f"cannot write {path}: ")
    assert files.read(path, at_most=SIZE_LIMIT) == b"old"
    assert [each.name for each in tmp_path.iterdir()] == ["file"]


def test_an_unexpected_exception_leaves_no_temporary_file(tmp_path):
    with pytest.raises(TypeError):
        files.write(tmp_path / "file", "text")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("where", ["file/below", "folder"])
def test_an_unwritable_path_raises_store_error(tmp_path, where):
    (tmp_path / "file").write_bytes(b"x")
    (tmp_path / "folder").mkdir()
    with pytest.raises(StoreError, match="cannot write"):
        files.write(tmp_path / where, b"x")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "folder"]


def test_reading_a_missing_file_returns_none(tmp_path):
    assert files.read(tmp_path / "file", at_most=1) is None
    assert files.read(tmp_path / "no" / "file", at_most=1) is None


@pytest.mark.parametrize(("size", "is_fine"), [(10, True), (11, False)])
def test_read_enforces_the_size_limit(tmp_path, size, is_fine):
    path = tmp_path / "file"
    path.write_bytes(bytes(size))
    if is_fine:
        assert files.read(path, at_most=10) == bytes(size)
    else:
        with pytest.raises(StoreError, match="larger than 10 bytes"):
            files.read(path, at_most=10)


def test_reading_a_folder_raises_store_error(tmp_path):
    with pytest.raises(StoreError, match="cannot read"):
        files.read(tmp_path, at_most=1)


def test_a_permission_error_suggests_sudo(tmp_path):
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


def test_remove_is_idempotent(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"x")
    files.remove(path)
    files.remove(path)
    files.remove(tmp_path / "no" / "file")
    assert not path.exists()


def test_remove_refuses_a_folder(tmp_path):
    with pytest.raises(StoreError, match="cannot remove"):
        files.remove(tmp_path)


def test_remove_temporary_deletes_only_temporary_files(tmp_path):
    kept = [tmp_path / name for name in ("file", ".hidden", "x.part")]
    for each in kept:
        each.write_bytes(b"x")
    (tmp_path / f".file.abcdefgh{files.TEMPORARY_SUFFIX}").write_bytes(b"half")
    files.remove_temporary_files(tmp_path)
    files.remove_temporary_files(tmp_path / "nowhere")
    assert sorted(tmp_path.iterdir()) == sorted(kept)


def test_remove_temporary_raises_store_error_on_failure(tmp_path):
    (tmp_path / f".file.x{files.TEMPORARY_SUFFIX}").mkdir()
    with pytest.raises(StoreError, match="cannot clean"):
        files.remove_temporary_files(tmp_path)


def test_make_folder_keeps_the_mode_of_an_existing_folder(tmp_path):
    """An administrator may have given a group access on purpose."""
    folder: Path = tmp_path / "a"
    folder.mkdir(mode=0o755)
    files.make_folder(folder)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o755
    files.make_folder(folder / "b" / "c", mode=0o750)
    assert stat.S_IMODE((folder / "b" / "c").stat().st_mode) == 0o750


def test_create_writes_a_private_file(tmp_path):
    files.create(tmp_path / "new", b"x")
    assert (tmp_path / "new").read_bytes() == b"x"
    assert stat.S_IMODE((tmp_path / "new").stat().st_mode) == files.PRIVATE_MODE
    assert [each.name for each in tmp_path.iterdir()] == ["new"]


def test_create_refuses_an_existing_file_or_dangling_symlink(tmp_path):
    (tmp_path / "file").write_bytes(b"kept")
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")
    for name in ("file", "link"):
        with pytest.raises(StoreError, match="it already exists"):
            files.create(tmp_path / name, b"x")
    assert (tmp_path / "file").read_bytes() == b"kept"
    assert sorted(each.name for each in tmp_path.iterdir()) == ["file", "link"]


def test_create_does_not_make_parent_folders(tmp_path):
    """The user may have mistyped a mount point."""
    with pytest.raises(StoreError, match="No such file or directory"):
        files.create(tmp_path / "usbb" / "file", b"x")
    assert list(tmp_path.iterdir()) == []


def test_rename_no_replace_works_without_hard_links(tmp_path):
    """FAT on a USB stick has none."""

    def refuse(*_):
        raise PermissionError

    for name, content in (("a", b"1"), ("b", b"2")):
        (tmp_path / name).write_bytes(content)
    files.rename_no_replace(tmp_path / "a", tmp_path / "new", refuse)
    assert (tmp_path / "new").read_bytes() == b"1"
    with pytest.raises(FileExistsError):
        files.rename_no_replace(tmp_path / "b", tmp_path / "new", refuse)
    assert (tmp_path / "new").read_bytes() == b"1"


@pytest.mark.parametrize("output", [None, b"1", b"2\n", b"\0\0", b""])
def test_check_format_accepts_a_supported_or_unreadable_number(tmp_path, output):
    if output is not None:
        (tmp_path / files.FORMAT_FILE).write_bytes(output)
    assert files.check_state_format_version(tmp_path, 2, "edge-node") is None


def test_check_format_rejects_a_newer_format_and_names_both_numbers(tmp_path):
    (tmp_path / files.FORMAT_FILE).write_bytes(b"12\n")
    expected = rf"{tmp_path}: it has format 12, but this edge-node supports only 2; .*newer release"
    with pytest.raises(StoreError, match=expected):
        files.check_state_format_version(tmp_path, 2, "edge-node")


def test_a_folder_has_one_lock_holder_at_a_time(tmp_path: Path) -> None:
    second = files.lock_folder(tmp_path, wait=False)
    with files.lock_folder(tmp_path), pytest.raises(BlockingIOError), second:
        pass
    with files.lock_folder(tmp_path, wait=False):
        pass


@pytest.mark.parametrize("code", [errno.EROFS, errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("write", [files.write, files.create])
def test_only_a_full_disk_gets_the_advice_to_free_space(tmp_path, monkeypatch, write, code):
    def fail(_descriptor):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(StoreError) as raised:
        write(tmp_path / "file", b"x")
    assert ("free space" in str(raised.value)) == (code == errno.ENOSPC)
