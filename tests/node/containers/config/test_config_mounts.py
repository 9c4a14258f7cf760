"""Config files from manifests, on the device's disk."""

from node.containers.config import config_mounts
from node.containers.config.config_files import ConfigFiles

TEXTS = {"/etc/b": "2", "/etc/a": "1"}


def test_each_file_gets_its_own_host_path():
    result = config_mounts.config_file_host_paths("/state/files", "web_r1", TEXTS)
    assert result == {"/etc/a": "/state/files/web_r1/0", "/etc/b": "/state/files/web_r1/1"}


def test_prune_removes_the_files_of_deleted_containers(tmp_path):
    """A container that is being created keeps its files, although it is not listed yet."""
    config = ConfigFiles(str(tmp_path))
    config.write("tutti-old", TEXTS)
    config.prune(["tutti-old"])
    config.write("tutti-new", TEXTS)
    config.prune(["tutti-old"])
    assert (tmp_path / "tutti-new" / "0").read_text() == "1"
    config.prune(["tutti-new"])
    assert [each.name for each in tmp_path.iterdir()] == ["tutti-new"]
    later = ConfigFiles(str(tmp_path))
    later.prune([])
    assert list(tmp_path.iterdir()) == []


def test_rewrite_keeps_the_inode_and_clears_the_loaded_digest(tmp_path):
    """A bind mount does not follow a rename. The digest stays empty until the reload."""
    config = ConfigFiles(str(tmp_path))
    config.write("web", TEXTS)
    path = tmp_path / "web" / "0"
    before = path.stat().st_ino
    assert config.loaded_config_digest("web") == config_mounts.config_files_digest(TEXTS)
    other = {**TEXTS, "/etc/a": ""}
    config.overwrite_in_place("web", other)
    assert (path.read_text(), path.stat().st_ino) == ("", before)
    for each in (config, ConfigFiles(str(tmp_path))):
        assert each.loaded_config_digest("web") == ""
    config.mark_loaded_by_container("web", other)
    for each in (config, ConfigFiles(str(tmp_path))):
        assert each.loaded_config_digest("web") == config_mounts.config_files_digest(other)
    assert config.loaded_config_digest("none") == config_mounts.config_files_digest({}) == ""


def test_prune_leaves_unrelated_folders_alone(tmp_path, monkeypatch):
    (tmp_path / "own").mkdir()
    (tmp_path / "tutti-gone").mkdir()
    monkeypatch.chdir(tmp_path)
    ConfigFiles("").prune([])
    assert (tmp_path / "tutti-gone").is_dir()
    ConfigFiles(str(tmp_path)).prune([])
    assert [each.name for each in tmp_path.iterdir()] == ["own"]
