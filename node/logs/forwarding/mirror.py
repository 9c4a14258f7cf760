"""Keeps the collectors' copies of one folder of container logs up to date."""

from collections import Counter
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from node.containers import log_config
from node.logs.forwarding.copies import CopyFolder
from node.logs.forwarding.watcher import LogWatcher, SourceFile

Grants = Mapping[str, Mapping[str, int]]
"""Collector → the producers that it may read → the bytes of finished copies to keep."""
MAX_DELETED_FILES = 2
"""How many deleted files of a log stay open until they are copied. They still use space."""


class SyncResult(Struct):
    """The outcome of one pass."""

    has_more: bool = False
    """Whether the next pass should follow at once."""
    errors: dict[str, str] = {}
    """Collector → message."""
    losses: set[tuple[str, str]] = set()
    """Pairs of collector and message."""


class LogMirror:
    """Copies the logs on disk, or those in memory. Use it from one thread at a time."""

    def __init__(self, folder: str) -> None:
        self.watcher: LogWatcher | None = None
        self._root = folder
        self._folders: dict[str, CopyFolder] = {}
        self._grants: Grants | None = None

    def sync(self, grants: Grants) -> SyncResult:
        """Delete what collectors may no longer read, and copy what is new."""
        result = SyncResult()
        try:
            is_changed = grants != self._grants
            if is_changed:
                self._apply(grants)
            if not grants:
                self.close()
            elif self._copy_files(self._scan(grants, result), grants, result) or is_changed:
                for collector, limits in grants.items():
                    self._folders[collector].prune(limits)
        except OSError as error:
            result.errors = dict.fromkeys(grants, self._describe(error))
        return result

    def close(self) -> None:
        if self.watcher:
            self.watcher.close()
            self.watcher = None

    def _apply(self, grants: Grants) -> None:
        """Enforce new permissions, also on the folders that an earlier daemon left."""
        for collector in sorted({*grants, *self._folders, *stored_collectors(self._root)}):
            if collector not in self._folders:
                path = Path(log_config.collector_folder(self._root, collector))
                self._folders[collector] = CopyFolder(path)
            self._folders[collector].revoke(grants.get(collector, {}))
        self._folders = {collector: self._folders[collector] for collector in grants}
        self._grants = grants

    def _scan(self, grants: Grants, result: SyncResult) -> LogWatcher:
        is_first = self.watcher is None
        watcher = self.watcher = self.watcher or LogWatcher(Path(self._root))
        count = len(watcher.files)
        for producer in watcher.scan({each for limits in grants.values() for each in limits}):
            result.losses |= {(e, _format_loss(producer)) for e in _readers(grants, producer)}
        result.has_more = len(watcher.files) > count  # their events may still be unread
        newest = {file.log: file for file in watcher.files.values()} if is_first else {}
        for log, file in newest.items():
            for collector in _readers(grants, log.producer):
                if self._folders[collector].has_rotated_unseen(file):
                    why = "its log rotated while edge-node was stopped"
                    result.losses.add((collector, f"lines of {log.producer} may be lost: {why}"))
        return watcher

    def _copy_files(self, watcher: LogWatcher, grants: Grants, result: SyncResult) -> bool:
        """Copy a chunk of every open file; return whether any file was finished."""
        files = list(watcher.files.values())
        deleted = {file for file in files if file.is_deleted}  # first: these can no longer grow
        queued = Counter(file.log for file in deleted)
        for file in files:
            readers = _readers(grants, file.log.producer)
            behind = [each for each in readers if not self._update(each, file, result)]
            can_continue = any(each not in result.errors for each in behind)
            result.has_more |= can_continue
            is_needed = can_continue and queued[file.log] <= MAX_DELETED_FILES
            if not readers or (file in deleted and not is_needed):
                result.losses |= {(each, _format_loss(file.log.producer)) for each in behind}
                for collector in readers:
                    self._folders[collector].finish(file)
                watcher.release(file)
                queued[file.log] -= 1
        return len(watcher.files) < len(files)

    def _update(self, collector: str, file: SourceFile, result: SyncResult) -> bool:
        try:
            return self._folders[collector].update(file)
        except OSError as error:
            result.errors[collector] = self._describe(error)
            return False

    def _describe(self, error: OSError) -> str:
        return f"cannot copy the logs in {self._root}: {error.strerror}"


def stored_collectors(folder: str) -> list[str]:
    """Return the collectors that have a folder of copies under a folder of container logs."""
    return [e.name.replace("_", "/") for e in Path(folder, log_config.COLLECTORS_FOLDER).glob("*")]


def _readers(grants: Grants, producer: str) -> list[str]:
    return [collector for collector, limits in grants.items() if producer in limits]


def _format_loss(producer: str) -> str:
    return f"lines of {producer} were lost before they could be copied; raise its log.size"
