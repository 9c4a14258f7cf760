"""Packing local files, and safely unpacking untrusted archives."""

import io
import os
import resource
import subprocess
import tarfile
from collections import deque
from pathlib import Path

import pytest

from edge.errors import ConfigError, WireError
from edge.tools.ctl.remote import archive, file_batch


class LoopbackStream:
    """A stream that returns what was sent to it."""

    def __init__(self, content=b""):
        self.waiting = deque([content] if content else [])

    def send(self, content):
        self.waiting.append(content)

    def take(self):
        return self.waiting.popleft() if self.waiting else None


def packed(*members):
    """Return a stream with a hand-made archive."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, kind, link_target in members:
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode = kind, link_target, 0o755
            content = b"new" if kind == tarfile.REGTYPE else b""
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return LoopbackStream(buffer.getvalue())


def unpack(stream, target):
    """Unpack a stream and return the messages for skipped entries."""
    return list(archive.unpack(stream, target))


def test_folder_round_trips_with_odd_names_links_and_modes(tmp_path):
    source, names = tmp_path / "a", ("ü ' $(id)", "\n", "-rf", ":")
    (source / "deep" / "er").mkdir(parents=True)
    for name in names:
        (source / "deep" / name).write_bytes(os.urandom(70_000))
    (source / "run").touch(mode=0o750)
    (source / "link").symlink_to("deep/er")
    stream = LoopbackStream()
    archive.pack(source, "b", stream)
    assert unpack(stream, tmp_path / "b") == []
    for name in names:
        actual = (tmp_path / "b" / "deep" / name).read_bytes()
        assert actual == (source / "deep" / name).read_bytes()
    assert (tmp_path / "b" / "run").stat().st_mode & 0o777 == 0o750
    assert (tmp_path / "b" / "link").readlink() == Path("deep/er")


def test_file_replaces_the_target_under_its_name(tmp_path):
    (tmp_path / "new").write_text("old")
    unpack(packed(("hosts", tarfile.REGTYPE, "")), tmp_path / "new")
    assert (tmp_path / "new").read_text() == "new"
    assert [each.name for each in tmp_path.iterdir()] == ["new"]


@pytest.mark.parametrize("link_target", ["/etc/passwd", "../up", "a/../../up", "b/../../.."])
def test_skips_a_symlink_that_points_outside(tmp_path, link_target):
    stream = packed(("a", tarfile.DIRTYPE, ""), ("a/b", tarfile.SYMTYPE, link_target))
    assert "outside the copy" in unpack(stream, tmp_path / "a")[0]
    assert list((tmp_path / "a").iterdir()) == []


def test_never_writes_through_a_symlink(tmp_path):
    """Several symlinks that each stay inside can lead outside together."""
    (tmp_path / "safe").mkdir()
    stream = packed(
        ("a", tarfile.DIRTYPE, ""), ("a/s", tarfile.SYMTYPE, "."), ("a/s/file", tarfile.REGTYPE, "")
    )
    with pytest.raises(WireError, match="contains a symlink"):
        unpack(stream, tmp_path / "safe")


@pytest.mark.parametrize("name", ["../up", "a/../../up", "a/../.."])
def test_rejects_a_path_outside_the_target(tmp_path, name):
    with pytest.raises(WireError, match="outside the target"):
        unpack(packed((name, tarfile.REGTYPE, "")), tmp_path / "a")


def test_skips_special_files_in_both_directions(tmp_path):
    source = tmp_path / "a"
    source.mkdir()
    os.mkfifo(source / "pipe")
    stream = LoopbackStream()
    archive.pack(source, "a", stream)
    assert unpack(stream, tmp_path / "b") == []
    actual = packed(("a", tarfile.DIRTYPE, ""), ("a/null", tarfile.CHRTYPE, ""))
    assert "not a regular file" in unpack(actual, tmp_path / "c")[0]


def test_truncated_archive_leaves_no_partial_file(tmp_path):
    stream = LoopbackStream()
    (tmp_path / "a").write_bytes(os.urandom(3 * archive.BLOCK_SIZE))
    archive.pack(tmp_path / "a", "a", stream)
    stream.waiting = deque(list(stream.waiting)[:2])
    with pytest.raises((WireError, ConfigError)):
        unpack(stream, tmp_path / "b")
    assert [each.name for each in tmp_path.iterdir()] == ["a"]


def test_reports_a_missing_source(tmp_path):
    with pytest.raises(ConfigError, match="no such file"):
        archive.pack(tmp_path / "x", "x", LoopbackStream())


@pytest.mark.parametrize("destination", ["d/up/../private.txt", "../a/private.txt"])
def test_skips_a_symlink_that_escapes_indirectly(tmp_path, destination):
    """It escapes through another link, or by the folder's name on the device."""
    stream = packed(
        ("a", tarfile.DIRTYPE, ""),
        ("a/d", tarfile.DIRTYPE, ""),
        ("a/d/up", tarfile.SYMTYPE, ".."),
        ("a/notes", tarfile.SYMTYPE, destination),
    )
    (left_out,) = unpack(stream, tmp_path / "saved")
    assert left_out.startswith("a/notes")
    assert not (tmp_path / "saved/notes").is_symlink()
    assert (tmp_path / "saved/d/up").resolve() == tmp_path / "saved"


