"""Podman's log settings."""

from edge.model import MIB, Log
from node.containers import log_config
from node.containers.log_config import LOG_FILES_PER_CONTAINER, LogLocations

FOLDERS = LogLocations("/var/x/logs", "/run/x/logs")


def test_log_is_on_disk_by_default():
    """All its files together hold as much as the first release kept."""
    result = log_config.build_log_config(None, "tutti-web_web.1_r1", FOLDERS)
    assert result.pop("size") * LOG_FILES_PER_CONTAINER <= MIB
    path = "/var/x/logs/tutti-web_web.1_r1.349525.log"
    assert result == {"driver": "k8s-file", "path": path}


def test_log_can_be_in_memory():
    asked = Log(keep="memory", size=99)
    result = log_config.build_log_config(asked, "tutti-web_web.1_r1", FOLDERS)
    assert result["path"] == "/run/x/logs/tutti-web_web.1_r1.33.log"
    assert result["size"] * LOG_FILES_PER_CONTAINER == 99


def test_file_name_encodes_container_and_size_limit():
    assert log_config.parse_file_name("tutti-web_web.1_r1.33.log") == ("tutti-web_web.1_r1", 33)
    assert log_config.parse_file_name("other.log") == ("", 0)
