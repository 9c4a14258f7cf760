"""Faults during a trial, with the real updater and installers."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from edge.errors import StoreError
from edge.util import files
from node.settings import Settings
from node.upgrade import self_test
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Health, Request
from node.upgrade.updater import Updater
from tests.node.upgrade import memory_card
from tests.node.upgrade.memory_card import OPTIONS, Card, PowerCut
from tests.support import builders as a
from tests.support.packaged_device import HEALTHY, PackagedDevice

no_reboot_or_fsync = memory_card.no_reboot_or_fsync
ROLLOUT = a.rollout(healthy_for=120, progress_deadline=300)


class ImageDevice:
    """Runs the system ``old``. The name of a system says how it behaves."""

    def __init__(self, root):
        self.card, self.system, self.now, self.has_power = Card(root), "old", 0.0, True
        self.exchange = Exchange(Settings(state=root / "state", run=root / "run"))
        self.upgrade = a.upgrade(rollout=ROLLOUT)

    @property
    def record(self):
        return self.exchange.read_record()

    def sign(self, name, **options):
        release, paths = self.card.release(name, options=OPTIONS | options)
        for blob in release.blobs:
            files.write(self.exchange.blob_file(blob.digest), paths[blob.name].read_bytes())
        self.upgrade = a.upgrade(self.upgrade.target + 1, releases=(release,), rollout=ROLLOUT)

    def switch(self, *, is_revert=False):
        """Stage and activate; return the first error."""
        for action in ("stage", "activate"):
            fields = {"target": self.upgrade.target, "is_revert": is_revert, "baseline": HEALTHY}
            self.exchange.write_request(Request(id=action, action=action, **fields))
            self.run_updater()
            if self.record.error:
                break
        return self.record.error

    def boot(self):
        self.system, self.now = self.card.boot(), 0.0
        self.exchange.write_health(Health(written_at=-60))
        if self.system != "hangs":  # otherwise the boot watchdog resets the device
            with suppress(PowerCut):
                self.run_updater()
        return self.system

    def run_updater(self):
        Updater(
            exchange=self.exchange,
            installer=self.card.installer,
            load_upgrade=lambda: self.upgrade,
            save_journal=lambda _: None,
            reboot=lambda: None,
            clock=lambda: self.now,
            sleep=self.sleep,
        ).run()

    def sleep(self, _seconds):
        if not self.has_power:
            raise PowerCut
        self.now += 120
        hub = "" if self.system == "offline" else "direct"
        self.exchange.write_health(replace(HEALTHY, pid=1, written_at=self.now, hub=hub))


@pytest.fixture
def device(tmp_path, monkeypatch):
    monkeypatch.setattr(self_test, "run_check", lambda _: None)
    return ImageDevice(tmp_path)


def test_a_system_that_hangs_starts_twice_and_is_not_tried_again(device):
    device.sign("hangs")
    device.switch()
    assert [device.boot() for _ in range(4)] == ["hangs", "hangs", "old", "old"]
    assert (device.record.phase, bool(device.switch())) == ("failed", True)


def test_a_system_without_a_network_gets_two_attempts(device):
    device.sign("offline")
    while not device.switch():
        assert [device.boot(), device.boot()] == ["offline", "old"]
    assert (device.record.phase, device.record.attempts) == ("failed", 2)


@pytest.mark.parametrize(
    ("cuts", "system", "phase"), [(1, "new", "committed"), (2, "old", "failed")]
)
def test_a_trial_survives_one_power_cut(device, cuts, system, phase):
    device.sign("new")
    device.switch()
    device.has_power = False
    for _ in range(cuts):
        device.boot()
    device.has_power = True
    assert ([device.boot() for _ in range(3)], device.record.phase) == ([system] * 3, phase)


@pytest.mark.parametrize(("name", "system"), [("new", "new"), ("offline", "old")])
def test_a_trial_with_a_damaged_record_is_still_checked(device, name, system):
    device.sign(name)
    device.switch()
    (device.exchange.updater_folder / "record.json").write_bytes(bytes(9))
    assert [device.boot(), device.boot()] == [name, system]


def test_a_revert_never_starts_the_failed_system_in_the_other_slot(device):
    device.sign("new")
    device.switch()
    device.boot()
    good = device.upgrade
    device.sign("hangs")
    device.switch()
    assert [device.boot() for _ in range(3)][-1] == "new"
    assert device.switch(is_revert=True)
    device.upgrade = good
    assert device.switch(is_revert=True)
    assert device.boot() == "new"


@pytest.mark.parametrize(
    ("debian", "order", "system"),
    [
        ("13", "run", "new"),
        ("13", "pause", "new"),
        ("13", "abort", "old"),
        ("13", "12", "old"),
        ("13", "13", "new"),
        ("12", "abort", "new"),  # the revert follows the commit
    ],
)
def test_a_new_debian_release_is_not_committed_once_it_is_taken_back(device, debian, order, system):
    device.sign("new", debian=debian)
    device.switch()
    description = f'{{"system": "shop", "architecture": "amd64", "debian": {debian}}}'
    (device.card.root / "usr/lib/tutti/system.json").write_text(description)
    if order.isdecimal():
        device.sign("next", debian=order)
    else:
        device.upgrade = replace(device.upgrade, action=order)
    assert [device.boot() for _ in range(3)] == ["new", system, system]
    assert device.record.phase == ("committed" if system == "new" else "failed")


def test_an_abort_ends_the_long_trial_of_a_new_debian_release_at_once(device):
    device.sign("new", debian="13")
    rollout = a.rollout(healthy_for=8 * 3600, progress_deadline=9 * 3600)
    device.upgrade = replace(device.upgrade, rollout=rollout)
    device.switch()
    description = '{"system": "shop", "architecture": "amd64", "debian": 13}'
    (device.card.root / "usr/lib/tutti/system.json").write_text(description)
    sleep = device.sleep

    def abort_meanwhile(seconds):
        sleep(seconds)
        device.upgrade = replace(device.upgrade, action="abort")

    device.sleep = abort_meanwhile
    assert device.boot() == "new"
    assert device.now < 600
    assert device.boot() == "old"


@pytest.mark.parametrize(("recovers", "system"), [(True, "new"), (False, "old")])
def test_a_fault_that_begins_during_the_self_test_prevents_the_commit(
    device, monkeypatch, recovers, system
):
    def break_podman(*_):
        health = replace(HEALTHY, pid=1, written_at=device.now, problem="Podman does not answer")
        device.exchange.write_health(health)

    def sleep(seconds):
        was_broken = device.exchange.read_health().problem
        ImageDevice.sleep(device, seconds)
        if was_broken and not recovers:
            break_podman()

    device.sign("new")
    device.upgrade = replace(device.upgrade, rollout=replace(ROLLOUT, progress_deadline=900))
    device.switch()
    device.sleep = sleep
    monkeypatch.setattr(self_test, "run_check", break_podman)
    assert [device.boot() for _ in range(2)] == ["new", system]


def fill_state_partition(patch, exchange):
    write = files.write

    def write_elsewhere(path, *args, **options):
        if path.parent == exchange.updater_folder:
            raise StoreError("no space left on device")
        write(path, *args, **options)

    patch.setattr(files, "write", write_elsewhere)


@pytest.mark.parametrize(("name", "phase"), [("new", "committed"), ("offline", "idle")])
def test_the_trial_of_an_image_ends_on_a_full_disk(device, monkeypatch, name, phase):
    device.sign(name)
    device.switch()
    fill_state_partition(monkeypatch, device.exchange)
    device.boot()
    device.boot()
    assert device.record.phase == phase


def test_a_commit_on_a_full_disk_does_not_restart_the_daemon_in_a_loop(tmp_path, monkeypatch):
    device = PackagedDevice(tmp_path, monkeypatch)
    device.sign("new")
    device.request("stage")
    start = device.start_daemon
    device.start_daemon = lambda: (start(), fill_state_partition(monkeypatch, device.exchange))
    with suppress(StoreError):
        device.request("activate")
    with suppress(StoreError):
        device.run_updater()
    assert (device.restarted, device.record.phase) == (["edge-node.service"], "committed")
