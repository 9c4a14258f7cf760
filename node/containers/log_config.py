"""Podman's log settings: each container logs to a file on disk or in memory.

conmon discards a full log and starts a new one. To keep some history, a log is split
into `LOG_FILES_PER_CONTAINER` files, and `node.containers.log_rotation` keeps the older ones. A
file's name includes its size limit: ``tutti-web_web.1_r3.349525.log``.
"""

from typing import Any, NamedTuple

from edge.model import Log

DRIVER = "k8s-file"
SUFFIX = ".log"
PREVIOUS_SUFFIX, CURRENT_SUFFIX = ".1", ".0"
"""Suffixes of the previous log file and of the hard link to the current one."""
LOG_FILES_PER_CONTAINER = 3
"""How many files share a container's log size limit: current, previous and a newly begun one."""
DEFAULT_LOG_CONFIG = Log()
COLLECTORS_FOLDER = "collectors"


class LogLocations(NamedTuple):
    """The folders for container logs on disk and in memory."""

    disk: str
    memory: str


def build_log_config(log: Log | None, container: str, folders: LogLocations) -> dict[str, Any]:
    """Return the ``log_configuration`` of a container's Podman spec."""
    log = log or DEFAULT_LOG_CONFIG
    folder = folders.memory if log.keep == "memory" else folders.disk
    size = log.size // LOG_FILES_PER_CONTAINER
    path = f"{folder}/{container}.{size}{SUFFIX}"
    return {"driver": DRIVER, "size": size, "path": path}


def collector_folder(folder: str, collector: str) -> str:
    """Return where a collector such as ``logs/ship`` gets its copies of the logs in a folder."""
    return f"{folder}/{COLLECTORS_FOLDER}/{collector.replace('/', '_')}"


def log_file_glob(container: str) -> str:
    """Return the glob pattern that matches a container's log file."""
    return f"{container}.*{SUFFIX}"


def parse_file_name(name: str) -> tuple[str, int]:
    """Return the container name and size limit encoded in a log file's name."""
    container, _, size = name.removesuffix(SUFFIX).rpartition(".")
    return container, int(size) if size.isdecimal() else 0
