"""Selects the slot that a Raspberry Pi's firmware starts.

autoboot.txt names the default boot partition, and one for a boot with the tryboot flag. The
firmware clears the flag at that boot, so any reset leads back to the default.
"""

import os
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from edge.documents.upgrades import Release
from edge.errors import Damaged
from edge.install import system
from edge.upgrades import releases, tryboot
from edge.util import decoding
from node.boot.bootcount import TRIAL_PARAMETER
from node.upgrade.boot_loader import OTHER_SLOT, ROOT_PARAMETER


class Tryboot(Struct, frozen=True):
    """The `BootLoader` of a device that runs the slot ``running``, with /efi under ``root``."""

    root: Path
    running: str
    name: str = "tryboot"

    def boot_files(self, slot: str) -> Mapping[str, Path]:
        return {releases.BOOT_BLOB: self._partition(slot)}

    def is_on_trial(self, slot: str) -> bool:
        # After a power cut the old slot runs, exactly as after a crash. Neither counts as a failed
        # trial here, so the updater treats both as an interruption, and tries once more.
        return slot == self.running and self._is_selected(OTHER_SLOT[slot], slot)

    def saved_cmdline(self, slot: str) -> str:
        is_default = any(self._is_selected(slot, trial) for trial in OTHER_SLOT)
        return f"{ROOT_PARAMETER}{slot}" if is_default else ""  # the release has the rest

    def disable(self, slot: str) -> None:
        self._select(OTHER_SLOT[slot], OTHER_SLOT[slot])

    def start_trial(self, slot: str, cmdline: str, fallback: str) -> None:
        _overwrite(self._partition(slot), self._blob_size(slot), tryboot.render_cmdline(cmdline))
        self._select(fallback, slot)
        system.run_command("systemctl", "start", "tutti-tryboot.service")
        system.run_command("systemctl", "reboot")

    def commit(self, slot: str, cmdline: str) -> None:  # noqa: ARG002
        # The running command line also has the firmware's additions, so cmdline.txt is edited.
        offset = self._blob_size(slot)
        with self._partition(slot).open("rb") as file:
            words = os.pread(file.fileno(), tryboot.CMDLINE_BYTES, offset).decode().split()
        line = " ".join(word for word in words if not word.startswith(TRIAL_PARAMETER))
        _overwrite(self._partition(slot), offset, tryboot.render_cmdline(line))
        self._select(slot, slot)

    def _partition(self, slot: str) -> Path:
        return self.root / "dev/disk/by-partlabel" / tryboot.PARTITION_NAMES[slot]

    def _blob_size(self, slot: str) -> int:
        path = self.root / "efi" / slot / "release.json"
        release = decoding.decode(path.read_bytes(), Release, f"cannot read {path}", raises=Damaged)
        if blob := releases.find_blob(release, releases.BOOT_BLOB):
            return blob.size
        raise Damaged(f"cannot use {path}: it has no boot partition")

    def _is_selected(self, default: str, trial: str) -> bool:
        content = (self.root / "efi" / tryboot.AUTOBOOT_FILE).read_bytes()
        return content == tryboot.render_autoboot(default, trial)

    def _select(self, default: str, trial: str) -> None:
        content = tryboot.render_autoboot(default, trial)
        _overwrite(self.root / "efi" / tryboot.AUTOBOOT_FILE, 0, content, is_whole_file=True)


def _overwrite(path: Path, offset: int, content: bytes, *, is_whole_file: bool = False) -> None:
    with path.open("r+b", buffering=0) as file:
        os.pwrite(file.fileno(), content, offset)
        if is_whole_file:  # somebody may have added lines by hand
            file.truncate(len(content))
        os.fsync(file.fileno())
