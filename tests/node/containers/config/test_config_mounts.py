"""Files of manifests on a device."""

from node.containers.config import config_mounts
from node.containers.config.config_files import ConfigFiles

TEXTS = {"/etc/b": "2", "/etc/a": "1"}


def test_each_file_has_a_place_of_its_own():
    """Whatever it is called in the container."""
    found = config_mounts.host_paths("/state/files", "web_r1", TEXTS)
    assert found == {"/etc/a": "/state/files/web_r1/0", "/etc/b": "/state/files/web_r1/1"}


def test_files_go_with_their_container(tmp_path):
    """Those of one that is just being made stay, though nobody has seen it yet."""
    kept = ConfigFiles(str(tmp_path))
    kept.write("tutti-old", TEXTS)
    kept.prune(["tutti-old"])
    kept.write("tutti-new", TEXTS)
    kept.prune(["tutti-old"])
    assert (tmp_path / "tutti-new" / "0").read_text() == "1"
    kept.prune(["tutti-new"])
    assert [each.name for each in tmp_path.iterdir()] == ["tutti-new"]
    later = ConfigFiles(str(tmp_path))
    later.prune([])
    assert list(tmp_path.iterdir()) == []


def test_a_file_that_is_there_gets_other_contents(tmp_path):
    """The same file: a container does not see one that takes its place.

    Until its program was told, nobody takes the texts for known: not after a power cut
    either.
    """
    kept = ConfigFiles(str(tmp_path))
    kept.write("web", TEXTS)
    place = tmp_path / "web" / "0"
    before = place.stat().st_ino
    assert kept.loaded_digest("web") == config_mounts.digest(TEXTS)
    other = {**TEXTS, "/etc/a": ""}
    kept.rewrite("web", other)
    assert (place.read_text(), place.stat().st_ino) == ("", before)
    for each in (kept, ConfigFiles(str(tmp_path))):
        assert each.loaded_digest("web") == ""
    kept.mark_loaded("web", other)
    for each in (kept, ConfigFiles(str(tmp_path))):
        assert each.loaded_digest("web") == config_mounts.digest(other)
    assert kept.loaded_digest("none") == config_mounts.digest({}) == ""


def test_nothing_else_is_removed(tmp_path, monkeypatch):
    """Neither what somebody put beside them, nor anything where there is no folder."""
    (tmp_path / "own").mkdir()
    (tmp_path / "tutti-gone").mkdir()
    monkeypatch.chdir(tmp_path)
    ConfigFiles("").prune([])
    assert (tmp_path / "tutti-gone").is_dir()
    ConfigFiles(str(tmp_path)).prune([])
    assert [each.name for each in tmp_path.iterdir()] == ["own"]
