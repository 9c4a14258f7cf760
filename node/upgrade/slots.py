"""Installs a firmware image into the slot that is not running, and starts it on trial.

The slot's boot entry is removed before the slot is written, and a new one is added only after
everything has been read back. So a power cut never leaves an entry for an incomplete system.
"""

import hashlib
import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import BinaryIO

import msgspec

from edge.documents.upgrades import Release, ReleaseBlob
from edge.errors import ConfigError, Damaged
from edge.install import system
from edge.upgrades import deadlines, debian_releases, releases
from edge.upgrades.tryboot import AUTOBOOT_FILE
from edge.util import decoding, files
from edge.util.units import MIB
from node.boot.bootcount import TRIAL_PARAMETER
from node.upgrade import boot_loader, self_test, system_file
from node.upgrade.boot_loader import OTHER_SLOT, ROOT_PARAMETER, BootLoader, SystemdBoot
from node.upgrade.installer import Installed
from node.upgrade.system_file import SYSTEM_FILE
from node.upgrade.tryboot import Tryboot

WATCHDOG_FILE = "run/tutti-trial/armed"
"""Created by the initrd. The boot watchdog resets the device if it still exists at the timeout."""


def running_slot(cmdline: str) -> str:
    """Return ``a`` or ``b``, given the kernel's command line."""
    for slot in "ab":
        if f"{ROOT_PARAMETER}{slot}" in cmdline.split():
            return slot
    raise ConfigError(f"cannot find the running slot: the kernel has no {ROOT_PARAMETER}a or b")