def test_hard_link_copies_only_a_file_from_the_archive(tmp_path):
    """A symlink in the target folder must not bring in a local file's content."""
    saved = tmp_path / "saved"
    saved.mkdir()
    (tmp_path / "private.txt").write_text("private")
    (saved / "notes").symlink_to("../private.txt")
    stream = packed(
        ("a", tarfile.DIRTYPE, ""),
        ("a/file", tarfile.REGTYPE, ""),
        ("a/twin", tarfile.LNKTYPE, "a/file"),
        ("a/stolen", tarfile.LNKTYPE, "a/notes"),
    )
    (left_out,) = unpack(stream, saved)
    assert left_out.startswith("a/stolen")
    assert not (saved / "stolen").exists()
    assert (saved / "twin").read_text() == "new"


def test_pack_lists_what_it_skips(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (skipped,) = archive.pack(tmp_path, "top", LoopbackStream())
    assert "top/pipe" in skipped


@pytest.mark.parametrize("length", [0, 512, 1024, 1536])
def test_truncated_archive_is_not_restored(tmp_path, length):
    whole = packed(("a", tarfile.REGTYPE, ""), ("b", tarfile.REGTYPE, "")).take()
    path = tmp_path / "saved.tar"
    path.write_bytes(whole)
    archive.require_complete_tar(path)
    path.write_bytes(whole[:length])
    with pytest.raises(ConfigError):
        archive.require_complete_tar(path)


def test_interrupted_save_keeps_the_previous_archive(tmp_path):
    class Broken(LoopbackStream):
        def take(self):
            if not self.waiting:
                raise WireError("the connection broke")
            return super().take()

    path = tmp_path / "saved.tar"
    path.write_bytes(b"first")
    with pytest.raises(WireError):
        archive.save(Broken(bytes(100_000)), path)
    assert [(e.name, e.read_bytes()) for e in tmp_path.iterdir()] == [("saved.tar", b"first")]


def chunked(content):
    """Return a stream that begins with empty keepalive chunks."""
    stream = LoopbackStream()
    stream.waiting += [b"", b"", *(content[at : at + 700] for at in range(0, len(content), 700))]
    return stream


def test_save_keeps_every_byte_including_runs_of_zeros(tmp_path):
    (tmp_path / "data").write_bytes(bytes(50_000) + b"x" + bytes(50_000))
    archive.pack(tmp_path / "data", "data", sent := LoopbackStream())
    archive.save(chunked(whole := b"".join(sent.waiting)), tmp_path / "saved.tar")
    assert (tmp_path / "saved.tar").read_bytes() == whole


@pytest.mark.parametrize("length", [0, 300, 512, 1024, 1536, 2048, 2560])
def test_truncated_archive_is_not_saved_even_if_the_call_succeeds(tmp_path, length):
    whole = packed(("a", tarfile.REGTYPE, ""), ("b", tarfile.REGTYPE, "")).take()
    with pytest.raises(WireError):
        archive.save(chunked(whole[:length]), tmp_path / "saved.tar")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("length", [512, 700, 1024, 1536, 2048])
def test_truncated_archive_is_not_unpacked_even_if_the_call_succeeds(tmp_path, length):
    whole = packed(*((name, tarfile.DIRTYPE, "") for name in ("a", "a/b", "a/c")))
    with pytest.raises(WireError):
        unpack(chunked(whole.take()[:length]), tmp_path / "copy")


def test_a_damaged_header_does_not_end_an_archive_silently(tmp_path):
    whole = packed(("a", tarfile.DIRTYPE, ""), ("a/b", tarfile.REGTYPE, "")).take()
    with pytest.raises(WireError):
        unpack(LoopbackStream(whole.replace(b"a/b", b"a/x")), tmp_path / "copy")


def test_output_of_a_call_that_fails_at_its_end_cannot_be_restored(tmp_path):
    class Failing(LoopbackStream):
        def take(self):
            if not self.waiting:
                raise WireError("the snapshot failed")
            return super().take()

    path = tmp_path / "stdout"
    with path.open("wb") as file, pytest.raises(WireError):
        archive.receive(Failing(packed(("a", tarfile.REGTYPE, "")).take()), file.write)
    with pytest.raises(ConfigError):
        archive.require_complete_tar(path)


def test_save_does_not_replace_a_pipe(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(ConfigError):
        archive.save(packed(), tmp_path / "pipe")
    assert (tmp_path / "pipe").is_fifo()


def test_excluded_names_are_left_out_at_any_depth(tmp_path):
    for name in (".git/config", "sub/.git", "sub/.gitignore"):
        (tmp_path / "a" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "a" / name).touch()
    archive.pack(tmp_path / "a", ".", stream := LoopbackStream(), (".git",))
    with tarfile.open(fileobj=io.BytesIO(b"".join(stream.waiting))) as tar:
        assert tar.getnames() == [".", "./sub", "./sub/.gitignore"]


FOLDER = (("a", tarfile.DIRTYPE, ""), ("a/first", tarfile.REGTYPE, ""))


def test_a_complete_download_is_merged_into_a_folder(tmp_path):
    (tmp_path / "kept").write_text("old")
    (tmp_path / "first").write_text("old")
    archive.unpack_complete(packed(*FOLDER), tmp_path)
    assert {e.name: e.read_text() for e in tmp_path.iterdir()} == {"kept": "old", "first": "new"}


def test_a_download_whose_call_fails_at_the_end_writes_nothing(tmp_path):
    class FailingStream(LoopbackStream):
        def take(self):
            if not self.waiting:
                raise WireError("the backup is damaged")
            return super().take()

    with pytest.raises(WireError):
        archive.unpack_complete(FailingStream(packed(*FOLDER).take()), tmp_path / "copy")
    assert not list(tmp_path.iterdir())


def test_a_download_is_not_merged_through_a_symlink(tmp_path):
    for name in ("copy", "elsewhere"):
        (tmp_path / name).mkdir()
    (tmp_path / "copy/inner").symlink_to("../elsewhere")
    inner = (("a/inner", tarfile.DIRTYPE, ""), ("a/inner/file", tarfile.REGTYPE, ""))
    with pytest.raises(ConfigError):
        archive.unpack_complete(packed(*FOLDER, *inner), tmp_path / "copy")
    assert {each.name for each in tmp_path.rglob("*")} == {"copy", "elsewhere", "inner"}


@pytest.mark.parametrize("count", [1, file_batch.FILES_MAX])
def test_files_appear_only_after_they_are_synced(tmp_path, monkeypatch, count):
    def fail(_descriptor):
        assert not list(tmp_path.glob("[0-9]*"))
        raise OSError("the disk has failed")

    def write():
        with file_batch.FileBatch() as batch:
            for number in range(count):
                batch.copy([b"x"], f"{tmp_path}/{number}", 0o600)

    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        patch.setattr(file_batch.syscalls, "syncfs", fail)
        with pytest.raises(OSError, match="has failed"):
            write()
    assert not list(tmp_path.iterdir())
    write()
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"x"] * count


def test_many_files_are_unpacked_with_few_descriptors(tmp_path):
    files = [(f"a/{number}", tarfile.REGTYPE, "") for number in range(300)]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
    try:
        unpack(packed(("a", tarfile.DIRTYPE, ""), *files), tmp_path)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert len(list(tmp_path.iterdir())) == len(files)


def test_never_writes_through_a_symlink_at_a_path_that_was_checked_before(tmp_path):
    stream = packed(
        ("a", tarfile.DIRTYPE, ""),
        ("a/s/skipped", tarfile.FIFOTYPE, ""),
        ("a/s", tarfile.SYMTYPE, "."),
        ("a/s/file", tarfile.REGTYPE, ""),
    )
    with pytest.raises(WireError, match="contains a symlink"):
        unpack(stream, tmp_path / "a")


@pytest.mark.parametrize("tar_format", ["gnu", "posix"])
def test_sparse_files_and_long_names_of_gnu_tar_are_unpacked(tmp_path, tar_format):
    (source := tmp_path / "a").mkdir()
    (source / ("long" * 40)).write_bytes(b"long")
    with (source / "sparse").open("wb") as file:
        for offset in (100_000, 900_000):
            file.seek(offset)
            file.write(os.urandom(5000))
    (source / "z").write_bytes(b"last")
    command = ("tar", "c", "--sparse", "--sort=name", f"--format={tar_format}", "a")
    assert unpack(chunked(subprocess.check_output(command, cwd=tmp_path)), tmp_path / "b") == []
    subprocess.run(("diff", "-r", "a", "b"), cwd=tmp_path, check=True)


def test_an_upload_ends_with_the_end_marker_and_no_padding(tmp_path):
    (tmp_path / "a").write_bytes(b"x" * tarfile.BLOCKSIZE)
    archive.pack(tmp_path / "a", "a", stream := LoopbackStream())
    sent = b"".join(stream.waiting)
    assert sent[tarfile.BLOCKSIZE :] == b"x" * tarfile.BLOCKSIZE + archive.END_MARKER


def test_short_writes_lose_nothing(tmp_path, monkeypatch):
    write = os.write
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", lambda descriptor, content: write(descriptor, content[:1]))
        unpack(packed(("a", tarfile.REGTYPE, "")), tmp_path / "a")
    assert (tmp_path / "a").read_text() == "new"
