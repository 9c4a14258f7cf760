"""The daemon's upgrade loop, with the real agent and files."""

from unittest import mock

import pytest

from edge.documents import schemas
from edge.errors import TemporaryError
from edge.rollout.shapes import Window
from edge.tools.sim.device.updater import SimDownloader, SimExchange
from edge.upgrades import releases
from edge.upgrades.site_features import TRANSITIONS_FEATURE
from node import status
from node.desired.report import build_report
from node.reboot.coordinator import Coordinator
from node.upgrade import events, health_gate, service
from tests.node.upgrade.fixtures import (
    RECORD,
    RELEASE,
    UPGRADE,
    ScriptedUpgrade,
    start_trial,
    upgrade_fixture,  # noqa: F401
)
from tests.support import builders as a


def reported(device: ScriptedUpgrade) -> tuple[str, ...]:
    fields = {"counter": (1, 1), "instance": "i", "address": "", "replicas": ()}
    return build_report(device.agent, upgrade=device.status, **fields).schemas


def test_only_a_device_with_an_updater_reports_the_feature(device: ScriptedUpgrade):
    (device.exchange.updater_folder / "record.json").unlink()
    device.restart()
    assert device.status is None
    assert releases.FEATURE not in schemas.reported_features(reported(device))
    device.exchange.write_record(RECORD)  # the updater starts after the daemon
    device.wait(5)
    assert device.status.system == "package"
    assert releases.FEATURE in schemas.reported_features(reported(device))


def test_an_upgrade_is_staged_activated_and_committed(device: ScriptedUpgrade):
    device.receive(UPGRADE)
    assert (device.status.state, device.downloads) == ("pending", [])
    device.receive(device.permit())
    assert (device.status.state, device.actions, device.is_down) == ("ready", ["stage"], False)
    device.receive(device.permit(attempt=1))
    baseline = device.requests[-1].baseline
    assert (baseline.hub, baseline.replicas["web/web.1 revision 2"]) == ("direct", True)
    assert not baseline.replicas["db/db.1 revision 1"]

    device.node.daemon.site.downtime.tracker.end()
    device.node.daemon.site.step()
    device.change_record(running=RELEASE)
    device.restart()
    assert (device.status.state, device.status.attempts, device.is_down) == ("verifying", 1, True)
    device.wait(5)
    assert device.exchange.read_health().can_download
    device.change_record(phase="committed")
    device.wait(5)
    assert (device.status.state, device.is_down) == ("committed", False)
    assert device.status.release == releases.release_id(RELEASE)
    shown = status.build_status(device.agent, "", ()) | {"upgrade": {"target": 1, "state": "ready"}}
    assert "upgrade 1 ready" in status.format_status(shown)

    device.node.containers.find_fault = lambda _: ""
    device.restart()
    device.wait(100)
    assert (len(device.events("upgrading")), len(device.events("upgraded"))) == (1, 1)
    with mock.patch.object(SimExchange, "read_record", return_value=None) as read_record:
        device.wait(60)
    assert not read_record.called, "it still polls"


def test_a_rollback_is_reported_once_by_the_old_release(device: ScriptedUpgrade):
    start_trial(device)
    device.exchange.failure_log.write_text("old line\n" * 999 + "Traceback\nno hub\n")
    device.change_record(phase="control", running=RELEASE, reason="no hub")
    device.wait(5)
    assert device.is_down, "neighbours would take over its data during the second reboot"
    assert not device.events("upgrade failed")
    device.change_record(running=None)
    device.restart()
    device.wait(5)
    assert (device.status.state, device.is_down) == ("rolling-back", False)
    assert device.exchange.read_health().written_at > device.node.daemon.clock() - 3
    device.change_record(phase="failed")
    device.restart()
    device.wait(5)
    assert (device.status.state, device.status.reason) == ("failed", "no hub")
    (text,) = device.events("upgrade failed")
    assert "no hub" in text
    assert "--failed-upgrade" in text
    assert "Traceback" not in text, "the journal must not reach the hub unencrypted"


def test_a_trial_keeps_to_the_schema_of_the_rollback_target(device: ScriptedUpgrade):
    start_trial(device)
    device.change_record(schema=10, running=RELEASE)
    device.restart()
    newer = device.permit(attempt=2)
    device.receive(newer, a.deployment("plain"))
    assert schemas.reported_schema(reported(device)) == 10
    assert TRANSITIONS_FEATURE in schemas.reported_features(reported(device))
    assert device.agent.ledger.assignment.upgrade.attempt == 1
    assert "plain" in device.agent.ledger.deployments
    device.change_record(phase="committed")
    device.wait(5)
    device.receive(newer)
    assert schemas.reported_schema(reported(device)) == schemas.newest_schema()
    assert device.agent.ledger.assignment.upgrade.attempt == 2


@pytest.mark.parametrize("fault", ["download_error", "updater_error"])
def test_an_error_blocks_the_device_and_is_retried_with_backoff(
    device: ScriptedUpgrade, fault: str
):
    device.updater_error = "disk full"
    device.node.downloader.has_hub = lambda: fault != "download_error"
    reason = "cannot reach the hub" if fault == "download_error" else "disk full"
    device.receive(UPGRADE, device.permit())
    device.wait(60)
    assert (device.status.state, device.status.reason) == ("blocked", reason)
    assert len(device.downloads) == 3
    device.updater_error = ""
    device.node.downloader.has_hub = lambda: True
    device.wait(30)
    assert (device.status.state, device.status.reason) == ("ready", "")


