"""The card of an image device as files in a folder: two system slots and a boot partition."""

import hashlib
import os
import re

import pytest

from edge.documents.upgrades import ReleaseBlob
from edge.install import system
from node.upgrade.slots import SlotInstaller
from tests.support import builders as a

SLOT_SIZE = 64
OPTIONS = {"boot": "systemd-boot", "cmdline": "ro quiet"}
RELEASED_ENTRY = (
    "title Tutti\nversion 1\nlinux /a/vmlinuz\ninitrd /a/initrd.img\n"
    "options root=PARTLABEL=tutti-root-a ro released\n"
)
"""The entry of a card that Tutti 0.2.0 built."""


class PowerCut(BaseException):
    pass


class Card:
    """A device that runs the system ``old``, built by Tutti 0.2.0, from slot a."""

    def __init__(self, root, entry="tutti-a.conf"):
        self.root, self.entries = root, root / "efi/loader/entries"
        files = {
            "usr/lib/tutti/system.json": '{"system": "shop", "architecture": "amd64"}',
            "dev/disk/by-partlabel/tutti-root-a": "old root".ljust(SLOT_SIZE),
            "dev/disk/by-partlabel/tutti-root-b": "".ljust(SLOT_SIZE),
            "efi/a/vmlinuz": "old kernel",
            "efi/a/initrd.img": "old initrd",
            f"efi/loader/entries/{entry}": RELEASED_ENTRY,
            "proc/cmdline": "",
        }
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        assert self.boot() == "old"

    def release(self, name, **changes):
        blobs, paths = [], {}
        for part in ("root", "kernel", "initrd"):
            content = f"{name} {part}".encode()
            paths[part] = self.root / f"{name}.{part}"
            paths[part].write_bytes(content)
            digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
            blobs.append(ReleaseBlob(name=part, digest=digest, size=len(content)))
        fields = {"system": "shop", "blobs": tuple(blobs), "options": OPTIONS, **changes}
        return a.release(**fields), paths

    def boot(self):
        """Start the entry that systemd-boot would; return the name of its complete system."""
        path = max(self.entries.glob("tutti-*.conf"), key=rank)
        fields = parse(path)
        if left := re.search(r"\+([1-9])", path.name):
            path.rename(path.with_name(path.name.replace(left[0], f"+{int(left[1]) - 1}")))
        self.cmdline = f"initrd={fields['initrd']} {fields['options']}"
        (self.root / "proc/cmdline").write_text(self.cmdline)
        self.installer = SlotInstaller(self.root)
        label = re.search(r"root=PARTLABEL=(\S+)", self.cmdline)[1]
        name, part, *_ = (self.root / "dev/disk/by-partlabel" / label).read_text().split()
        assert part.startswith("root")
        assert (self.root / f"efi{fields['linux']}").read_text() == f"{name} kernel"
        assert (self.root / f"efi{fields['initrd']}").read_text() == f"{name} initrd"
        return name

    def try_out(self, name):
        self.installer.stage(*self.release(name))
        self.installer.activate(900)
        assert self.boot() == name

    def upgrade(self, name):
        self.try_out(name)
        self.installer.commit()


def parse(path):
    return dict(line.split(" ", 1) for line in path.read_text().splitlines())


def rank(path):
    fields = parse(path)
    version = int(fields["version"]) if "sort-key" in fields else 0
    return ("+0" not in path.name, version, path.name)


@pytest.fixture(autouse=True)
def no_reboot_or_fsync(monkeypatch):
    monkeypatch.setattr(system, "run_command", lambda *_: "")
    monkeypatch.setattr(os, "fsync", lambda _: None)
