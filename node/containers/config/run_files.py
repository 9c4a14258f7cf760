"""Creates, measures, syncs and removes the output folders of workflow steps.

A job's files can have any owner and mode, and can change during a scan, so symlinks are
never followed. The daemon can read them all (``CAP_DAC_READ_SEARCH``), and takes
ownership of a folder before emptying it (``CAP_CHOWN``).
"""

import os
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from edge.errors import StoreError
from edge.util import files
from edge.util.units import MIB
from node.containers.config import run_mounts
from node.containers.replica import Replica

RESPONSE_FILE = "answer"
MAX_RESPONSE_BYTES = 16 * MIB
STATUS_FILE = "http-status"
MIN_COUNTED_FILE_BYTES = 4096
"""Disk space counted for even the smallest file, so that many tiny files add up."""
MESSAGE_FILE = "message"
FILE_MODE = 0o644
DEFAULT_REQUEST = b"POST /\n"
"""The request that an HTTP function sees for a message from `edgectl run --in`."""
OUTPUT_MODE, INPUT_MODE = 0o1777, 0o755
"""Modes of a job's output and input folders. They are open, as a job may run as any user."""
OPEN_FILE_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
OPEN_FOLDER_FLAGS = OPEN_FILE_FLAGS | os.O_DIRECTORY
PARENT_FOLDERS_TO_FSYNC = 4
"""How many parents of a job's output folder are fsynced, up to the daemon's state folder."""


def prepare_job_folders(root: str, replica: Replica) -> None:
    """Create a job's input and output folders, discarding the previous attempt's output."""
    for host_path, is_written in run_mounts.job_mount_host_paths(root, replica).values():
        if is_written:
            remove_job_folder(host_path)
        path = Path(host_path)
        if not path.exists():
            path.mkdir(parents=True, exist_ok=True)
            path.chmod(OUTPUT_MODE if is_written else INPUT_MODE)
    if replica.message is not None and replica.attempt is not None:
        run = run_mounts.workflow_run_folder(root, replica.deployment, replica.attempt.run)
        contents = {MESSAGE_FILE: replica.message.payload}
        if replica.workload.run and replica.workload.run.http:
            contents |= _request_files(replica.message.request or DEFAULT_REQUEST)
        for name, content in contents.items():
            file = Path(run_mounts.trigger_message_folder(run, replica.workload.name), name)
            file.write_bytes(content)
            file.chmod(FILE_MODE)


def _request_files(request: bytes) -> dict[str, bytes]:
    """Split an HTTP request's head into files, by name.

    They are not environment variables, because Podman would store any tokens in its database.
    """
    line, _, headers = request.partition(b"\n")
    method, _, target = line.partition(b" ")
    path, _, query = target.partition(b"?")
    return {"method": method, "path": path, "query": query, "headers": headers}


def read_response(
    root: str, deployment: str, run: str, workload: str, file_name: str = RESPONSE_FILE
) -> bytes:
    """Return a response file that a serverless function wrote, or b"" if there is none.

    A symlink is ignored, because it would resolve to a file on the host.
    """
    path = f"{run_mounts.workflow_run_folder(root, deployment, run)}/{workload}/{file_name}"
    with suppress(OSError):
        if stat.S_ISREG(os.lstat(path).st_mode):
            with os.fdopen(os.open(path, OPEN_FILE_FLAGS), "rb") as file:
                return file.read(MAX_RESPONSE_BYTES)
    return b""


def folder_size(path: str) -> int:
    """Return a folder's size in bytes. Counting stops once `MAX_JOB_OUTPUT_BYTES` is exceeded."""
    total = 0
    for parent, name in _walk(path):
        with suppress(OSError):  # the job may have just removed it
            total += max(os.lstat(name, dir_fd=parent).st_size, MIN_COUNTED_FILE_BYTES)
        if total > run_mounts.MAX_JOB_OUTPUT_BYTES:
            break
    return total


def fsync_job_output(path: str) -> None:
    """Fsync a job's output so that it survives a power cut; raise `StoreError`."""
    try:
        for parent, name in _walk(path):
            mode = os.lstat(name, dir_fd=parent).st_mode
            if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
                descriptor = os.open(name, OPEN_FILE_FLAGS, dir_fd=parent)
                try:
                    os.fsync(descriptor)
                finally:
                    os.close(descriptor)
        for directory in (Path(path), *Path(path).parents[:PARENT_FOLDERS_TO_FSYNC]):
            files.sync_folder(directory)
    except OSError as error:
        raise StoreError(f"cannot save {path}: {error.strerror}") from error


def remove_job_folder(path: str) -> None:
    """Remove a job's folder recursively."""
    for parent, name in _walk(path):
        with suppress(OSError):  # retried with the next run
            _remove(parent, name)
    with suppress(OSError):
        Path(path).rmdir()


def prune_job_outputs(root: str, deployment: str, runs: Iterable[str]) -> None:
    """Delete the output folders of a deployment's job runs, except those listed in ``runs``."""
    retained = {run_mounts.workflow_run_folder(root, deployment, each) for each in runs}
    with suppress(OSError):
        for path in Path(root, deployment).iterdir():
            if str(path) not in retained:
                remove_job_folder(str(path))


def _remove(parent: int, name: str) -> None:
    is_folder = stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode)
    unlink = os.rmdir if is_folder else os.unlink
    try:
        unlink(name, dir_fd=parent)
    except PermissionError:
        os.fchown(parent, os.geteuid(), -1)
        os.fchmod(parent, files.PRIVATE_FOLDER_MODE)
        unlink(name, dir_fd=parent)


def _walk(path: str) -> Iterator[tuple[int, str]]:
    """Yield (parent descriptor, name) for everything in a folder, deepest first.

    Only one folder is open at a time: a job can nest deeper than the limits on paths,
    recursion or descriptors. The walk stops if a folder is moved meanwhile.
    """
    try:
        current = os.open(path, OPEN_FOLDER_FLAGS)
    except OSError:
        return
    stack: list[tuple[os.stat_result, str, list[str]]] = []
    try:
        pending = os.listdir(current)  # noqa: PTH208 - of a descriptor
        while pending or stack:
            if not pending:
                parent, name, pending = stack.pop()
                current = _enter(current, "..")
                if not os.path.samestat(os.fstat(current), parent):
                    return
                yield current, name
                continue
            parent = os.fstat(current)
            name = pending.pop()
            try:
                current = _enter(current, name)
            except OSError:  # a file, or a link
                yield current, name
            else:
                stack.append((parent, name, pending))
                pending = os.listdir(current)  # noqa: PTH208 - of a descriptor
    except OSError:
        return
    finally:
        os.close(current)


def _enter(current: int, name: str) -> int:
    """Open the folder ``name``, close the current one, and return the descriptor."""
    opened = os.open(name, OPEN_FOLDER_FLAGS, dir_fd=current)
    os.close(current)
    return opened
