"""The A/B installer on a Raspberry Pi, with files as partitions and a model of the firmware."""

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
from edge.upgrades import releases, tryboot
from node.settings import Settings
from node.upgrade import local_blobs, slots
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Health, Record
from node.upgrade.slots import SlotInstaller
from node.upgrade.updater import Updater
from tests.node.upgrade.memory_card import PowerCut
from tests.support import builders as a

PARTITION_SIZE = 2048
FIRMWARE_OPTIONS = "coherent_pool=1M watchdog.open_timeout=180 " + "x=y " * 128
"""The firmware adds its own parameters to those in cmdline.txt."""


class Board:
    """A new card with the system ``old``. A boot blob ends in "|", where cmdline.txt begins."""

    def __init__(self, root, patch):
        self.root, self.partitions = root, root / "dev/disk/by-partlabel"
        self.has_flag, self.can_set_flag = False, True
        release, _ = self.release("old")
        cmdline = tryboot.render_cmdline("root=PARTLABEL=tutti-root-a ro")
        files = {
            "usr/lib/tutti/system.json": b'{"system": "shop", "architecture": "arm64"}',
            "efi/autoboot.txt": tryboot.render_autoboot("a", "a"),
            "efi/a/release.json": msgspec.json.encode(release),
            "proc/cmdline": b"",
        }
        disk = {"root-a": b"old root|", "boot-a": b"old boot|" + cmdline}
        for name in ("root-a", "root-b", "boot-a", "boot-b"):
            files[f"dev/disk/by-partlabel/tutti-{name}"] = disk.get(name, b"").ljust(PARTITION_SIZE)
        for name, content in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_bytes(content)
        patch.setattr(system, "run_command", self.systemctl)
        patch.setattr(os, "fsync", lambda _: None)
        assert self.boot() == "old"

    def systemctl(self, _program, verb, *_units):
        if verb == "start":
            if not self.can_set_flag:
                raise ConfigError("tutti-tryboot.service failed")
            self.has_flag = True
        return ""

    def release(self, name):
        blobs, paths = [], {}
        self.root.mkdir(exist_ok=True)
        for part in ("root", "boot"):
            content = f"{name} {part}|".encode()
            paths[part] = self.root / f"{name}.{part}"
            paths[part].write_bytes(content)
            digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
            blobs.append(ReleaseBlob(name=part, digest=digest, size=len(content)))
        options = {"boot": "tryboot", "cmdline": "ro"}
        return a.release(system="shop", blobs=tuple(blobs), options=options), paths

    def read_autoboot(self):
        """Return the settings whose filter passes. A later line replaces an earlier one."""
        text, settings, is_active = (self.root / "efi/autoboot.txt").read_text(), {}, True
        assert len(text) <= 512
        for line in text.splitlines():
            if line.startswith("["):
                is_active = {"[all]": True, "[tryboot]": self.has_flag}[line]
            elif is_active:
                settings.update([line.split("=")])
        return settings

    def boot(self):
        """Reset the board, which clears the flag; return the name of the complete system."""
        settings, self.has_flag = self.read_autoboot(), False
        assert settings["tryboot_a_b"] == "1"  # or the firmware would look for tryboot.txt
        slot = {"2": "a", "3": "b"}[settings["boot_partition"]]
        blob, _, rest = (self.partitions / f"tutti-boot-{slot}").read_text().partition("|")
        self.cmdline = rest[: tryboot.CMDLINE_BYTES].splitlines()[0]
        (self.root / "proc/cmdline").write_text(FIRMWARE_OPTIONS + self.cmdline)
        self.installer = SlotInstaller(self.root)
        name = blob.removesuffix(" boot")
        assert (
            (self.partitions / re.search(r"root=PARTLABEL=(\S+)", self.cmdline)[1])
            .read_text()
            .startswith(f"{name} root|")
        )
        return name

    def power_cycle(self):
        self.has_flag = False
        return self.boot()

    def activate(self, name):
        self.installer.stage(*self.release(name))
        self.installer.activate(900)

    def try_out(self, name):
        self.activate(name)
        assert self.boot() == name

    def upgrade(self, name):
        self.try_out(name)
        self.installer.commit()


@pytest.fixture
def board(tmp_path, monkeypatch):
    return Board(tmp_path, monkeypatch)


def test_each_upgrade_starts_the_other_slot_from_then_on(board):
    for name, slot in (("second", "b"), ("third", "a"), ("new", "b")):
        board.upgrade(name)
        assert not board.installer.inspect().is_on_trial
        assert [board.boot(), board.power_cycle()] == [name] * 2
        assert board.cmdline == f"root=PARTLABEL=tutti-root-{slot} ro"
        assert board.installer.inspect().running == board.release(name)[0]


