"""A device's own disk: a sparse ext4 image on a loop device, which can be throttled or fail.

It is mounted on the machine's folder, and stays mounted while the machine has no power, but
without its keys. The kernel frees the loop device when the disk is unmounted.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

from edge.errors import LabError
from edge.tools.lab import programs
from edge.tools.lab.board import limits
from edge.tools.lab.layout import LabMachine
from node.encryption import folders, fscrypt

SECTOR_BYTES = 512
WRITTEN_SECTORS_FIELD = 6  # in a block device's `stat` file
# Without noinit_itable, the kernel would write to a new disk in the background.
MOUNT_OPTIONS = "loop,noinit_itable,errors=remount-ro"
# Exit code 1 means that e2fsck has corrected errors.
FSCK_SCRIPT = '"$0" -y "$1" >&2 || [ $? = 1 ]'
RELEASE_TIMEOUT = 20.0  # seconds; the kernel frees the mounts of killed containers asynchronously
RELEASE_POLL_INTERVAL = 0.05


def mount(machine: LabMachine) -> None:
    """Mount a machine's disk unless it is mounted.

    A new disk is formatted first. A disk with errors is unmounted and repaired, as at a real boot.
    """
    if has_errors(machine):
        _repair(machine)
    if machine.folder.is_mount():
        return
    machine.folder.mkdir(parents=True, exist_ok=True)
    image = image_path(machine)
    if not image.exists():
        _format(image)
    programs.run_command("mount", "-o", MOUNT_OPTIONS, str(image), str(machine.folder))


def is_mounted(machine: LabMachine) -> bool:
    """Return whether the machine's folder is on its own image, and not on a disk of the host."""
    return machine.folder.is_mount() and _is_backed_by_image(machine, _block_device(machine))


def make_read_only(machine: LabMachine) -> None:
    """Report a file system error to ext4, which then refuses all writes until the next boot."""
    _check_mounted(machine)
    path = _ext4_folder(machine) / "trigger_fs_error"
    try:
        path.write_text("injected by edgectl lab\n")
    except OSError as error:
        raise LabError(f"cannot write {path}: {error.strerror}") from error


def has_errors(machine: LabMachine) -> bool:
    """Return whether ext4 has recorded an error on the disk, and so has made it read-only."""
    return is_mounted(machine) and int((_ext4_folder(machine) / "errors_count").read_text()) > 0


def freeze(machine: LabMachine) -> None:
    """Block every write to the disk until `thaw`. Not even SIGKILL ends a blocked process."""
    _check_mounted(machine)
    programs.run_command("fsfreeze", "--freeze", str(machine.folder))


def thaw(machine: LabMachine) -> None:
    """Let blocked writes continue, if the machine has a disk of its own."""
    if is_mounted(machine):
        with suppress(LabError):  # it is not frozen, which Linux cannot be asked beforehand
            programs.run_command("fsfreeze", "--unfreeze", str(machine.folder))


def remove_keys(machine: LabMachine) -> None:
    """Lock a machine's encrypted folders, as the loss of its memory does."""
    if not is_mounted(machine):
        return
    encrypted = (machine.podman_storage_dir, machine.state / folders.ENCRYPTED_FOLDER)
    deadline = time.monotonic() + RELEASE_TIMEOUT
    for identifier in filter(None, set(map(fscrypt.key_identifier, encrypted))):
        # The key is gone after the first call, but a file that is still open can be read.
        while not fscrypt.remove_key(machine.folder, identifier) and time.monotonic() < deadline:
            time.sleep(RELEASE_POLL_INTERVAL)


def image_path(machine: LabMachine) -> Path:
    return machine.folder.with_suffix(".ext4")


def device_number(machine: LabMachine) -> str:
    """Return the disk's block device as ``major:minor``."""
    device = machine.folder.stat().st_dev
    return f"{os.major(device)}:{os.minor(device)}"


def written_bytes(machine: LabMachine) -> int:
    """Flush the disk and return its write counter, which does not start at 0."""
    programs.run_command("sync", "--file-system", str(machine.folder))
    counters = (_block_device(machine) / "stat").read_text().split()
    return int(counters[WRITTEN_SECTORS_FIELD]) * SECTOR_BYTES


def _block_device(machine: LabMachine) -> Path:
    return Path("/sys/dev/block", device_number(machine)).resolve()


def _ext4_folder(machine: LabMachine) -> Path:
    return Path("/sys/fs/ext4", _block_device(machine).name)


def _is_backed_by_image(machine: LabMachine, device: Path) -> bool:
    try:
        backing_file = (device / "loop" / "backing_file").read_text().strip()
    except OSError:
        return False
    return backing_file.removesuffix(" (deleted)") == str(image_path(machine).resolve())


def _check_mounted(machine: LabMachine) -> None:
    if not is_mounted(machine):
        problem = f"cannot break the disk of {machine.name}: it shares this machine's disk"
        raise LabError(f"{problem}; create the lab with `edgectl lab up --profile disk`")


def _repair(machine: LabMachine) -> None:
    """Unmount the disk of a machine that is powered off, and run e2fsck on it."""
    device = _block_device(machine)
    programs.run_command("umount", "--lazy", str(machine.folder))
    # Removing the mount point also unmounts the copies that other mount namespaces have.
    with suppress(OSError):
        machine.folder.rmdir()
    deadline = time.monotonic() + RELEASE_TIMEOUT
    while _is_backed_by_image(machine, device):
        if time.monotonic() > deadline:
            # Mount it again, so that the next boot finds the errors and repairs them.
            mount(machine)
            problem = f"cannot repair the disk of {machine.name}: a process still uses it"
            raise LabError(f"{problem}; close all files in {machine.folder}, and boot again")
        time.sleep(RELEASE_POLL_INTERVAL)
    programs.run_command("sh", "-c", FSCK_SCRIPT, _find_tool("e2fsck"), str(image_path(machine)))


def _find_tool(name: str) -> str:
    path = programs.find_program(name)
    if path is None:
        raise LabError(f"cannot find {name} for a device's disk: run apt-get install e2fsprogs")
    return path


def _format(image: Path) -> None:
    mkfs = _find_tool("mkfs.ext4")
    partial = image.with_suffix(".partial")
    programs.run_command("truncate", f"--size={limits.DISK_BYTES}", str(partial))
    programs.run_command(
        mkfs, "-q", "-F", "-O", "encrypt", "-E", "lazy_journal_init=1", str(partial)
    )
    partial.rename(image)
