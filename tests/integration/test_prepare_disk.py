"""`edge-node prepare-disk` and the disk key, on a real ext4 file system in a loop file."""

import itertools
import os
import shutil
import subprocess
import time
from dataclasses import replace

import pytest

from edge import documents, joinfile, sealing
from edge.encryption.slots import SlotFile, Unlocker, create_slot
from edge.errors import ConfigError, DiskNotPrepared, RuntimeFailure, StoreError, TrustError
from edge.remote.wipe import WipeStatus
from edge.tools.ctl.actions import mounted_disks
from edge.util import files
from node import wipe
from node.boot import join, prepare_disk
from node.device import device, slot_store
from node.encryption import disk_key, folders, fscrypt
from node.remote.wipe_handler import WIPE_FILE
from node.rollout.bake_time import BakeState, BakingRevision
from node.rollout.manager import BAKE_FILE, RolloutManager
from node.settings import Settings
from tests.support import builders as a
from tests.support.disks_and_cgroups import FORGETFUL, LoopDisk

PLAIN_JOIN = joinfile.JoinFile(
    fleet=a.FLEET,
    root=a.empty_ledger().anchor,
    hubs=(),
    seed=a.JOIN.seed,
    voucher=documents.sign(a.voucher(), a.OPERATOR),
)
TOKEN = a.voucher(labels={"tutti.encrypted": "true"})
JOIN = replace(PLAIN_JOIN, voucher=documents.sign(TOKEN, a.OPERATOR))
FIRST = a.opening_key("first")
SECOND = a.opening_key("second")


class PowerCut(BaseException):
    pass


@pytest.fixture
def disk(tmp_path):
    disk = LoopDisk(tmp_path / "disk", 16, FORGETFUL, features="encrypt")
    yield disk
    disk.close()


@pytest.fixture
def settings(disk):
    return settings_on(disk)


def settings_on(disk):
    files.make_folder(disk.path / "state")
    return Settings(
        state=disk.path / "state",
        containers=disk.path / "containers",
        run=disk.path.with_name("run"),
        podman=f"unix://{disk.path}/no-socket",
    )


def open_device(settings):
    return device.open_device_state(settings, JOIN, os.urandom, time.time)


