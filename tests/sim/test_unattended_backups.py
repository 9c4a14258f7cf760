"""Sites come back from their backups, and the campaign's checks notice if they do not."""

from math import inf

import pytest

from edge.health import backups
from node.backup import restore_choice, retention, timing
from node.backup.restore_choice import Restore, StartEmpty, WaitForBackup
from tests.sim.unattended import events, scenario

FIRE = "fire:none:30"
LONG_OUTAGE = f"server:none:{events.STALE_NOTIFICATION_TIMEOUT}"


def restore_oldest(listing, *_):
    return Restore(listing.snapshots[0])


def expire_all(snapshots, _backup):
    return [each.id for each in snapshots]


FAULTS = {
    "an old snapshot is restored": (
        (restore_choice, "choose_snapshot", restore_oldest),
        FIRE,
        {"bad-restore", "lost-sales"},
    ),
    "an outage means no backup": (
        (restore_choice, "choose_after_error", lambda *_, **__: StartEmpty()),
        f"{FIRE}+no-server",
        {"bad-restore", "empty-start"},
    ),
    "a restore never begins": (
        (restore_choice, "choose_snapshot", lambda *_: WaitForBackup("no", "missing")),
        FIRE,
        {"outage"},
    ),
    "the schedule is ignored": (
        (timing, "seconds_until_scheduled", lambda *_: inf),
        "wait:none:240",
        {"no-backup"},
    ),
    "good snapshots expire": (
        (retention, "expired_snapshots", expire_all),
        "wait:none:240",
        {"no-backup"},
    ),
    "failures are silent": (
        (backups, "replica_problems", lambda *_: ()),
        LONG_OUTAGE,
        {"status", "no-alert"},
    ),
}
"""The injected fault, a script, and the checks that must fail."""


@pytest.mark.slow
@pytest.mark.parametrize("shop", ["single-late-server", "pair-backup"])
def test_a_burnt_site_waits_for_its_backup_and_survives_a_cut_in_the_restore(shop: str) -> None:
    result = scenario.play_script(shop, f"{FIRE}+in-upload+no-server+cut-restore")
    assert not result.problems
    assert result.counts["restores"] == 1


@pytest.mark.long
def test_a_long_outage_of_the_server_notifies_and_is_made_up() -> None:
    assert not scenario.play_script("single", f"{LONG_OUTAGE},wait:none:240").problems


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_the_checks_find_a_fault(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    replacement, script, codes = FAULTS[fault]
    monkeypatch.setattr(*replacement)
    result = scenario.play_script("single", script)
    assert codes <= result.codes
    assert "command-failed" not in result.codes
