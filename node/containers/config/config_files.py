"""Writes a manifest's config files to disk, in one folder per container.

The files are written before the container is created, so they are complete after a
power cut. They are signed and not secret, so any user in the container can read them.
"""

import os
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path
from threading import Lock

from edge.util import files
from node.containers.config.config_mounts import config_file_host_paths, config_files_digest

FILE_MODE = 0o644
FOLDER_MODE = 0o755
CONTAINER_NAME_PREFIX = "tutti-"
"""The prefix of Tutti's container names. Cleanup removes only folders with this prefix."""
LOADED_DIGEST_FILE = "told"
"""The file with the digest of the config that a container has loaded."""
MAX_DIGEST_BYTES = 64


class ConfigFiles:
    """The config files of all containers. Methods block, so call them from a thread."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._known: frozenset[str] | None = None
        self._loaded: dict[str, str] = {}
        self._lock = Lock()

    def write(self, container: str, texts: Mapping[str, str]) -> None:
        """Write the config files of a container that is about to be created."""
        with self._lock:
            self._known = (self._known or frozenset()) - {container}
            files.make_folder(Path(self._root, container), mode=FOLDER_MODE)
            for target, path in config_file_host_paths(self._root, container, texts).items():
                files.write(Path(path), texts[target].encode(), mode=FILE_MODE)
        self.mark_loaded_by_container(container, texts)

    def overwrite_in_place(self, container: str, texts: Mapping[str, str]) -> None:
        """Overwrite a container's config files in place, as a bind mount ignores a rename.

        First checks that the new content fits on the disk, because the old content is lost.
        """
        marker = Path(self._root, container, LOADED_DIGEST_FILE)
        with self._lock:
            self._loaded.pop(container, None)
            files.write(marker, "".join(texts.values()).encode())
            files.remove(marker)
            for target, path in config_file_host_paths(self._root, container, texts).items():
                with Path(path).open("r+b") as file:
                    file.write(texts[target].encode())
                    file.truncate()
                    os.fsync(file.fileno())

    def mark_loaded_by_container(self, container: str, texts: Mapping[str, str]) -> None:
        """Record that a container's process has loaded these config files."""
        with self._lock:
            checksum = config_files_digest(texts)
            files.write(Path(self._root, container, LOADED_DIGEST_FILE), checksum.encode())
            self._loaded[container] = checksum

    def loaded_config_digest(self, container: str) -> str:
        """Return the digest of the files that a container has loaded, or ""."""
        with self._lock:
            if container not in self._loaded:
                marker = Path(self._root, container, LOADED_DIGEST_FILE)
                content = files.read(marker, at_most=MAX_DIGEST_BYTES) or b""
                self._loaded[container] = content.decode(errors="replace")
            return self._loaded[container]

    def prune(self, containers: Iterable[str]) -> None:
        """Remove the config files of containers that no longer exist.

        Call it before creating any container. A container created after ``containers`` was listed
        keeps its files.
        """
        if not self._root:  # an empty path would be the working directory
            return
        existing = frozenset(containers)
        root = Path(self._root)
        with self._lock:
            if self._known is None:
                self._known = frozenset(e.name for e in root.glob(f"{CONTAINER_NAME_PREFIX}*"))
            for name in self._known - existing:
                shutil.rmtree(root / name, ignore_errors=True)
                self._loaded.pop(name, None)
            self._known = existing