def test_raw_disk_shows_no_key_private_seed_or_stored_file(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    identity = open_device(settings).identity
    (settings.containers / "volume").write_bytes(b"a customer's record")
    raw = disk.read_raw()
    assert sealing.to_text(identity.mesh).encode() in raw  # the control
    assert disk_key.read(settings) not in raw
    assert b"a customer's record" not in raw
    for seed in (identity.seal.seed, identity.wireguard):
        assert sealing.to_text(seed).encode() not in raw


def test_locked_device_keeps_its_identity_but_opens_nothing(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    before = open_device(settings)
    key = disk_key.read(settings)
    box = sealing.seal(before.identity.public.seal, b"secret")
    disk.reboot()
    locked = open_device(settings)
    assert (before.is_locked, locked.is_locked) == (False, True)
    assert locked.identity.public == before.identity.public
    with pytest.raises(TrustError):
        locked.identity.seal.open(box)
    disk_key.unlock(settings, key)
    assert open_device(settings).identity.seal.open(box) == b"secret"


@pytest.mark.parametrize("key", [b"", bytes(32), bytes(range(64))])
def test_wrong_key_unlocks_nothing(disk, settings, key):
    prepare_disk.prepare(settings, JOIN)
    disk.reboot()
    with pytest.raises(TrustError):
        disk_key.unlock(settings, key)
    assert not disk_key.is_unlocked(settings)


def test_damaged_copy_of_the_key_is_not_returned_and_the_next_unlock_repairs_it(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    key = disk_key.read(settings)
    files.overwrite(settings.state / disk_key.KEY_FILE, bytes(8))
    with pytest.raises(StoreError):
        disk_key.read(settings)
    disk.reboot()
    disk_key.unlock(settings, key)
    assert disk_key.read(settings) == key


def test_store_on_another_disk_is_unlocked_too(tmp_path, disk, settings):
    other = LoopDisk(tmp_path / "other", 16, features="encrypt")
    try:
        settings = replace(settings, containers=other.path / "containers")
        prepare_disk.prepare(settings, JOIN)
        key = disk_key.read(settings)
        (settings.containers / "volume").write_bytes(b"data")
        other.reboot()
        assert not disk_key.is_unlocked(settings)
        disk.reboot()
        disk_key.unlock(settings, key)
        assert (settings.containers / "volume").read_bytes() == b"data"
    finally:
        other.close()


def test_second_run_changes_nothing(settings):
    prepare_disk.prepare(settings, JOIN)
    identity = open_device(settings).identity
    assert prepare_disk.prepare(settings, JOIN) == []
    assert open_device(settings).identity.public == identity.public


@pytest.mark.parametrize("marker", [*folders.SLOTS_FILES, device.CERTIFICATE_FILE])
def test_locked_disk_is_kept_once_it_has_slots_or_has_enrolled(disk, settings, marker):
    prepare_disk.prepare(settings, JOIN)
    open_device(settings)
    identifier = fscrypt.key_identifier(settings.containers)
    files.write(settings.state / marker, b"damaged")
    disk.reboot()
    assert prepare_disk.prepare(settings, JOIN) == []
    assert fscrypt.key_identifier(settings.containers) == identifier


def test_power_cut_at_any_step_ends_encrypted_and_keeps_the_old_store(disk, settings, monkeypatch):
    files.write(settings.containers / "volume", b"old data")
    open_device(settings)  # plain keys, of an earlier attempt
    plain_keys = (settings.state / device.KEYS_FILE).read_bytes()
    fsync = os.fsync
    for step in itertools.count():
        calls = itertools.count()

        def cut(descriptor, calls=calls, step=step):
            if next(calls) == step:
                disk.save_state()
                raise PowerCut
            fsync(descriptor)

        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", cut)
            try:
                prepare_disk.prepare(settings, JOIN)
                break
            except PowerCut:
                disk.restore_state()
        with pytest.raises(DiskNotPrepared):
            prepare_disk.check_prepared(settings, JOIN)
    assert step > 5
    prepare_disk.check_prepared(settings, JOIN)
    assert fscrypt.key_identifier(settings.containers)
    assert not open_device(settings).is_locked
    assert (settings.state / device.KEYS_FILE).read_bytes() != plain_keys
    assert [each.read_bytes() for each in disk.path.glob("containers.*/volume")] == [b"old data"]


def test_empty_store_is_replaced_while_its_reserve_is_a_mount_point(disk, settings):
    """So it is in edge-node.service, if the daemon has started before the join file arrived."""
    reserve = settings.containers / "storage/tutti-reserve"
    reserve.mkdir(parents=True)
    subprocess.run(["mount", "--bind", reserve, reserve], check=True)
    try:
        prepare_disk.prepare(settings, JOIN)
        assert disk_key.is_encrypted(settings.containers)
    finally:
        subprocess.run(["umount", *disk.path.rglob(reserve.name)], check=True)


def test_plain_join_file_undoes_the_preparation(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    open_device(settings)
    disk.reboot()
    with pytest.raises(DiskNotPrepared):
        prepare_disk.check_prepared(settings, PLAIN_JOIN)
    prepare_disk.prepare(settings, PLAIN_JOIN)
    prepare_disk.check_prepared(settings, PLAIN_JOIN)
    assert fscrypt.key_identifier(settings.containers) is None
    assert not open_device(settings).is_encrypted


def test_file_system_without_the_feature_is_refused_unchanged(tmp_path):
    disk = LoopDisk(tmp_path / "disk", 16)
    try:
        settings = settings_on(disk)
        files.write(settings.containers / "volume", b"data")
        before = sorted(disk.path.rglob("*"))
        with pytest.raises(ConfigError, match="tune2fs"):
            prepare_disk.prepare(settings, JOIN)
        assert sorted(disk.path.rglob("*")) == before
    finally:
        disk.close()


def podman_info(settings, **changed):
    store = settings.containers / "storage"
    return {"store": {"graphRoot": store, "volumePath": store / "volumes"} | changed}


@pytest.mark.parametrize("moved", ["graphRoot", "volumePath"])
def test_store_is_refused_while_podman_uses_a_plain_folder(disk, settings, moved):
    prepare_disk.prepare(settings, JOIN)
    guard = open_device(settings).store_guard
    with pytest.raises(RuntimeFailure):
        guard.check(lambda: podman_info(settings, **{moved: disk.path / "elsewhere"}))
    assert guard.find_plain_folder() == disk.path
    guard.check(lambda: podman_info(settings))
    assert guard.find_plain_folder() is None


def test_podman_is_not_asked_about_a_locked_or_deleted_store(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    guard = open_device(settings).store_guard
    settings.containers.rmdir()
    with pytest.raises(RuntimeFailure):
        guard.check(pytest.fail)
    disk.reboot()
    with pytest.raises(RuntimeFailure):
        open_device(settings).store_guard.check(pytest.fail)


def test_device_whose_encrypted_folder_came_back_plain_writes_nothing_there(disk, settings):
    prepare_disk.prepare(settings, JOIN)
    identity = open_device(settings).identity
    folder = settings.state / folders.ENCRYPTED_FOLDER
    shutil.rmtree(folder)
    for _ in ("missing", "plain"):
        opened = open_device(settings)
        assert opened.identity.public == identity.public
        assert opened.store_guard.find_plain_folder() == folder
        assert not opened.store.private_folder.is_relative_to(disk.path)
        folder.mkdir(exist_ok=True)


def test_locked_starts_do_not_count_against_a_baking_revision(disk, settings):
    def start():
        manager = RolloutManager(device=open_device(settings), emit_event=print)
        manager.load()
        return manager.bake.state.watched["shop/web.1"].starts

    prepare_disk.prepare(settings, JOIN)
    state = BakeState(watched={"shop/web.1": BakingRevision(version=2, has_begun=True)})
    open_device(settings).store.state.save(BAKE_FILE, state)
    assert start() == 1
    disk.reboot()
    assert start() == 0


@pytest.mark.parametrize("is_locked", [False, True])
def test_wipe_overwrites_the_slots_and_locks_the_disk(disk, settings, is_locked):
    prepare_disk.prepare(settings, JOIN)
    before = open_device(settings)
    slots = os.urandom(100)
    for name in (*folders.SLOTS_FILES, f"damaged/{folders.SLOTS_FILE_NAME}"):
        files.write(settings.state / name, slots)
    files.write(before.store.private_folder / "logs" / "web.log", b"a line")
    before.store.state.save(WIPE_FILE, WipeStatus(id="0" * 16))
    if is_locked:
        disk.reboot()
    assert disk.read_raw().count(slots)
    wipe.run(settings)
    status = before.store.state.load(WIPE_FILE)
    assert status.has_destroyed_key
    assert bool(status.problems) != is_locked  # there is no Podman, which a locked wipe never asks
    assert disk.read_raw().count(slots) == 0
    after = open_device(settings)
    assert (after.is_locked, after.identity.public) == (True, before.identity.public)


@pytest.fixture
def image_settings(disk):
    """Return the folders of a firmware image, whose state partition is ``disk``."""
    files.make_folder(state := disk.path / "lib/tutti-node")
    return Settings(state=state, containers=disk.path / "lib/containers")


def enrol(settings, data, operator):
    """Prepare the disk, and store a volume and one operator's slot; return the printed lines."""
    changes = prepare_disk.prepare(settings, JOIN)
    files.write(settings.containers / "volume", data)
    unlocker = Unlocker(kind="operator", name="operator", key=operator.public)
    slot = create_slot(disk_key.read(settings), "d-1", unlocker)
    slot_store.save(settings.state, SlotFile(slots=(slot,)))
    return "\n".join(changes)


def unlock_mounted(disk, *operators):
    found = mounted_disks.find_disk(disk.path)
    unlocked = mounted_disks.unlock_disk(found, {each.public: each for each in operators})
    mounted_disks.require_unlocked(found, unlocked)


def volumes(disk):
    return {each.read_bytes() for each in disk.path.glob("lib/containers*/volume")}


def test_the_store_of_an_identity_that_was_moved_aside_opens(disk, image_settings):
    enrol(image_settings, b"old", FIRST)
    disk.reboot()
    join.quarantine_damaged_state(image_settings.state)
    assert "delete" not in enrol(image_settings, b"new", SECOND)
    disk.reboot()
    assert not volumes(disk)
    with pytest.raises(TrustError, match="old-1"):
        unlock_mounted(disk, SECOND)
    assert volumes(disk) == {b"new"}
    unlock_mounted(disk, FIRST, SECOND)
    assert volumes(disk) == {b"old", b"new"}


def test_the_store_opens_without_the_encrypted_folder(disk, image_settings):
    enrol(image_settings, b"data", FIRST)
    shutil.rmtree(image_settings.state / folders.ENCRYPTED_FOLDER)
    files.sync_folder(image_settings.state)
    disk.reboot()
    assert not volumes(disk)
    unlock_mounted(disk, FIRST)
    assert volumes(disk) == {b"data"}


def test_log_of_a_failed_revision_is_kept_but_encrypted(disk, settings):
    def start():
        manager = RolloutManager(device=open_device(settings), emit_event=lambda *_, **__: None)
        manager.load()
        return manager

    prepare_disk.prepare(settings, JOIN)
    state = BakeState(watched={"shop/web.1": BakingRevision(version=2)})
    open_device(settings).store.state.save(BAKE_FILE, state)
    manager = start()
    failure = manager.mark_failed("shop/web.1", "the reason", "a customer's record")
    manager.mark_revision_started("shop/web.1", 1)  # the rollback
    assert start().bake.failure_log_tail(failure) == "a customer's record"
    raw = disk.read_raw()
    assert (b"the reason" in raw, b"a customer's record" in raw) == (True, False)
