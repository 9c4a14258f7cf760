"""Measures the volumes, writable layers, logs and host paths on one file system.

It reads Podman's storage folder, because Podman may not start on a full disk.
"""

import os
import stat
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.util import decoding
from node.containers import container_spec, log_config
from node.containers.replica import Container, Replica
from node.containers.stored_volumes import PodmanVolume, VolumeListing
from node.disk.rules import Consumer, Space
from node.encryption import folders

STAT_BLOCK_BYTES = 512
Location = tuple[Consumer, list[Path]]


class _StoredContainer(msgspec.Struct):
    layer: str
    names: tuple[str, ...] = ()


def measure_consumers(
    disk: Path,
    state: Path,
    store: Path | None,
    replicas: Collection[Replica],
    containers: Collection[Container],
) -> list[Consumer]:
    """Return what takes space on the file system of ``disk``. This visits every file."""
    slots = {each.slot for each in replicas} | {each.slot for each in containers}
    writers = _writers_by_source(replicas, containers)
    locations = [*_host_paths(writers), *_logs(folders.private_folder(state) / "logs", slots)]
    if store is not None:
        locations += [*_volumes(store, writers), *_layers(store, slots)]
    device = disk.stat().st_dev
    skipped = {str(state), str(store)}
    return [each._replace(used=_measure(paths, device, skipped)) for each, paths in locations]


def _writers_by_source(
    replicas: Iterable[Replica], containers: Iterable[Container]
) -> dict[str, set[str]]:
    """Map host paths and Podman's volume names to the replicas that may write to them."""
    writers: dict[str, set[str]] = defaultdict(set)
    for replica in replicas:
        for source in (each.source for each in replica.workload.volumes if not each.read_only):
            is_path = source.startswith("/")
            name = source if is_path else container_spec.volume_name(replica.deployment, source)
            writers[name].add(replica.slot)
    for container in containers:
        for name in container.volumes:
            writers[name].add(container.slot)
    return writers


def _host_paths(writers: dict[str, set[str]]) -> Iterator[Location]:
    for source, slots in writers.items():
        if source.startswith("/"):
            path = Path(os.path.realpath(source))
            yield Consumer("host path", source, Space(), frozenset(slots)), [path]


def _logs(folder: Path, slots: Iterable[str]) -> Iterator[Location]:
    logs = list(folder.glob(f"*{log_config.SUFFIX}*"))
    for slot in slots:
        own = [e for e in logs if container_spec.is_container_of(_container_of_log(e), slot)]
        yield Consumer("log of", slot, Space(), frozenset({slot})), own


def _container_of_log(log: Path) -> str:
    return log_config.parse_file_name(log.name.rpartition(log_config.SUFFIX)[0])[0]


def _volumes(store: Path, writers: dict[str, set[str]]) -> Iterator[Location]:
    folders = list(store.glob("volumes/*"))
    own = VolumeListing(PodmanVolume(each.name) for each in folders).deployment_volumes()
    titles = {each.podman_volume_name: f"{each.deployment}/{each.volume}" for each in own}
    for folder in folders:
        slots = frozenset(writers.get(folder.name, ()))
        if folder.name in titles:
            yield Consumer("volume", titles[folder.name], Space(), slots), [folder]
        else:
            yield Consumer("Podman volume", folder.name, Space(), slots), [folder]


def _layers(store: Path, slots: Iterable[str]) -> Iterator[Location]:
    stored: list[_StoredContainer] = []
    for index in store.glob("*-containers/*containers.json"):
        with suppress(OSError, *decoding.DECODE_ERRORS):
            stored += msgspec.json.decode(index.read_bytes(), type=list[_StoredContainer])
    layers = {name: each.layer for each in stored for name in each.names}
    for slot in slots:
        own = [e for name, e in layers.items() if container_spec.is_container_of(name, slot)]
        paths = [store / path for e in own for path in (f"overlay/{e}/diff", f"vfs/dir/{e}")]
        yield Consumer("container", slot, Space(), frozenset({slot})), paths


def _measure(paths: Iterable[Path], device: int, skipped: Collection[str]) -> Space:
    """Sum up like ``du -x``. Hard links share their file's size, which needs no list of inodes."""
    size = inodes = 0.0
    for status in _walk(paths, device, skipped):
        links = 1 if stat.S_ISDIR(status.st_mode) else max(status.st_nlink, 1)
        size += status.st_blocks * STAT_BLOCK_BYTES / links
        inodes += 1 / links
    return Space(round(size), round(inodes))


def _walk(paths: Iterable[Path], device: int, skipped: Collection[str]) -> Iterator[os.stat_result]:
    folders: list[str] = []

    def visit(path: str) -> Iterator[os.stat_result]:
        with suppress(OSError):
            status = os.lstat(path)
            if status.st_dev == device and path not in skipped:
                if stat.S_ISDIR(status.st_mode):
                    folders.append(path)
                yield status

    for path in paths:
        yield from visit(str(path))
    while folders:
        with suppress(OSError), os.scandir(folders.pop()) as entries:
            for entry in entries:
                yield from visit(entry.path)
