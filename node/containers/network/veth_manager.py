"""Tracks the containers' veth addresses and writes their hosts and resolver files.

A container keeps its address for its lifetime. The files are on disk, not in /run, so
that they can still be mounted after a power cut.
"""

import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from edge.errors import ConfigError, StoreError
from node.containers.network import network_spec, veth
from node.containers.network.network_spec import VethAttachment
from node.containers.network.veth import AddressAllocator, ContainerEndpoint
from node.containers.replica import Container, Replica


class VethManager:
    """Tracks each container's veth address; new containers get a veth only if `is_ready`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.is_ready = False
        self.is_blocked = False
        """Whether another firewall drops the traffic of the veth pairs."""
        self.allows_fallback: Callable[[], bool] = lambda: True
        """Returns whether a new container may use Podman's network instead."""
        self.on_attach: Callable[[], None] = lambda: None
        """Called when a container has got its address, before Podman creates it."""
        self._addresses = AddressAllocator()
        self._lock = threading.Lock()
        """Guards the addresses: containers are listed in one thread while another allocates."""
        self._is_swept = False

    @property
    def endpoints(self) -> tuple[ContainerEndpoint, ...]:
        """Return the address and ports of every container, including those being created."""
        return tuple(self._addresses.taken.values())

    def sync_with_containers(self, containers: Iterable[Container]) -> None:
        """Record the existing containers, and remove the files of deleted ones."""
        endpoints = [_endpoint(each) for each in containers if each.host_name]
        with self._lock:
            gone = self._addresses.sync_with_containers(endpoints)
        if self.is_ready and not self._is_swept:  # removed while the daemon was down
            self._is_swept = True
            names = {each.name for each in endpoints}
            folders = self.folder.iterdir() if self.folder.is_dir() else ()
            gone = frozenset(each.name for each in folders if each.name not in names)
        for name in gone:
            _remove(self.folder / name)

    def replicas_with_podman_ports(self, containers: Iterable[Container]) -> frozenset[str]:
        """Return the replicas whose present or next container has its ports bound by Podman."""
        is_usable = self.is_ready and not self.is_blocked
        return frozenset(e.slot for e in containers if e.ports and not (e.address and is_usable))

    def attach(self, replica: Replica, name: str) -> VethAttachment | None:
        """Allocate a new container's veth address and files; None if it gets no veth.

        Raises `ConfigError` if no address is left, `StoreError` if a write fails.
        """
        is_usable = self.is_ready and not self.is_blocked
        if not is_usable and replica.workload.internal:  # Podman's network would let it out
            problem = f"cannot isolate {replica.slot}: this device does not use Tutti's network"
            raise ConfigError(f"{problem}; see `edgectl doctor`, or remove `internal`")
        if not (is_usable or replica.workload.network == "none" or self.allows_fallback()):
            problem = "the release on trial has broken Tutti's network"
            raise ConfigError(f"cannot create {replica.slot} until the rollback: {problem}")
        if not is_usable or replica.workload.network == "none":
            return None
        folder = self.folder / name
        try:
            folder.mkdir(mode=0o755, parents=True, exist_ok=True)
            for file_name in network_spec.ETC_FILES:  # Podman mounts only existing files
                (folder / file_name).touch()
                (folder / file_name).chmod(0o644)  # for every user in the container
        except OSError as error:
            problem = f"cannot prepare the network of {replica.slot}: {error.strerror}"
            raise StoreError(problem) from error
        with self._lock:
            endpoint = self._addresses.allocate(replica, name, network_spec.host_name(replica))
        self.on_attach()
        return VethAttachment(endpoint=endpoint, folder=str(folder))

    def detach(self, name: str) -> None:
        """Free the IP address and network files of a helper container, such as restic's.

        This needs its own call, because the reconciler does not see helper containers.
        """
        with self._lock:
            self._addresses.taken.pop(name, None)
        _remove(self.folder / name)

    def write_etc_files(self, endpoint: ContainerEndpoint, files: dict[str, str]) -> None:
        """Update a container's changed network files in place; raises `OSError`.

        Each file is bind-mounted, so the container would not see a renamed replacement.
        """
        for name, text in files.items():
            path = self.folder / endpoint.name / name
            if path.exists() and path.read_bytes() != text.encode():
                with path.open("r+b") as file:
                    file.write(text.encode())
                    file.truncate()


def interface_exists(endpoint: ContainerEndpoint) -> bool:
    """Return whether the host side of a container's veth pair exists."""
    return Path(f"/proc/sys/net/ipv4/conf/tt{veth.last_ipv4_octet(endpoint.address)}").exists()


def _remove(folder: Path) -> None:
    """Remove a container's network files and, if nothing else is in it, their folder."""
    with suppress(OSError):
        for name in network_spec.ETC_FILES:
            (folder / name).unlink(missing_ok=True)
        folder.rmdir()


def _endpoint(container: Container) -> ContainerEndpoint:
    return ContainerEndpoint(
        name=container.name,
        address=container.address,
        slot=container.slot,
        deployment=container.deployment,
        workload=container.workload,
        host_name=container.host_name,
        ports=container.ports,
        service_ports=container.service_ports,
    )
