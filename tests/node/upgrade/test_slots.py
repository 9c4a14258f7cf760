"""The A/B installer, with files as partitions and a model of systemd-boot's choice of entry."""

import hashlib
import itertools
import os
import re
from contextlib import suppress

import msgspec
import pytest

from edge.documents.upgrades import ReleaseBlob
from edge.errors import ConfigError, Damaged
from edge.install import system
from node.upgrade import slots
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
def _no_reboot_or_fsync(monkeypatch):
    monkeypatch.setattr(system, "run_command", lambda *_: "")
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture
def card(tmp_path):
    return Card(tmp_path)


def test_each_upgrade_starts_the_other_slot_from_then_on(card):
    for name, slot in (("second", "b"), ("third", "a"), ("fourth", "b")):
        card.upgrade(name)
        assert not card.installer.inspect().is_on_trial
        assert [card.boot() for _ in range(3)] == [name] * 3
        assert card.cmdline.split()[1:] == [f"root=PARTLABEL=tutti-root-{slot}", "ro", "quiet"]
        assert card.installer.inspect().running == card.release(name)[0]


def test_staged_system_does_not_start(card):
    card.installer.stage(*card.release("new"))
    assert card.boot() == "old"
    assert not card.installer.inspect().has_failed_trial


@pytest.mark.parametrize("entry", ["tutti-a.conf", "tutti-a+1.conf"])
def test_old_system_starts_after_two_boots_without_a_commit(tmp_path, entry):
    card = Card(tmp_path, entry)
    card.try_out("new")
    assert card.installer.inspect().is_on_trial
    assert "tutti.trial=1200" in card.cmdline.split()
    assert [card.boot() for _ in range(4)] == ["new", "old", "old", "old"]
    assert not card.installer.inspect().is_on_trial
    assert card.installer.inspect().has_failed_trial


def test_commit_disarms_the_boot_watchdog(card):
    card.try_out("new")
    armed = card.root / slots.WATCHDOG_FILE
    armed.parent.mkdir(parents=True)
    armed.touch()
    card.installer.commit()
    assert not armed.exists()


def test_rollback_starts_the_old_system(card):
    card.try_out("new")
    card.installer.roll_back()
    assert card.boot() == "old"


def test_rollback_after_a_failed_activation_keeps_the_running_system(card):
    card.upgrade("second")
    card.installer.stage(*card.release("third"))
    card.installer.activate(900)
    card.installer.roll_back()
    assert card.boot() == "second"


def test_rollback_never_removes_the_only_entry(card):
    card.try_out("new")
    (card.entries / "tutti-a.conf").unlink()
    card.installer.roll_back()
    assert card.boot() == "new"
    assert not card.installer.inspect().is_on_trial


def test_revert_to_a_released_card_lasts_once_its_boot_check_has_passed(card):
    card.upgrade("new")
    assert card.installer.stage_previous() is None
    card.installer.activate(900)
    assert card.boot() == "old"
    assert "released" in card.cmdline.split()
    (counted,) = card.entries.glob("*+*")
    blessed = counted.with_name(re.sub(r"\+\d", "", counted.name))
    assert not blessed.exists()  # systemd-bless-boot would leave the counter in place
    counted.rename(blessed)
    assert [card.boot() for _ in range(3)] == ["old"] * 3
    card.upgrade("next")


def test_revert_is_a_trial(card):
    card.upgrade("second")
    card.upgrade("third")
    assert card.installer.stage_previous() == card.release("second")[0]
    card.installer.activate(900)
    assert [card.boot() for _ in range(3)] == ["second", "second", "third"]


def test_revert_refuses_an_empty_or_damaged_slot(card):
    with pytest.raises(ConfigError):
        card.installer.stage_previous()
    card.upgrade("second")
    card.upgrade("third")
    (card.root / "efi/b/vmlinuz").write_text("bit rot")
    with pytest.raises(Damaged):
        card.installer.stage_previous()


@pytest.mark.parametrize("damage", [lambda path: path.write_text("bad"), os.mkfifo])
def test_damaged_download_leaves_the_previous_system(card, damage):
    card.upgrade("second")
    release, paths = card.release("third")
    paths["initrd"].unlink()
    damage(paths["initrd"])
    with pytest.raises((Damaged, OSError)):
        card.installer.stage(release, paths)
    assert card.installer.stage_previous() is None


def test_disk_that_loses_writes_is_detected(card, monkeypatch):
    slot = card.root / "dev/disk/by-partlabel/tutti-root-b"
    monkeypatch.setattr(os, "fsync", lambda _: slot.write_bytes(bytes(SLOT_SIZE)))
    with pytest.raises(Damaged):
        card.installer.stage(*card.release("new"))
    with pytest.raises(ConfigError):
        card.installer.activate(900)


def test_release_that_does_not_fit_the_device_is_refused(card):
    release, paths = card.release("new")
    for refused in (
        card.release("x" * SLOT_SIZE)[0],
        msgspec.structs.replace(release, options={**OPTIONS, "boot": "tryboot"}),
        msgspec.structs.replace(release, blobs=release.blobs[:2]),
    ):
        with pytest.raises(ConfigError) as raised:
            card.installer.stage(refused, paths)
        assert not isinstance(raised.value, Damaged)


def test_reports_the_floor_and_the_size_of_a_slot(card):
    (card.root / "efi/floor").write_text("7\n")
    installed = card.installer.inspect()
    assert (installed.floor, installed.capacity, installed.running) == (7, SLOT_SIZE, None)


def cut_after(count, patch):
    """Raise `PowerCut` after that many calls that change the disk."""
    calls = itertools.count(1)

    def wrap(function):
        def call(*args, **options):
            if next(calls) > count:
                raise PowerCut
            return function(*args, **options)

        return call

    for name in ("fsync", "unlink", "replace"):
        patch.setattr(os, name, wrap(getattr(os, name)))


@pytest.mark.parametrize("end", ["commit", "roll_back"])
def test_power_cut_after_any_write_leaves_a_complete_system(tmp_path, monkeypatch, end):
    for count in itertools.count():
        card = Card(tmp_path / str(count), "tutti-a+1.conf")
        with monkeypatch.context() as patch, suppress(PowerCut):
            cut_after(count, patch)
            card.try_out("new")
            getattr(card.installer, end)()
            break
        assert card.boot() in {"old", "new"}
        if card.installer.inspect().is_on_trial:
            card.installer.roll_back()
            assert card.boot() == "old"
        card.upgrade("next")
    assert count > 20


def test_power_cut_while_overwriting_the_previous_system_never_starts_it(tmp_path, monkeypatch):
    for count in itertools.count():
        card = Card(tmp_path / str(count))
        card.upgrade("second")
        with monkeypatch.context() as patch, suppress(PowerCut):
            cut_after(count, patch)
            card.installer.stage(*card.release("third"))
            break
        assert card.boot() == "second"
        (card.entries / "tutti-b.conf").unlink()
        assert not list(card.entries.glob("tutti-*")) or card.boot() == "old"
