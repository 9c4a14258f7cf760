"""The fast path for tar headers gives the same results as `tarfile`."""

import io
import tarfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.tools.ctl.remote.tar_headers import FastTarInfo

ORDINARY = {"name": "a/b", "mode": 0o100644, "uid": 1, "gid": 2, "size": 3, "mtime": 4}
VARIANTS = [
    {},
    *({"name": name} for name in ("", "a/", "\x7f" * 100, "a" * 101, "ü", "\udcff", "\n")),
    *({key: value} for key in ("uid", "gid") for value in (8**7 - 1, 8**7, -1)),
    *({key: value} for key in ("size", "mtime") for value in (0, 8**11 - 1, 8**11)),
    *({"mtime": value} for value in (-1, 1.5)),
    *({key: "name"} for key in ("uname", "gname", "linkname")),
    *({"type": kind} for kind in (tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.AREGTYPE)),
    {"pax_headers": {"comment": "x"}},
]


def encode(entry_type, fields):
    entry = entry_type()
    for key, value in (ORDINARY | fields).items():
        setattr(entry, key, value)
    return entry.tobuf(tarfile.PAX_FORMAT)


def decode(entry_type, header):
    try:
        entry = tarfile.TarFile(fileobj=io.BytesIO(header), tarinfo=entry_type).next()
    except tarfile.TarError as error:
        return str(error)
    return entry and (entry.get_info(), entry.offset_data, entry.pax_headers)


@pytest.mark.parametrize("fields", VARIANTS)
def test_headers_equal_those_of_tarfile(fields):
    header = encode(tarfile.TarInfo, fields)
    assert encode(FastTarInfo, fields) == header
    assert decode(FastTarInfo, header) == decode(tarfile.TarInfo, header)


@given(st.integers(0, 511), st.sampled_from(b"\0 078a/\x7f\x80\xff"), st.booleans())
def test_a_damaged_header_is_read_as_by_tarfile(offset, value, has_valid_checksum):
    header = bytearray(encode(tarfile.TarInfo, {}))
    header[offset] = value
    if has_valid_checksum:
        header[148:156] = b"%06o\0 " % tarfile.calc_chksums(header)[0]
    assert decode(FastTarInfo, header) == decode(tarfile.TarInfo, header)


def test_an_ordinary_header_takes_the_fast_path(monkeypatch):
    """The fast path overrides a private method, which Python may rename."""
    monkeypatch.delattr(tarfile, "calc_chksums")
    assert decode(FastTarInfo, encode(FastTarInfo, {}))[0]["name"] == "a/b"
