"""Config files that are signed with a manifest."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.model import FILE_MAX

TEXT = """
name = "shop"
[workload.web]
image = "h:1/web:1"
env = {{ TABLE = "@{{table}}" }}
files = {{ {files} }}
"""
ONE = '"/etc/shop/app.conf" = "app.conf"'


def read(files, content=b"site = @{site}\r\n"):
    """Return the workload, with ``content`` in every file."""
    written = manifest.parse(TEXT.format(files=files), file="shop.toml")
    (draft,) = manifest.with_files(written, lambda _name: content).workloads
    return draft.template


def test_file_is_signed_unchanged_and_its_labels_are_recorded():
    result = read(ONE)
    assert result.files == {"/etc/shop/app.conf": "site = @{site}\r\n"}
    assert result.values == ("site", "table")


@pytest.mark.parametrize(
    ("files", "content", "fragment"),
    [
        (ONE, b"\xff\xfe\0", "no text in UTF-8"),
        (ONE, b"x" * (FILE_MAX + 1), "more than 65536 bytes"),
        (f'{ONE}, "/a/b" = "b", "/a/c" = "c"', b"x" * 50_000, "150000 bytes of files"),
        ('"/etc" = "a"', b"", "the container needs what is there"),
        ('"/etc/hosts" = "a"', b"", "the container needs what is there"),
        ('"/a/b" = 1', b"", "files"),
        (ONE, b"@{fact.model}", "label that you gave"),
        (ONE, b"@{Not a label}", "label that you gave"),
    ],
)
def test_rejects_an_invalid_file_with_its_line(files, content, fragment):
    with pytest.raises(ManifestError) as raised:
        read(files, content)
    assert fragment in str(raised.value)
    assert str(raised.value).startswith("shop.toml:6: workload.web.files")


def test_reload_needs_files_or_secrets():
    text = TEXT.format(files=ONE)
    (draft,) = manifest.parse(f'{text}reload = "SIGHUP"').workloads
    assert draft.template.reload == "SIGHUP"
    without = "\n".join(line for line in text.splitlines() if "files" not in line)
    with pytest.raises(ManifestError, match="`reload` is for `files`"):
        manifest.parse(f'{without}\nreload = "HUP"')
    manifest.parse(f'{without}\nreload = "HUP"\nsecrets = {{ cert = "/run/tls/cert" }}')


def test_missing_file_is_named():

    def missing(_name: str) -> bytes:
        raise FileNotFoundError(2, "No such file or directory")

    written = manifest.parse(TEXT.format(files=ONE))
    with pytest.raises(ManifestError, match=r"cannot read app\.conf: No such"):
        manifest.with_files(written, missing)


def test_rejects_reload_with_blue_green():
    """The old replicas would get the new files before promotion."""
    text = f'{TEXT.format(files=ONE)}reload = "HUP"\n'
    with pytest.raises(ManifestError, match="cannot reload files of web in two sets"):
        manifest.parse(f'{text}[rollout]\nstrategy = "blue-green"\n')
