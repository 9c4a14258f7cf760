"""Selects which of the two slots of an image the boot loader starts.

systemd-boot starts the entry with the highest ``version``, unless that entry has used up the boot
attempts in its file name. No EFI variable is written, and the boot loader is never replaced.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from edge.install import system
from edge.upgrades.deadlines import BOOT_ATTEMPTS
from edge.util import files

ROOT_PARAMETER = "root=PARTLABEL=tutti-root-"
OTHER_SLOT = {"a": "b", "b": "a"}


class BootLoader(Protocol):
    """A boot loader. After a power cut in any method it must still start a complete slot."""

    @property
    def name(self) -> str:
        """Return the value of ``options["boot"]`` in the releases that it can start."""

    def boot_files(self, slot: str) -> Mapping[str, Path]:
        """Return where a slot's blobs other than the root file system go, by blob name."""

    def is_on_trial(self, slot: str) -> bool:
        """Return whether a slot has been started on trial and not committed."""

    def saved_cmdline(self, slot: str) -> str:
        """Return the kernel command line with which a slot can be started, or "" if it cannot."""

    def disable(self, slot: str) -> None:
        """Never start this slot again."""

    def start_trial(self, slot: str, cmdline: str, fallback: str) -> None:
        """Reboot into ``slot``, such that a failed boot leads back to the slot ``fallback``."""

    def commit(self, slot: str, cmdline: str) -> None:
        """Start this slot from now on."""


class SystemdBoot(Struct, frozen=True):
    """systemd-boot, with its entries on the EFI system partition ``esp``."""

    esp: Path
    name: str = "systemd-boot"

    def boot_files(self, slot: str) -> Mapping[str, Path]:
        return {"kernel": self.esp / slot / "vmlinuz", "initrd": self.esp / slot / "initrd.img"}

    def is_on_trial(self, slot: str) -> bool:
        return bool(self._entries(f"{slot}-trial+*"))

    def saved_cmdline(self, slot: str) -> str:
        lines = (_read_entry(path).get("options", "") for path in self._entries(f"{slot}*"))
        return next(filter(None, lines), "")

    def disable(self, slot: str) -> None:
        # The trial's entry goes last: while it exists, the updater repeats the rollback.
        for path in sorted(self._entries(f"{slot}*"), key=lambda each: "-trial" in each.name):
            files.remove(path)

    def start_trial(self, slot: str, cmdline: str, fallback: str) -> None:
        # An entry of a new card counts attempts too, and would be no fallback without any left.
        for path in self._entries(f"{fallback}+*"):
            write_file(path.with_name(f"tutti-{fallback}.conf"), path.read_bytes())
            files.remove(path)
        for path in self._entries(f"{slot}-trial*"):
            files.remove(path)
        # The name differs from that of the slot's permanent entry, because Tutti 0.2.0 ends a
        # trial by removing the counter from the name, and does not replace an existing file.
        self._write_entry(f"{slot}-trial+{BOOT_ATTEMPTS}", slot, cmdline)
        system.run_command("systemctl", "reboot")

    def commit(self, slot: str, cmdline: str) -> None:
        self._write_entry(slot, slot, cmdline)
        for path in self._entries(f"{slot}[-+]*"):
            files.remove(path)

    def _entries(self, pattern: str) -> list[Path]:
        return sorted(self.esp.glob(f"loader/entries/tutti-{pattern}.conf"))

    def _write_entry(self, name: str, slot: str, cmdline: str) -> None:
        versions = (_read_entry(path).get("version", "") for path in self._entries("*"))
        version = max((int(each) for each in versions if each.isdecimal()), default=0) + 1
        # Without a sort key, systemd-boot orders entries by file name and ignores their version.
        text = f"title Tutti, slot {slot}\nsort-key tutti\nversion {version}\n"
        text += f"linux /{slot}/vmlinuz\ninitrd /{slot}/initrd.img\noptions {cmdline}\n"
        write_file(self.esp / f"loader/entries/tutti-{name}.conf", text.encode())


def write_file(path: Path, content: bytes) -> None:
    """Replace a file on FAT, where a renamed file is empty until it has been synced again."""
    files.write(path, content)
    files.sync_file(path)


def _read_entry(path: Path) -> dict[str, str]:
    lines = path.read_text(errors="replace").splitlines()
    return {key: value for key, _, value in (line.partition(" ") for line in lines)}
