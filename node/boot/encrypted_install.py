"""The part of `edge-node install` that makes a machine's disk ready for encryption.

It refuses a machine on which data would stay readable, before anything is changed.
"""

import json
import shutil
from pathlib import Path

from edge.errors import ConfigError, DiskNotPrepared
from edge.install import runner, system
from edge.joinfile import JoinFile, is_encrypted
from edge.util.files import read_small_file_or_empty
from node.boot import prepare_disk
from node.device.device import lock_state_folder
from node.encryption import fscrypt
from node.settings import Settings

STORAGE_CONFIG_FILE = Path("/etc/containers/storage.conf")
KERNEL_FEATURE_FILE = Path("/sys/fs/ext4/features/encryption")
AGAIN = "then run this again"


def needs_preparation(settings: Settings, join: JoinFile) -> bool:
    """Return whether the disk of a new device does not fit its join file yet.

    Raises `ConfigError` if the join file asks for encryption, and this machine is not suitable.
    """
    try:
        prepare_disk.check_prepared(settings, join)
    except DiskNotPrepared:
        problem = is_encrypted(join) and _find_problem(settings)
        if problem:
            raise ConfigError(f"cannot encrypt this device: {problem}") from None
        return True
    return False


def describe_preparation(settings: Settings, join: JoinFile) -> str:
    if is_encrypted(join):
        return f"encrypt {settings.containers} and the private files in {settings.state}"
    return "remove the encryption of an unfinished installation"


def prepare(settings: Settings, join: JoinFile) -> None:
    """Make the disk fit the join file. It leaves edge-node stopped."""
    if is_encrypted(join):
        for device in {_file_system(each)["source"] for each in _folders(settings)}:
            _enable_feature(device)
    for unit in ("edge-node.service", "podman.service"):  # both have the old folders open
        system.run_systemctl_if_booted("stop", unit)
    with lock_state_folder(settings.state):
        for change in prepare_disk.prepare(settings, join):
            runner.print_progress(change)


def _find_problem(settings: Settings) -> str:
    return (
        _file_system_problem(settings) or find_swap_problem(Path("/")) or _store_problem(settings)
    )


def _folders(settings: Settings) -> tuple[Path, Path]:
    return settings.containers, settings.state


def _file_system(folder: Path) -> dict[str, str]:
    """Return the ``source`` and ``fstype`` of the file system on which a folder is, or will be."""
    existing = next(each for each in (folder, *folder.parents) if each.exists())
    options = ("--json", "--nofsroot", "--output", "SOURCE,FSTYPE", "--target", str(existing))
    return dict(json.loads(system.run_command("findmnt", *options))["filesystems"][-1])


def _file_system_problem(settings: Settings) -> str:
    for folder in _folders(settings):
        kind = _file_system(folder)["fstype"]
        if kind != "ext4":
            advice = f"install the system on ext4, or mount an ext4 partition at {folder.parent}"
            return f"{folder} is on {kind}, and encryption needs ext4; {advice}"
    if not KERNEL_FEATURE_FILE.exists():
        return "its kernel cannot encrypt ext4; boot a kernel with CONFIG_FS_ENCRYPTION"
    prepare_disk.check_store_location(settings.containers)
    return ""


def find_swap_problem(root: Path) -> str:
    """Return which swap on a disk is active, or will be after a boot, and the remedy; or ""."""
    areas = [line.split()[0] for line in _read_lines(root / "proc/swaps")[1:]]
    for line in _read_lines(root / "etc/fstab"):
        match line.partition("#")[0].replace(",", " ").split():
            case [source, _, "swap", *options] if "noauto" not in options:
                areas.append(source)
    on_disk = [each for each in areas if not _is_in_memory(root, each)]
    if not on_disk:
        return ""
    # Without any line in fstab, systemd would find a swap partition by its type and use it.
    advice = (
        "run `swapoff -a`, add the option noauto to each swap line in /etc/fstab, and disable any"
        " service that adds swap, such as dphys-swapfile"
    )
    return f"its swap {on_disk[0]} would write memory to the disk in plain; {advice}, {AGAIN}"


def _read_lines(path: Path) -> list[str]:
    return read_small_file_or_empty(str(path)).splitlines()


def _is_in_memory(root: Path, swap: str) -> bool:
    """Return whether swap is zram, and writes nothing back to a disk."""
    backing = _read_lines(root / "sys/block" / Path(swap).name / "backing_dev")
    return swap.startswith("/dev/zram") and backing in ([], ["none"])


def _store_problem(settings: Settings) -> str:
    """Return why Podman's store cannot be replaced by an encrypted one, or ""."""
    folder = settings.containers
    if not shutil.which("podman", path=system.SEARCH_PATH) or fscrypt.key_identifier(folder):
        return ""  # an earlier attempt has encrypted it, and Podman may be unable to open it
    if not (folder / "storage").exists() and not STORAGE_CONFIG_FILE.exists():
        return ""  # Podman would create its store to answer
    store = json.loads(system.run_command("podman", "info", "--format", "json"))["store"]
    for path in (store["graphRoot"], store["volumePath"]):
        if not Path(path).is_relative_to(folder):
            advice = f"remove that setting from the files in /etc/containers, {AGAIN}"
            return f"Podman keeps data in {path}, but only {folder} is encrypted; {advice}"
    if store["containerStore"]["number"] or system.run_command("podman", "volume", "ls", "-q"):
        advice = (
            "use a new or erased disk, because deleted files stay readable. If they contain nothing"
            f" confidential, copy what you need, delete them with `podman system reset`, {AGAIN}"
        )
        return f"Podman has containers or volumes, which cannot be encrypted in place; {advice}"
    return ""


def _enable_feature(device: str) -> None:
    """Enable ext4's feature. Some kernels forbid that while the file system is mounted."""
    if "encrypt" in system.run_command("tune2fs", "-l", device).split():
        return
    runner.print_progress(f"enable the ext4 feature encrypt on {device}")
    try:
        system.run_command("tune2fs", "-O", "encrypt", device)
    except ConfigError as error:
        advice = (
            "boot another Linux, such as a live USB drive, and run `tune2fs -O encrypt` there on"
            f" the partition that is {device} here; boot this system, {AGAIN}"
        )
        raise ConfigError(f"{error}. Nothing is encrypted yet; {advice}") from error
