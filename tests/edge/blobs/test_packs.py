"""Packs and deltas reproduce a blob exactly, and a damaged pack never yields wrong bytes."""

import io
import random
import tarfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.blobs import deltas, packs
from edge.blobs.image_index import sha256_digest
from edge.blobs.packs import PIECE_BYTES, Header, InvalidPackError, Piece, TruncatedPackError


def noise(seed, size):
    return random.Random(seed).randbytes(size)


def reader(blob):
    return lambda offset, length: blob[offset : offset + length]


def tar(files, mtime=0):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(data), mtime
            archive.addfile(member, io.BytesIO(data))
    return content.getvalue()


def whole(blob, first_piece=0):
    return b"".join(packs.pack_whole(reader(blob), len(blob), packs.FAST_LEVEL, first_piece))


def delta(blob, *bases):
    files = {sha256_digest(each): io.BytesIO(each) for each in bases}
    return b"".join(deltas.pack_delta(io.BytesIO(blob), files))


def pieces(pack, blob, *bases):
    readers = {sha256_digest(each): reader(each) for each in bases}
    parts = packs.unpack(io.BytesIO(pack), readers, len(blob))
    return packs.verify(parts, sha256_digest(blob), len(blob))


@pytest.mark.parametrize("size", [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1])
def test_whole_pack_round_trips(size):
    blob = noise(1, size)
    assert b"".join(pieces(whole(blob), blob)) == blob


def test_transfer_resumes_at_a_piece():
    blob = noise(1, 2 * PIECE_BYTES + 5)
    rest = packs.unpack(io.BytesIO(whole(blob, 1)), {}, len(blob), first_piece=1)
    assert b"".join(rest) == blob[PIECE_BYTES:]


def test_wrong_blob_is_never_yielded_completely():
    blob, received = noise(1, PIECE_BYTES + 9), []
    with pytest.raises(InvalidPackError):
        received.extend(pieces(whole(noise(2, len(blob))), blob))
    assert sum(map(len, received)) < len(blob)


def test_short_pack_is_reported_as_truncated():
    blob = noise(1, 5000)
    with pytest.raises(TruncatedPackError):
        list(pieces(whole(blob)[:-1], blob))


def test_delta_finds_renamed_moved_and_shifted_files():
    library, data, large = noise(1, 90_000), noise(2, 70_000), noise(3, 5 * PIECE_BYTES // 2)
    old = tar({"lib/blas-6bb31eeb.so.1": library, "a/data": data, "large": large})
    unrelated = tar({"other": b"x"})
    files = {"large": noise(4, 999) + large, "b/data": data, "lib/blas-77aa00ff.so.2": library}
    new = tar(files, mtime=7)
    pack = delta(new, unrelated, old)
    assert len(pack) < len(new) / 200
    assert b"".join(pieces(pack, new, old)) == new


def test_delta_of_a_blob_that_is_no_archive():
    old = noise(1, 100_000)
    new = old[:500] + b"changed" + old[500:]
    pack = delta(new, old)
    assert len(pack) < 500
    assert b"".join(pieces(pack, new, old)) == new


def test_delta_needs_an_offered_and_intact_base():
    old = noise(1, 100_000)
    new = old + b"more"
    pack = delta(new, old)
    with pytest.raises(InvalidPackError):
        list(pieces(pack, new))
    parts = packs.unpack(io.BytesIO(pack), {sha256_digest(old): reader(b"!" + old[1:])}, len(new))
    with pytest.raises(InvalidPackError):
        list(packs.verify(parts, sha256_digest(new), len(new)))


@pytest.mark.parametrize(
    "piece",
    [
        Piece((), packs.compress(bytes(50 * PIECE_BYTES), 1)),
        Piece(((0, 0, packs.PREFIX_MAX_BYTES + 1),), packs.compress(b"blob", 1)),
        Piece(((0, 0, 1),) * (packs.RANGES_MAX + 1), packs.compress(b"blob", 1)),
        Piece(((1, 0, 1),), packs.compress(b"blob", 1)),
        Piece(((0, -1, 1),), packs.compress(b"blob", 1)),
        Piece((), packs.compress(b"blob", 1) + b"extra"),
    ],
    ids=["bomb", "long prefix", "many ranges", "unlisted base", "negative", "trailing data"],
)
def test_piece_beyond_a_limit_is_refused(piece):
    pack = packs.encode_record(Header((sha256_digest(b"base"),))) + packs.encode_record(piece)
    with pytest.raises(InvalidPackError):
        list(pieces(pack, b"blob", b"base"))


BASE = tar({"a": noise(1, 3000), "b": b"text " * 200})
BLOB = tar({"a": noise(1, 3000) + b"new", "b": b"test " * 200})
DELTA = delta(BLOB, BASE)
EDITS = st.tuples(st.integers(0, len(DELTA)), st.integers(0, 4), st.binary(max_size=6))


@given(st.lists(EDITS, min_size=1, max_size=4))
def test_fuzzed_pack_is_refused_or_correct(edits):
    pack = bytearray(DELTA)
    for offset, removed, inserted in edits:
        pack[offset : offset + removed] = inserted
    try:
        result = b"".join(pieces(bytes(pack), BLOB, BASE))
    except InvalidPackError:
        return
    assert result == BLOB


@given(st.binary(max_size=2000), st.binary(max_size=20), st.integers(0, 600))
def test_delta_of_a_damaged_archive_round_trips(tail, patch, offset):
    blob = (BLOB[:offset] + patch + BLOB[offset + len(patch) :])[:4000] + tail
    assert b"".join(pieces(delta(blob, BASE), blob, BASE)) == blob