class SlotInstaller:
    """The `Installer` of an image device, whose /proc, /dev, /efi and /run are under ``root``."""

    reboots = True

    def __init__(self, root: Path = Path("/"), loader: BootLoader | None = None) -> None:
        self._root = root
        self._esp = root / "efi"
        self._cmdline = (root / "proc/cmdline").read_text()
        self._running = running_slot(self._cmdline)
        self._other = OTHER_SLOT[self._running]
        is_pi = (self._esp / AUTOBOOT_FILE).exists()
        self._loader = loader or (Tryboot(root, self._running) if is_pi else SystemdBoot(self._esp))

    def inspect(self) -> Installed:
        description = msgspec.json.decode((self._root / SYSTEM_FILE.relative_to("/")).read_bytes())
        floor = files.read_small_file_or_empty(str(self._esp / "floor")).strip()
        is_on_trial = self._is_on_trial()
        revert_problem = self._lower_debian_reason(self._release(self._other))
        return Installed(
            system=description["system"],
            architecture=description["architecture"],
            running=self._release(self._running),
            is_on_trial=is_on_trial,
            is_commit_final=is_on_trial and bool(revert_problem),
            revert_problem=revert_problem,
            has_failed_trial=self._loader.is_on_trial(self._other),
            capacity=self._capacity(),
            floor=int(floor) if floor.isdecimal() else 0,
        )

    def stage(self, release: Release, blobs: Mapping[str, Path]) -> None:
        targets = self._targets(release)
        self._refuse_lower_debian(release)
        for blob in release.blobs:  # a damaged download must not cost the previous system
            _verify(blobs[blob.name], blob, "the download is damaged")
        self._loader.disable(self._other)
        files.remove(self._release_file(self._other))
        for path in self._esp.glob("FSCK*.REC"):  # the clusters of files that a power cut lost
            files.remove(path)
        files.make_folder(self._esp / self._other)
        for blob in release.blobs:
            _copy(blobs[blob.name], targets[blob.name], blob)
        for blob in release.blobs:
            _verify(targets[blob.name], blob, "the disk did not store it; replace the disk")
        boot_loader.write_file(self._release_file(self._other), msgspec.json.encode(release))

    def stage_previous(self) -> Release | None:
        release = self._release(self._other)
        if not self._loader.saved_cmdline(self._other) and not release:
            raise ConfigError(f"cannot go back: slot {self._other} holds no system")
        self._refuse_lower_debian(release)
        if release:  # Tutti 0.2.0 did not record its digests
            targets = self._targets(release)
            for blob in release.blobs:
                _verify(targets[blob.name], blob, "the previous system is damaged")
        return release

    def activate(self, deadline: float) -> None:
        release = self._release(self._other)
        saved = self._loader.saved_cmdline(self._other)
        if release is None and not saved:
            raise ConfigError(f"slot {self._other} holds no system")
        cmdline = _slot_cmdline(self._other, release.options["cmdline"] if release else saved)
        timeout = deadlines.watchdog_timeout(deadline)
        trial = f"{cmdline} {TRIAL_PARAMETER}{timeout:.0f}"
        self._loader.start_trial(self._other, trial, self._running)

    def find_fault(self, pid: int) -> str:
        return "" if pid else self_test.find_crash_loop(system.run_command)

    def self_test(self) -> None:
        self_test.run_check(sys.executable)

    def commit(self) -> None:
        self._loader.commit(self._running, _slot_cmdline(self._running, self._cmdline))
        files.remove(self._root / WATCHDOG_FILE)

    def roll_back(self) -> None:
        if not self._is_on_trial():
            self._loader.disable(self._other)  # `activate` failed, so the old system still runs
        elif self._loader.saved_cmdline(self._other):
            self._loader.disable(self._running)
        else:  # there is nothing to go back to, and a reboot loop would help nobody
            self.commit()
        system.run_command("systemctl", "reboot")

    def _is_on_trial(self) -> bool:
        return TRIAL_PARAMETER in self._cmdline and self._loader.is_on_trial(self._running)

    def _refuse_lower_debian(self, release: Release | None) -> None:
        if reason := self._lower_debian_reason(release):
            raise ConfigError(reason)

    def _lower_debian_reason(self, release: Release | None) -> str:
        """Return why a release's Debian is too old, or ""; None is a system of Tutti 0.2.0."""
        running = system_file.read_debian_release(self._root)
        wanted = debian_releases.FIRST_RELEASE
        if release:
            wanted = debian_releases.number_of_release(release)
        return debian_releases.downgrade_reason(running, wanted)

    def _targets(self, release: Release) -> dict[str, Path]:
        """Return where the blobs of a release go; raise `ConfigError` if it does not fit."""
        targets = {releases.ROOT_BLOB: self._device(self._other)}
        targets.update(self._loader.boot_files(self._other))
        sizes = {blob.name: blob.size for blob in release.blobs}
        is_bootable = release.options.get("boot") == self._loader.name
        if not is_bootable or sizes.keys() != targets.keys() or "cmdline" not in release.options:
            raise ConfigError(f"the release is not for {self._loader.name}; use this card's recipe")
        if (size := sizes[releases.ROOT_BLOB]) > (capacity := self._capacity()):
            problem = f"the system has {size // MIB} MiB, but a slot holds {capacity // MIB} MiB"
            raise ConfigError(f"{problem}; remove packages, or write a new card")
        return targets

    def _device(self, slot: str) -> Path:
        return self._root / f"dev/disk/by-partlabel/tutti-root-{slot}"

    def _capacity(self) -> int:
        with self._device(self._other).open("rb") as device:
            return device.seek(0, os.SEEK_END)

    def _release_file(self, slot: str) -> Path:
        return self._esp / slot / "release.json"

    def _release(self, slot: str) -> Release | None:
        content = files.read(self._release_file(slot), at_most=MIB)
        return decoding.try_decode(content or b"", Release)


def _slot_cmdline(slot: str, cmdline: str) -> str:
    """Return a kernel command line for a slot, without what a trial or the boot loader added."""
    added = ("root=", "initrd=", TRIAL_PARAMETER)
    words = (word for word in cmdline.split() if not word.startswith(added))
    return " ".join((f"{ROOT_PARAMETER}{slot}", *words))


def _copy(source: Path, target: Path, blob: ReleaseBlob) -> None:
    mode = "r+b" if blob.name in releases.PARTITION_BLOBS else "wb"
    with source.open("rb") as reader, target.open(mode) as writer:
        writer.writelines(_chunks(reader, blob.size))
        writer.flush()
        os.fsync(writer.fileno())


def _verify(path: Path, blob: ReleaseBlob, problem: str) -> None:
    """Compare the start of a file or partition with a blob, reading the disk and not the cache."""
    digest = hashlib.sha256()
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:  # it may be a FIFO
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        for chunk in _chunks(file, blob.size):
            digest.update(chunk)
    if f"sha256:{digest.hexdigest()}" != blob.digest:
        raise Damaged(f"{blob.name} in {path} has the wrong digest: {problem}")


def _chunks(file: BinaryIO, size: int) -> Iterator[bytes]:
    while size and (chunk := file.read(min(MIB, size))):
        size -= len(chunk)
        yield chunk