def test_an_updater_that_never_answers_ends_the_downtime(device: ScriptedUpgrade):
    device.receive(UPGRADE, device.permit())
    device.has_updater = False
    device.receive(device.permit(attempt=1))
    assert (device.status.state, device.is_down) == ("installing", True)
    device.wait(service.UPDATER_START_TIMEOUT)
    assert (device.status.state, device.is_down) == ("blocked", False)
    assert not device.exchange.request_file.exists()


def test_a_pause_withdraws_the_request_to_activate(device: ScriptedUpgrade):
    device.receive(UPGRADE, device.permit())
    device.has_updater = False
    device.receive(device.permit(attempt=1))
    device.receive(a.upgrade(2, target=1, releases=(RELEASE,), action="pause"))
    assert (device.status.state, device.is_down) == ("pending", False)
    assert not device.exchange.request_file.exists()


def test_a_switch_that_the_updater_has_begun_is_still_reported(device: ScriptedUpgrade):
    device.receive(UPGRADE, device.permit())
    device.has_updater = False
    device.receive(device.permit(attempt=1))
    device.exchange.take_request()
    device.receive(device.permit())
    assert (device.status.state, device.is_down) == ("installing", True)
    device.wait(service.UPDATER_START_TIMEOUT)
    assert (device.status.state, device.is_down) == ("blocked", False)


def test_the_baseline_is_not_taken_while_the_daemon_starts(device: ScriptedUpgrade):
    device.restart()
    device.receive(UPGRADE, device.permit(attempt=1))
    assert device.status.state == "waiting"
    device.wait(35)
    assert device.requests[-1].baseline.replicas["web/web.1 revision 2"]


def test_a_newer_upgrade_cancels_the_download(device: ScriptedUpgrade):
    device.node.downloader.seconds = 30
    device.receive(UPGRADE, device.permit())
    device.receive(a.upgrade(3, releases=(a.release(version="100.0"),)), device.permit(3))
    device.wait(40)
    assert device.downloads == ["99.0.0", "100.0"]
    assert [each.target for each in device.requests] == [3]


@pytest.mark.parametrize(
    ("fault", "state"),
    [
        (mock.patch.object(Coordinator, "find_blocker", return_value="not now"), "waiting"),
        (mock.patch.object(Coordinator, "begin", return_value="not now"), "waiting"),
        (
            mock.patch.object(SimDownloader, "check", side_effect=TemporaryError("not now")),
            "blocked",
        ),
    ],
)
def test_the_switch_waits_for_workloads_neighbours_and_the_hub(
    device: ScriptedUpgrade, fault, state: str
):
    with fault:
        device.receive(UPGRADE, device.permit(attempt=1))
    assert (device.status.state, device.status.reason) == (state, "not now")
    assert (device.actions, device.is_down) == (["stage"], False)
    device.wait(20)
    assert device.actions == ["stage", "activate"]


@pytest.mark.parametrize(
    ("window", "state"), [(None, "verifying"), (Window(opens="* * * * *", lasts=3600), "waiting")]
)
def test_a_clock_at_1970_only_matters_for_a_window(
    device: ScriptedUpgrade, window: Window | None, state: str
):
    device.node.clock_offset = -a.NOW
    device.wait(15)  # it reconnects after the jump
    upgrade = a.upgrade(releases=(RELEASE,), rollout=a.rollout(window=window))
    device.receive(upgrade, device.permit(attempt=1))
    assert device.status.state == state


def test_upgrade_with_a_window_waits_for_a_wrong_clock_and_names_it(device: ScriptedUpgrade):
    device.node.has_ntp_time = False
    device.node.clock_offset = 240.0
    device.wait(15)
    window = Window(opens="* * * * *", lasts=3600)
    upgrade = a.upgrade(releases=(RELEASE,), rollout=a.rollout(window=window))
    device.receive(upgrade, device.permit(attempt=1))
    assert device.status.state == "waiting"
    assert "clock" in device.status.reason


def test_a_replica_that_the_release_has_lost_is_a_regression(device: ScriptedUpgrade):
    start_trial(device)
    baseline = device.requests[-1].baseline
    device.receive(a.deployment("plain"))
    assert not health_gate.find_regression(baseline, device.exchange.read_health(), 0)
    del device.node.disk.content.envelopes["deployment/web.2"]  # this release cannot read it
    device.restart()
    device.wait(5)
    assert "web.1" in health_gate.find_regression(baseline, device.exchange.read_health(), 0).text


def test_a_result_on_a_full_disk_does_not_flood_the_hub(device: ScriptedUpgrade):
    start_trial(device)
    (device.exchange.settings.state / events.LAST_RESULT_FILE).mkdir(parents=True)  # writes fail
    device.change_record(phase="committed", running=RELEASE)
    device.wait(5)
    with mock.patch.object(device.node.daemon.reporter, "_write_status") as write_status:
        device.node.daemon.services.upgrades.wake()
        device.wait(1)
    assert (device.status.state, device.is_down, write_status.called) == ("committed", False, False)
