"""Unattended enrolment reports every error and retries.

Enrolment with a real hub: `tests/integration/test_unattended.py`.
"""

import json
import os
from dataclasses import replace

import pytest

from edge import documents, joinfile
from edge.errors import ConfigError, Damaged, RequestError, Unreachable
from edge.names import is_name
from edge.util import files
from node.boot import join
from node.boot.join import EnrolmentIO, UnattendedEnrolment
from node.device import device
from node.settings import Settings
from node.uplink import enrol, hub_discovery
from tests.support import builders as a


class StopRetrying(BaseException):
    """Ends the endless retry loop."""


JOIN = joinfile.JoinFile(
    fleet=a.FLEET,
    root=a.empty_ledger().anchor,
    hubs=("https://hub:1",),
    seed=a.JOIN.seed,
    voucher=documents.sign(a.voucher(), a.OPERATOR),
)


class EnrolmentHarness:
    """Runs the enrolment loop, and records its waits and log lines."""

    def __init__(self, folder, waits):
        self.settings = Settings(state=folder / "state", run=folder / "run", name="n1")
        self.settings.state.mkdir()
        self.path = folder / "join.toml"
        self.waits, self.logged, self.join = waits, [], None

    def read(self, path):
        """Return the join file, or raise the configured error."""
        assert path == self.path
        if isinstance(self.join, Exception):
            raise self.join
        return self.join

    def pause(self, seconds):
        """Record a wait; the eighth ends the loop."""
        self.waits.append(seconds)
        if len(self.waits) == 8:
            raise StopRetrying

    def run(self):
        dependencies = EnrolmentIO(
            read=self.read,
            clock=lambda: a.NOW,
            sleep=self.pause,
            random=lambda: 1.0,
            log=self.logged.append,
        )
        enrolment = UnattendedEnrolment(self.settings, self.path, dependencies)
        return enrolment.run()

    @property
    def status(self):
        """Return the status that the console reads."""
        return json.loads((self.settings.run / join.ENROLMENT_STATUS_FILE).read_text())


@pytest.fixture
def harness(tmp_path):
    """Return a device that was never started."""
    return EnrolmentHarness(tmp_path, [])


def test_retries_with_backoff_without_a_join_file(harness):
    with pytest.raises(StopRetrying):
        harness.run()
    assert harness.waits == [2.0, 4.0, 8.0, 16.0, 32.0, 60.0, 60.0, 60.0]
    assert harness.status["state"] == "waiting"
    assert "no join file on the card" in harness.status["text"]


def test_reports_an_invalid_join_file(harness):
    harness.join = ConfigError("cannot use the join file: it is damaged")
    with pytest.raises(StopRetrying):
        harness.run()
    assert harness.status["text"] == "cannot use the join file: it is damaged"


@pytest.mark.parametrize(
    ("error", "state"),
    [
        (Unreachable("cannot enrol: nobody answers"), "looking"),
        (RequestError(403, "closed", "cannot enrol: the voucher closed"), "refused"),
    ],
)
def test_retries_after_an_unreachable_or_refusing_hub(harness, monkeypatch, error, state):
    attempts = []

    def refuse(*_):
        attempts.append(1)
        raise error

    monkeypatch.setattr(enrol, "enrol", refuse)
    monkeypatch.setattr(hub_discovery, "candidate_urls", lambda *_: iter(()))
    harness.join = JOIN
    with pytest.raises(StopRetrying):
        harness.run()
    assert len(attempts) == 8
    assert harness.status["state"] == state
    assert harness.status["device"].startswith("d-")
    assert harness.status["text"] == str(error)


def test_numbers_the_name_after_a_conflict(harness, monkeypatch):
    """After a disk loss, the fleet still knows the old device under that name."""
    attempts = []

    def refuse(_device, _join, name, _hubs):
        attempts.append(name)
        raise RequestError(409, "name-taken", "cannot enrol: the name is taken")

    monkeypatch.setattr(enrol, "enrol", refuse)
    harness.join = JOIN
    with pytest.raises(StopRetrying):
        harness.run()
    assert attempts[:3] == ["n1", "n1-2", "n1-3"]


def test_sanitises_error_text_from_an_untrusted_hub(harness, monkeypatch):

    def refuse(*_):
        raise RequestError(403, "no", "cannot enrol: no\ndevice  d-evil\x1b[2J")

    monkeypatch.setattr(enrol, "enrol", refuse)
    harness.join = JOIN
    with pytest.raises(StopRetrying):
        harness.run()
    assert harness.status["text"] == "cannot enrol: no device d-evil [2J"
    assert harness.logged[-1] == harness.status["text"]


def test_every_attempt_uses_the_same_keys(harness, monkeypatch):
    device_ids = set()

    def refuse(enrolling, *_):
        device_ids.add(enrolling.identity.device)
        raise Unreachable("no")

    monkeypatch.setattr(enrol, "enrol", refuse)
    harness.join = JOIN
    with pytest.raises(StopRetrying):
        harness.run()
    assert len(device_ids) == 1


