"""The A/B installer, with files as partitions and a model of systemd-boot's choice of entry."""

import itertools
import os
import re
from contextlib import suppress

import msgspec
import pytest

from edge.errors import ConfigError, Damaged
from node.upgrade import slots
from tests.node.upgrade import memory_card
from tests.node.upgrade.memory_card import OPTIONS, SLOT_SIZE, Card, PowerCut

no_reboot_or_fsync = memory_card.no_reboot_or_fsync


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


def commit_debian_13(card):
    card.installer.stage(*card.release("trixie", options=OPTIONS | {"debian": "13"}))
    card.installer.activate(900)
    assert card.boot() == "trixie"
    description = '{"system": "shop", "architecture": "amd64", "debian": 13}'
    (card.root / "usr/lib/tutti/system.json").write_text(description)
    card.installer.commit()


@pytest.mark.parametrize("recorded", [{}, {"debian": "12"}])
def test_lower_debian_release_is_not_written(card, recorded):
    commit_debian_13(card)
    with pytest.raises(ConfigError, match="Debian 12"):
        card.installer.stage(*card.release("bookworm", options=OPTIONS | recorded))
    assert (card.root / "efi/a/vmlinuz").read_text() == "old kernel"
    card.installer.stage(*card.release("next", options=OPTIONS | {"debian": "13"}))


@pytest.mark.parametrize("has_release_file", [False, True])
def test_revert_refuses_a_lower_debian_release(card, has_release_file):
    if has_release_file:
        card.upgrade("second")
    commit_debian_13(card)
    with pytest.raises(ConfigError, match="Debian 12"):
        card.installer.stage_previous()
    assert "Debian 12" in card.installer.inspect().revert_problem
    assert [card.boot() for _ in range(4)] == ["trixie"] * 4
