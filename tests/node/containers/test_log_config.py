"""Logs on disk and in memory, bounded."""

from edge.model import MIB, Log
from node.containers import log_config
from node.containers.log_config import FILES_PER_LOG, LogLocations

FOLDERS = LogLocations("/var/x/logs", "/run/x/logs")


def test_a_log_is_on_disk_unless_the_manifest_says_otherwise():
    """As much of it as the first release kept, in all its files together."""
    found = log_config.render(None, "tutti-web_web.1_r1", FOLDERS)
    assert found.pop("size") * FILES_PER_LOG <= MIB
    path = "/var/x/logs/tutti-web_web.1_r1.349525.log"
    assert found == {"driver": "k8s-file", "path": path}


def test_a_log_may_be_in_memory():
    """Named like its container, which is there once."""
    asked = Log(keep="memory", size=99)
    found = log_config.render(asked, "tutti-web_web.1_r1", FOLDERS)
    assert found["path"] == "/run/x/logs/tutti-web_web.1_r1.33.log"
    assert found["size"] * FILES_PER_LOG == 99


def test_a_file_says_whose_it_is_and_how_large_it_may_be():
    """Also after a restart of the daemon."""
    assert log_config.parse_file_name("tutti-web_web.1_r1.33.log") == ("tutti-web_web.1_r1", 33)
    assert log_config.parse_file_name("other.log") == ("", 0)
