"""Simulate powering a lab machine on and off.

A power loss removes, in this order: the link (first, so that no peer gets a connection
reset), all processes in the machine's namespace and containers, its containers'
namespaces, all its mounts, its tmpfs (``run``), its cgroups, its own namespace and
its disk key. The disk (``folder``) is kept, including the page cache. Losing data that was
not fsynced is tested elsewhere, on a copied file system image.

`power_off` can be repeated after a crash at any point, as it checks what exists.
"""

import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from edge.errors import LabError
from edge.tools.lab import podman, processes, programs
from edge.tools.lab.board import cgroups, disk
from edge.tools.lab.layout import LabLayout, LabMachine
from edge.tools.lab.network import switch
from edge.tools.lab.processes import NetnsId

TMPFS_OPTIONS = "size=64m,mode=0700"  # a device's /run: runroot, sockets, opened secrets
MOUNTINFO = Path("/proc/self/mountinfo")
MOUNT_POINT_FIELD = 4  # proc(5): the fifth field, with spaces and such as \\ooo
OCTAL_ESCAPE = re.compile(rb"\\([0-7]{3})")
CGROUP_REMOVAL_TIMEOUT = 2.0  # a cgroup stays busy briefly after its last task exits
CGROUP_POLL_INTERVAL = 0.01


def power_on(lab: LabLayout, machine: LabMachine) -> None:
    """Create a machine's tmpfs, network namespace and link, and its disk and limits, if any."""
    if machine.has_disk_image:
        disk.mount(machine)
    if machine.is_board:
        cgroups.create(machine)
    machine.run.mkdir(mode=0o700, parents=True, exist_ok=True)
    machine.state.mkdir(mode=0o700, parents=True, exist_ok=True)
    target = str(machine.run)
    programs.run_command("mount", "-t", "tmpfs", "-o", TMPFS_OPTIONS, machine.namespace, target)
    if machine.has_podman:
        podman.write_config(lab, machine)
    switch.attach_machine(lab, machine)


def power_off(lab: LabLayout, machine: LabMachine) -> None:
    """Cut a machine's power, or clean up after one that is already off."""
    path = machine.namespace_path
    with _pin_namespace(path) as network:
        _clear(lab, machine)
        if network is not None:  # processes that were entering during the first kill
            enters = processes.match_nsenter_processes(path, network)
            inside = processes.match_network_namespace(network)
            processes.kill_matching_processes(lambda pid: enters(pid) or inside(pid))
    _remove_cgroups(cgroups.existing_cgroups(machine))
    disk.remove_keys(machine)


def erase_disk(machine: LabMachine) -> None:
    """Give a machine that is powered off an empty disk."""
    unmount(machine.folder)
    try:
        disk.image_path(machine).unlink(missing_ok=True)
        with suppress(FileNotFoundError):
            shutil.rmtree(machine.folder)
    except OSError as error:
        raise LabError(f"cannot erase {machine.folder}: {error.strerror}") from error
    if machine.has_disk_image:
        disk.mount(machine)


@contextmanager
def _pin_namespace(path: Path) -> Iterator[NetnsId | None]:
    """Hold a network namespace open so its ID is not reused; yield the ID, or None if gone."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        yield None
        return
    try:
        stat = os.fstat(descriptor)
        yield stat.st_dev, stat.st_ino
    finally:
        os.close(descriptor)


def _clear(lab: LabLayout, machine: LabMachine) -> None:
    if machine.port in switch.port_states(lab):
        switch.set_machine_link_state(lab, machine, up=False)
    containers = podman.container_ids(machine)
    if disk.is_mounted(machine):
        _release_blocked_writers(machine, containers)
    for name in _kill(machine, containers):
        switch.remove_namespace(name)
    unmount(machine.run, *machine.folder.glob("*"))  # a disk image itself stays mounted
    shutil.rmtree(machine.run, ignore_errors=True)
    _remove_cgroups(_cgroups(containers))
    switch.detach_machine(lab, machine)


def unmount(*below: Path) -> None:
    """Unmount everything at or under these folders."""
    # Unmount lazily, so that a stuck mount cannot block the power loss.
    while points := list_mounts(*below):
        programs.run_command("umount", "--lazy", *points)


def list_mounts(*below: Path) -> list[str]:
    """Return the mount points at or under these folders, newest first."""
    points = [line.split(b" ")[MOUNT_POINT_FIELD] for line in MOUNTINFO.read_bytes().splitlines()]
    paths = [os.fsdecode(OCTAL_ESCAPE.sub(_unescape, point)) for point in points]
    prefixes = tuple(f"{folder}/" for folder in below)
    return [path for path in reversed(paths) if f"{path}/".startswith(prefixes)]


def _release_blocked_writers(machine: LabMachine, containers: frozenset[str]) -> None:
    """Unfreeze a machine's hung disk, because a process that is blocked on it cannot be killed.

    The machine's processes and those of its ``containers`` are suspended first, so that they do not
    continue to run.
    """
    network = processes.namespace_id(machine.namespace_path)
    if network is not None and network != processes.namespace_id(switch.HOST_NETNS):
        processes.suspend_matching_processes(processes.match_network_namespace(network))
    processes.suspend_matching_processes(processes.match_container_processes(containers))
    disk.thaw(machine)


def _kill(machine: LabMachine, containers: frozenset[str]) -> frozenset[str]:
    """Kill the machine's processes; return the names of its containers' namespaces.

    The machine's own processes are killed first. Otherwise conmon would record its
    container's exit, which cannot happen in a real power loss.
    """
    namespaces = frozenset[str]()
    network = processes.namespace_id(machine.namespace_path)
    if network is not None:
        if network == processes.namespace_id(switch.HOST_NETNS):
            path = machine.namespace_path
            raise LabError(f"cannot kill {machine.name}: {path} is the host's own namespace")
        in_machine = processes.match_network_namespace(network)
        processes.suspend_matching_processes(in_machine)
        networks = processes.namespaces_in_use(in_machine)
        namespaces = switch.podman_namespace_names(networks)
        namespaces |= switch.container_namespaces(machine)
        processes.kill_matching_processes(in_machine)
    if containers:
        in_containers = processes.match_container_processes(containers)
        processes.suspend_matching_processes(in_containers)
        _thaw(containers)
        processes.kill_matching_processes(in_containers)
    return namespaces


def _thaw(containers: frozenset[str]) -> None:
    """Resume paused containers, because SIGKILL does not end a frozen process with cgroup v1."""
    for cgroup in _cgroups(containers):
        with suppress(FileNotFoundError), (cgroup / "freezer.state").open("r+") as state:
            state.write("THAWED")


def _unescape(match: re.Match[bytes]) -> bytes:
    return bytes([int(match[1], 8)])


def _remove_cgroups(paths: list[Path]) -> None:
    deadline = time.monotonic() + CGROUP_REMOVAL_TIMEOUT
    while remaining := [path for path in paths if not _try_remove(path)]:
        if time.monotonic() > deadline:
            raise LabError(f"cannot remove cgroup {remaining[0]}: a process is still in it")
        time.sleep(CGROUP_POLL_INTERVAL)


def _cgroups(containers: frozenset[str]) -> list[Path]:
    """Return the containers' cgroups and their descendants, children first."""
    if not containers:
        return []
    return [
        Path(path)
        for path, _, _ in os.walk(cgroups.CGROUP_ROOT, topdown=False)
        if not containers.isdisjoint(processes.CONTAINER_CGROUP_PATTERN.findall(path))
    ]


def _try_remove(path: Path) -> bool:
    try:
        path.rmdir()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return True
