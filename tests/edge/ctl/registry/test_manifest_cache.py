"""Manifests kept on this machine."""

from edge.ctl.registry import indexes, manifest_cache
from edge.ctl.registry.manifest_cache import ManifestCache


def test_what_was_kept_is_there_for_the_next_command(tmp_path):
    """And what lost its digest is not."""
    body = b"manifest"
    digest = indexes.content_digest(body)
    assert ManifestCache(tmp_path / "a").get(digest) is None
    ManifestCache(tmp_path / "a").put(digest, body)
    assert ManifestCache(tmp_path / "a").get(digest) == body
    (file,) = (tmp_path / "a").iterdir()
    file.write_bytes(b"manif")
    assert ManifestCache(tmp_path / "a").get(digest) is None


def test_it_does_not_grow_for_ever(tmp_path, monkeypatch):
    """What is kept last stays."""
    monkeypatch.setattr(manifest_cache, "MAX_CACHED_FILES", 4)
    for number in range(20):
        ManifestCache(tmp_path).put(indexes.content_digest(b"%d" % number), b"%d" % number)
    assert len(list(tmp_path.iterdir())) <= 4
    assert ManifestCache(tmp_path).get(indexes.content_digest(b"19")) == b"19"


def test_a_folder_that_cannot_be_written_is_no_trouble(tmp_path):
    """It costs a question more."""
    (tmp_path / "file").write_text("")
    ManifestCache(tmp_path / "file").put("sha256:1", b"")
    assert ManifestCache(tmp_path / "file").get("sha256:1") is None
