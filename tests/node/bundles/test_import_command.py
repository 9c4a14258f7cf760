"""``edge-node import`` beside a daemon that only answers its signal with a status."""

import errno
import os
import shutil
import signal

import pytest
from msgspec.structs import replace

from edge import envelope
from edge.bundles import reports, writer
from edge.bundles.layout import BundleError
from edge.errors import ConfigError, StoreError
from edge.model import Failure
from node import status
from node.bundles import import_command
from node.bundles.import_command import ImportOptions, import_bundle
from node.bundles.staging import REPORTS_FOLDER, Staging
from node.device.device import Device
from node.device.identity import Identity
from node.device.store import StateStore
from node.settings import Settings
from tests.support import builders as a

N3 = a.Device("n3")
DEVICES = (a.Device("n1"), a.Device("n2"), N3)


def enrol(folder):
    folder.mkdir()
    identity = Identity(sign=N3.sign, seal=N3.seal, public=N3.keys, tls=b"", mesh=b"")
    ledger = a.ledger_of(a.enrolled(*DEVICES), me=N3.id, counts_uses=False)
    return Device(identity=identity, store=StateStore(folder), ledger=ledger, clock=lambda: a.NOW)


def export(root):
    with writer.create_bundle(root, a.FLEET, "home") as bundle:
        for device in DEVICES:
            batch = envelope.bundle([a.signed(a.assignment(device, 2, ahead=True))])
            bundle.add_device(device.id, device.seal.public, [batch])


class Daemon:
    def __init__(self, folder):
        self.drive = folder / "drive"
        self.settings = Settings(state=folder / "state", run=folder / "run")
        self.staging = Staging(self.settings.state)
        self.device = enrol(self.settings.state)
        self.state, self.is_unplugged = "updated", False
        export(self.drive)
        (self.settings.run / REPORTS_FOLDER).mkdir(parents=True)
        (self.settings.run / REPORTS_FOLDER / N3.id).write_bytes(a.signed(a.report(N3)))
        status.write(self.settings.run, {"bundle": {}})

    def handle_signal(self, *_):
        record = self.staging.read_record()
        shown = {"attempt": record.attempt, "problem": "", "is_superseded": False}
        status.write(self.settings.run, {"bundle": {**shown, "devices": {N3.id: self.state}}})
        if self.is_unplugged:
            shutil.rmtree(self.drive)

    def run_import(self):
        options = ImportOptions(folder=self.drive, timeout=0.0, as_json=False)
        return import_bundle(options, self.settings)


@pytest.fixture
def daemon(tmp_path, monkeypatch):
    made = Daemon(tmp_path)
    monkeypatch.setattr(import_command, "open_device_state", lambda *_: made.device)
    monkeypatch.setattr(status, "daemon_pid", lambda _: os.getpid())
    previous = signal.signal(signal.SIGUSR2, made.handle_signal)
    yield made
    signal.signal(signal.SIGUSR2, previous)


@pytest.mark.parametrize(
    ("state", "code"), [("updated", 0), ("failed", 6), ("refused", 6), ("offline", 7)]
)
def test_reports_are_written_whatever_the_result(daemon, state, code):
    daemon.state = state
    assert daemon.run_import() == code
    assert len(reports.list_reports(daemon.drive)) == 1


def test_drive_may_be_removed_after_the_copy(daemon):
    daemon.is_unplugged = True
    assert daemon.run_import() == 0
    assert not daemon.drive.exists()


def test_removing_the_drive_is_an_error_if_there_is_no_copy(daemon, monkeypatch):
    monkeypatch.setattr(Staging, "has_room_for", lambda *_: False)
    daemon.state, daemon.is_unplugged = "updating", True
    with pytest.raises(BundleError):
        daemon.run_import()


def test_unwritable_drive_is_not_a_success(daemon):
    (daemon.drive / "tutti-reports").touch()
    assert daemon.run_import() == 1


def test_full_disk_leaves_nothing_behind(daemon, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    daemon.staging.folder.mkdir()
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(StoreError):
        daemon.run_import()
    assert not list(daemon.staging.folder.iterdir())


def test_older_daemon_is_not_signalled(daemon):
    """It has no handler for the signal, which would end it."""
    status.write(daemon.settings.run, {})
    with pytest.raises(ConfigError):
        daemon.run_import()


def test_failure_is_described_once_and_names_the_device_where_it_happened():
    n1 = a.Device("n1")
    failures = tuple(
        Failure(slot="web/web.1", deployment="web", version=e, at=a.NOW, reason=f"crash-{e}")
        for e in (5, 6)
    )
    crashed = replace(a.status("web/web.1", 6), healthy=False, reason="crash-6")
    job = replace(a.status("job/once.1", 1), state="done", reason="finished")
    site = [
        replace(a.report(n1), replicas=(crashed, job), failures=failures),
        replace(a.report(N3), replicas=(a.status("web/web.2", 4),)),
    ]
    own, other = (import_command.describe_state(e.id, "failed", site, {}) for e in (n1, N3))
    assert [own.count(each) for each in ("crash-6", "crash-5", "finished")] == [1, 0, 0]
    assert all(each in other for each in ("web", "6", "n1"))
    assert "n1" not in import_command.describe_state(N3.id, "failed", site, {"web": 4})


def test_replica_that_has_just_restarted_is_not_a_success(daemon):
    report = a.report(N3, replicas=(replace(a.status("web/web.1", 2), restarts=1),))
    (daemon.settings.run / REPORTS_FOLDER / N3.id).write_bytes(a.signed(report))
    assert daemon.run_import() == 7


def test_waits_for_a_daemon_that_is_starting(daemon, monkeypatch):
    errors = [ConfigError("not running")]

    def daemon_pid(_):
        if errors:
            raise errors.pop()
        return os.getpid()

    monkeypatch.setattr(status, "daemon_pid", daemon_pid)
    monkeypatch.setattr(import_command, "POLL_INTERVAL", 0.0)
    assert daemon.run_import() == 0