def test_quarantines_damaged_keys(harness):
    harness.join = JOIN
    device.open_device_state(harness.settings, JOIN, lambda n: b"k" * n, lambda: a.NOW)
    keys = harness.settings.state / device.KEYS_FILE
    for path in harness.settings.state.glob("keys*"):
        path.write_bytes(b"\0" * 100)
    with pytest.raises(Damaged):
        device.open_device_state(harness.settings, None, lambda n: b"k" * n, lambda: a.NOW)
    harness.join = None
    with pytest.raises(StopRetrying):
        harness.run()
    moved = harness.settings.state / join.QUARANTINE_DIR / "1"
    assert (moved / device.KEYS_FILE).read_bytes() == b"\0" * 100
    assert not keys.exists()
    assert any("damaged" in each for each in harness.logged)


def test_name_is_numbered_after_each_quarantine(harness):
    assert join.device_name_for_enrolment(harness.settings) == "n1"
    join.quarantine_damaged_state(harness.settings.state)
    assert join.device_name_for_enrolment(harness.settings) == "n1-2"
    join.quarantine_damaged_state(harness.settings.state)
    assert join.device_name_for_enrolment(harness.settings) == "n1-3"


def test_quarantine_keeps_all_files_and_earlier_quarantines(tmp_path):
    (tmp_path / "documents").mkdir()
    (tmp_path / "documents" / "a.json").write_text("a")
    first = join.quarantine_damaged_state(tmp_path)
    (tmp_path / "anchor").write_text("b")
    second = join.quarantine_damaged_state(tmp_path)
    assert (first / "documents" / "a.json").read_text() == "a"
    assert (second / "anchor").read_text() == "b"
    assert [each.name for each in tmp_path.iterdir()] == [join.QUARANTINE_DIR]


def test_resumes_an_interrupted_quarantine(harness):
    moved = harness.settings.state / join.QUARANTINE_DIR / join.QUARANTINE_STAGING_DIR
    moved.mkdir(parents=True)
    (moved / device.TRUST_ANCHOR_FILE).write_text("moved before the cut")
    (harness.settings.state / device.CERTIFICATE_FILE).write_text("left by the cut")
    with pytest.raises(StopRetrying):
        harness.run()
    quarantined = harness.settings.state / join.QUARANTINE_DIR / "1"
    assert {each.name for each in quarantined.iterdir()} == {
        device.TRUST_ANCHOR_FILE,
        device.CERTIFICATE_FILE,
    }
    assert not moved.exists()
    assert harness.status["name"] == "n1-2"


def test_quarantines_an_empty_trust_anchor(harness):
    """It would otherwise reject every join file."""
    device.open_device_state(harness.settings, JOIN, os.urandom, lambda: a.NOW)
    (harness.settings.state / device.CERTIFICATE_FILE).write_text("pem")
    (harness.settings.state / device.TRUST_ANCHOR_FILE).write_bytes(b"")
    with pytest.raises(StopRetrying):
        harness.run()
    assert (harness.settings.state / join.QUARANTINE_DIR / "1" / device.KEYS_FILE).exists()


def test_does_not_quarantine_keys_after_a_read_error(harness):
    """A transient I/O error must not change the device's identity."""
    device.open_device_state(harness.settings, JOIN, os.urandom, lambda: a.NOW)
    keys = harness.settings.state / device.KEYS_FILE
    keys.unlink()
    keys.mkdir()  # reading it raises OSError, as EIO would
    with pytest.raises(StopRetrying):
        harness.run()
    assert keys.exists()
    assert "cannot read" in harness.status["text"]


def test_retries_if_the_quarantine_cannot_be_written(harness):
    device.open_device_state(harness.settings, JOIN, os.urandom, lambda: a.NOW)
    (harness.settings.state / device.KEYS_FILE).write_bytes(bytes(100))
    (harness.settings.state / join.QUARANTINE_DIR).write_text("no folder")
    with pytest.raises(StopRetrying):
        harness.run()
    assert "cannot move" in harness.status["text"]


def test_shortens_a_long_name_to_fit_the_number(harness):
    longest = replace(harness.settings, name="a" * 60 + "-bc")
    assert join.device_name_for_enrolment(longest, conflicts=1) == "a" * 60 + "-2"
    assert is_name(join.device_name_for_enrolment(longest, conflicts=9))


def test_does_not_quarantine_the_state_of_a_newer_release(harness):
    (harness.settings.state / files.FORMAT_FILE).write_text("3")
    harness.join = JOIN
    with pytest.raises(StopRetrying):
        harness.run()
    assert harness.status["state"] == "failed"
    assert "it has format 3" in harness.status["text"]
    assert [each.name for each in harness.settings.state.iterdir()] == [files.FORMAT_FILE]