def test_any_reset_during_a_trial_starts_the_old_system(board):
    """The firmware's watchdog, the initrd's boot watchdog and a panic all reset the board."""
    board.try_out("new")
    assert board.installer.inspect().is_on_trial
    assert "tutti.trial=1200" in board.cmdline.split()
    assert [board.boot(), board.boot()] == ["old", "old"]
    assert "tutti.trial" not in board.cmdline
    assert not board.installer.inspect().is_on_trial


def test_commit_disarms_the_boot_watchdog(board):
    board.try_out("new")
    armed = board.root / slots.WATCHDOG_FILE
    armed.parent.mkdir(parents=True)
    armed.touch()
    board.installer.commit()
    assert not armed.exists()


@pytest.mark.parametrize(("failures", "phase"), [(0, "idle"), (1, "failed")])
def test_a_forgotten_flag_is_tried_once_more(board, failures, phase):
    board.activate("new")
    assert board.power_cycle() == "old"
    exchange = Exchange(Settings(state=board.root / "state", run=board.root))
    exchange.updater_folder.mkdir()
    candidate = releases.release_id(board.release("new")[0])
    exchange.write_record(Record(phase="trial", candidate=candidate, failures=failures))
    now = [0.0]

    def sleep(seconds):
        now[0] += seconds
        exchange.write_health(Health(pid=1, written_at=now[0], hub="direct", can_download=True))

    Updater(
        exchange=exchange,
        installer=board.installer,
        load_upgrade=a.upgrade,
        save_journal=print,
        reboot=board.boot,
        clock=lambda: now[0],
        sleep=sleep,
    ).run()
    assert exchange.read_record().phase == phase
    board.upgrade("new")


def test_rollback_starts_the_old_system_even_with_the_flag(board):
    board.try_out("new")
    board.installer.roll_back()
    board.has_flag = True
    assert board.boot() == "old"


def test_activation_fails_if_the_flag_cannot_be_set(board):
    board.can_set_flag = False
    with pytest.raises(ConfigError):
        board.activate("new")
    board.installer.roll_back()
    assert board.boot() == "old"


def test_revert_to_the_first_card_is_a_trial(board):
    board.upgrade("new")
    assert board.installer.stage_previous() == board.release("old")[0]
    board.installer.activate(900)
    assert [board.boot(), board.boot()] == ["old", "new"]


def test_damaged_release_file_is_not_committed(board):
    board.try_out("new")
    (board.root / "efi/b/release.json").write_text("{")
    with pytest.raises(Damaged):
        board.installer.commit()
    assert board.boot() == "old"


def test_lines_added_to_autoboot_by_hand_are_removed(board):
    with (board.root / "efi/autoboot.txt").open("a") as file:
        file.write("[all]\nboot_partition=2\n")
    board.upgrade("new")
    assert board.boot() == "new"


def test_refuses_a_release_for_systemd_boot(board):
    release, paths = board.release("new")
    options = {**release.options, "boot": "systemd-boot"}
    with pytest.raises(ConfigError):
        board.installer.stage(msgspec.structs.replace(release, options=options), paths)


def test_boot_partition_is_the_base_of_a_delta(board, monkeypatch):
    monkeypatch.setattr(local_blobs, "BOOT_FOLDER", board.root / "efi")
    (board.root / "tutti-dev").symlink_to("dev")
    exchange = Exchange(Settings(state=board.root / "state", run=board.root / "node"))
    release, _ = board.release("old")
    assert local_blobs.find_blobs(exchange, release).keys() == {e.digest for e in release.blobs}


def cut_after(count, patch):
    """Raise `PowerCut` after that many calls that change the disk."""
    calls = itertools.count(1)

    def wrap(function):
        def call(*args, **options):
            if next(calls) > count:
                raise PowerCut
            return function(*args, **options)

        return call

    for name in ("fsync", "unlink", "replace", "pwrite"):
        patch.setattr(os, name, wrap(getattr(os, name)))


@pytest.mark.parametrize("end", ["commit", pytest.param("roll_back", marks=pytest.mark.long)])
def test_power_cut_after_any_write_leaves_a_complete_system(tmp_path, monkeypatch, end):
    for count in itertools.count():
        board = Board(tmp_path / str(count), monkeypatch)
        board.upgrade("second")
        with monkeypatch.context() as patch, suppress(PowerCut):
            cut_after(count, patch)
            board.try_out("new")
            getattr(board.installer, end)()
            break
        assert board.power_cycle() in ({"second", "new"} if end == "commit" else {"second"})
        assert "tutti.trial" not in board.cmdline  # the boot watchdog would reset it for ever
        board.has_flag = True
        assert board.boot() in {"second", "new"}
    assert count > 10
