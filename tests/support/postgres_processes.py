"""Samples the host's process table for the PostgreSQL containers of a lab, on all its devices."""

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from edge.tools.lab import processes
from edge.tools.lab.layout import LabLayout

SAMPLE_INTERVAL = 0.1


@dataclass(frozen=True, order=True)
class Container:
    """A container with a PostgreSQL process, whether or not that accepts connections."""

    revision: int
    node: str
    slot: str
    id: str


@dataclass
class PostgresProcesses:
    layout: LabLayout
    seen: frozenset[Container] = frozenset()
    overlaps: set[frozenset[Container]] = field(default_factory=set)
    """The containers that ran at the same time."""
    _containers: dict[str, Container | None] = field(default_factory=dict)

    @contextmanager
    def sampling(self) -> Iterator[PostgresProcesses]:
        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sampler = pool.submit(self._sample_until, done)
            try:
                yield self
            finally:
                done.set()
            sampler.result()

    def running(self) -> frozenset[Container]:
        """Return the containers that run now.

        A scan takes time, so each process is checked again after it. All that are still alive then
        ran together at the end of the scan.
        """
        candidates = list(self._scan())
        return frozenset(each for process, each in candidates if processes.is_alive(process))

    def _sample_until(self, done: threading.Event) -> None:
        while not done.wait(SAMPLE_INTERVAL):
            running = self.running()
            self.seen |= running
            if len(running) > 1:
                self.overlaps.add(running)

    def _scan(self) -> Iterator[tuple[processes.ProcessRecord, Container]]:
        for pid in processes.find_matching_processes(lambda e: _read(e, "comm") == "postgres\n"):
            match = processes.CONTAINER_CGROUP_PATTERN.search(_read(pid, "cgroup"))
            container = self._container(match[1]) if match else None
            if container and (process := processes.read_process_identity(pid)):
                yield process, container

    def _container(self, container_id: str) -> Container | None:
        if container_id not in self._containers:
            self._containers[container_id] = self._read_container(container_id)
        return self._containers[container_id]

    def _read_container(self, container_id: str) -> Container | None:
        """Read a container's OCI configuration; return None if it belongs to another lab."""
        pattern = f"*-containers/{container_id}/userdata/config.json"
        for node in self.layout.nodes:
            for path in node.podman_storage_dir.glob(pattern):
                variables = json.loads(path.read_text())["process"]["env"]
                environment = dict(each.split("=", 1) for each in variables)
                revision = int(environment["EDGE_REVISION"])
                return Container(revision, node.name, environment["EDGE_SLOT"], container_id)
        return None


def _read(pid: int, name: str) -> str:
    """Return a file of a process, or "" if the process has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return (processes.PROC_DIR / str(pid) / name).read_text(errors="replace")
    return ""
