"""When backups run, which snapshots expire, and which one is restored."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model.backup_status import BackupRecord
from edge.util.units import DAY, HOUR
from node.backup import output, restore_choice, retention, snapshots, timing
from node.backup.failures import BackupError
from node.backup.output import ResticOutput
from node.backup.restore_choice import Restore, StartEmpty, WaitForBackup
from node.backup.snapshots import BackupSnapshot, RepositoryListing, SnapshotTags
from tests.support import builders as a
from tests.support.backup_device import BackupDevice

NIGHTLY = a.backup(at="0 2 * * *", keep=7 * DAY)
MIDNIGHT = 20_000 * DAY
RECORD = BackupRecord(
    repository="r", address="x", snapshot="2", counter=2, volumes=("data",), history="a"
)


def snapshot(counter, day=None, *, is_complete=True, **tags):
    defaults = {"source": "shop", "history": "a", "volumes": ("data",)}
    return BackupSnapshot(
        id=str(counter),
        taken_at=MIDNIGHT + 2.5 * HOUR + (counter if day is None else day) * DAY,
        host="host",
        tags=SnapshotTags(counter=counter, **defaults | tags),
        is_complete=is_complete,
    )


def choose(*listed, record=RECORD, repository="r"):
    listing = RepositoryListing(id=repository, snapshots=listed)
    return restore_choice.choose_snapshot(listing, "shop", ("data", "added"), record)


def test_sites_are_spread_over_the_hour_after_the_scheduled_time():
    sites = (f"shop/site-{each}" for each in range(100))
    waits = [timing.seconds_until_scheduled(NIGHTLY, each, MIDNIGHT, MIDNIGHT) for each in sites]
    assert {int(each // 600) for each in waits} == set(range(12, 18))


@pytest.mark.parametrize("days", [1, 90, -3000])
def test_a_missed_run_or_a_corrected_clock_makes_a_backup_due(days):
    assert not timing.seconds_until_scheduled(NIGHTLY, "shop", MIDNIGHT, MIDNIGHT + days * DAY)


def test_failures_back_off_until_the_settings_change(tmp_path):
    device = BackupDevice(tmp_path, NIGHTLY.repository)
    for _ in range(5):
        device.manager.record_failure(device.target, "no room")
    assert device.manager.seconds_until_due(device.target, "a") == 240
    device.edit(env={"RESTIC_REST_USERNAME": "shop"})
    wait = device.manager.seconds_until_due(device.target, "a")
    assert wait <= timing.FIRST_SPREAD_MAX
    device.uptime += wait
    assert not device.manager.seconds_until_due(device.target, "a")
    device.restart()
    assert device.status.code == "local"


def test_snapshots_expire_after_keep():
    listed = [snapshot(each) for each in range(10)]
    assert retention.expired_snapshots(listed, NIGHTLY) == ["0", "1"]
    assert not retention.expired_snapshots(listed, replace(NIGHTLY, keep=0))


@given(st.lists(st.integers(-20_000, 20_000), min_size=7, max_size=7))
def test_no_dates_expire_a_weeks_snapshots_early(days):
    listed = [snapshot(*each) for each in enumerate(days)]
    assert not retention.expired_snapshots(listed, NIGHTLY)


@pytest.mark.parametrize("kind", [{"history": "b"}, {"empty": True}, {"is_complete": False}])
def test_the_last_three_good_snapshots_of_a_history_never_expire(kind):
    listed = [*map(snapshot, range(3)), *(snapshot(each, **kind) for each in range(3, 40))]
    assert {"0", "1", "2"}.isdisjoint(retention.expired_snapshots(listed, NIGHTLY))


def test_a_snapshot_after_the_record_is_restored():
    assert choose(snapshot(2), snapshot(3, day=-99)) == Restore(snapshot(3, day=-99))


@pytest.mark.parametrize(
    "other",
    [
        snapshot(1),
        snapshot(2, history="fork"),
        snapshot(3, is_complete=False),
        snapshot(3, source="another site"),
        snapshot(3, volumes=("logs",)),
    ],
)
def test_no_other_snapshot_replaces_the_recorded_one(other):
    assert isinstance(choose(other), WaitForBackup)


def test_another_repository_counts_only_with_the_recorded_history():
    assert isinstance(choose(snapshot(2), repository="copied"), Restore)
    assert isinstance(choose(snapshot(9, history="b"), repository="old"), WaitForBackup)
    assert "1970-01-01" in choose(repository="old").reason


@pytest.mark.parametrize(
    ("code", "was_opened", "expected"),
    [
        ("unreachable", False, StartEmpty),
        ("unreachable", True, WaitForBackup),
        ("local", False, WaitForBackup),
        ("wrong-password", False, WaitForBackup),
    ],
)
def test_a_new_site_starts_empty_only_if_the_server_was_asked_in_vain(code, was_opened, expected):
    choice = restore_choice.choose_after_error(BackupError(code, ""), None, was_opened=was_opened)
    assert isinstance(choice, expected)


def test_tags_survive_restic_and_foreign_ones_are_ignored():
    tags = snapshot(7, volumes=("a", "b"), empty=True, history="123").tags
    assert snapshots.decode_tags(["by-hand", *snapshots.encode_tags(tags)]) == tags
    assert snapshots.decode_tags(["nightly"]) is None
    assert snapshots.decode_tags(snapshots.encode_tags(replace(tags, counter=2**70))) is None


@pytest.mark.parametrize("stdout", ["restic 0.14.0 compiled with go1.19.8", ""])
def test_an_image_without_a_recent_restic_is_refused(stdout):
    with pytest.raises(BackupError):
        output.check_version(ResticOutput(exit_code=0, stdout=stdout))


def test_a_retried_error_is_reported_until_the_retry_succeeds():
    retry = "Save(<data/1f>) returned error, retrying after 1.2s: dial tcp: connection refused\n"
    assert output.find_retried_error(retry) is None
    assert output.find_retried_error(5 * retry).code == "unreachable"
    success = "Save(<data/1f>) operation successful after 5 retries\n"
    assert output.find_retried_error(5 * retry + success) is None


def test_errors_do_not_show_secrets():
    assert "hunter22" not in output.redact(b"bad key hunter22.", [b"hunter22\n"])
