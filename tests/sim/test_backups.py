"""Uploads give way to updates and moves, and a restore brings old data up to its revision."""

from pathlib import Path

import pytest

from edge.remote.bodies import VolumeRequest, VolumeVersion
from edge.tools.ctl.commands.shared import backups
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.sim import network
from edge.tools.sim.device import restic
from node.backup.failures import BackupError
from node.backup.state import BackupTarget
from node.replication.engine import jobs
from node.replication.runtime.point_monitor import CHECK_INTERVAL, PointMonitor
from tests.sim.backup_sites import backed_up_site
from tests.sim.sites import output_of
from tests.sim.unattended.shops import DATABASE, WEB

pytestmark = pytest.mark.long


@pytest.mark.parametrize("devices", [1, 2])
def test_migration_runs_again_on_a_backup_of_an_older_revision(devices):
    with backed_up_site(devices) as site:
        rows = site.live_rows()
        site.wait_until(site.snapshots)
        site.wait(30)
        site.backup_server.is_up = False
        site.deploy(2, ("data:/data", "added:/added"))
        site.simulation.kernel.after(60, lambda: setattr(site.backup_server, "is_up", True))
        assert site.replace_all_devices() == ["db", "migrate", "web"]
        assert rows <= site.live_rows()


def test_migration_is_not_repeated_by_a_reboot_after_the_restore():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(30)
        site.replace_all_devices()
        count = len(site.simulation.container_runs)
        site.nodes["n1"].reboot()
        site.wait(120)
        assert {e.slot for e in site.simulation.container_runs[count:]} == {DATABASE, WEB}


def test_update_cancels_a_slow_upload_to_get_its_restore_point(monkeypatch):
    monkeypatch.setattr(restic, "TRANSFER_SECONDS", (150, 150))
    with backed_up_site() as site:
        site.wait_until(lambda: site.backup_server.transfers)
        site.wait(40)
        rows = site.live_rows()
        site.deploy(2)
        site.wait_until(site.snapshots)
        (point,) = site.nodes["n1"].storage.points.values()
        assert rows <= {*point.files["data"].rows}
        assert [each.tags.revision for each in site.snapshots()] == [2]


def test_move_cancels_a_slow_upload_and_its_target_makes_the_backup(monkeypatch):
    monkeypatch.setattr(restic, "TRANSFER_SECONDS", (150, 150))
    with backed_up_site(2) as site:
        site.wait_until(lambda: site.backup_server.transfers)
        source = site.running(DATABASE)[0].node
        rows = site.live_rows()
        site.operator.require(f"node drain {source} --wait")
        assert ("upload", source) not in site.backup_server.transfers
        assert not site.snapshots()
        site.wait_until(site.snapshots)
        assert rows <= site.live_rows()


@pytest.mark.parametrize("lost", ["db", "copy"])
def test_a_local_copy_does_not_hide_the_loss_of_a_pairs_second_device(lost):
    with backed_up_site(2) as site:
        manifest = Path("shop.toml")
        settings = 'replicate = { every = "10s", max_lag = "1m", failover_after = "10s" }'
        settings += '\nfailover = "available"\nserves'
        manifest.write_text(manifest.read_text().replace("serves", settings))
        site.operator.require("deploy shop.toml --yes")
        site.wait(40)
        node = site.find_device(lost)
        node.cut_power()
        site.wait(120)
        site.operator.require(f"node revoke {node.name} --yes")
        site.wait(90)
        survivor = site.find_device("db")
        (status,) = survivor.daemon.driver.coordinator.statuses()
        assert status.is_behind
        assert not status.has_local_copy


def test_volume_that_was_left_on_a_neighbour_gives_way_to_the_backup():
    with backed_up_site(2, has_backup=False) as site:
        former = site.find_device("db").name
        old_rows = site.live_rows()
        site.operator.require(f"node drain {former} --leave-data --wait")
        site.operator.require(f"node uncordon {former}")
        rows = site.live_rows()
        site.deploy(1)
        site.wait_until(site.snapshots)
        site.wait(20)
        node = site.find_device("db")
        node.cut_power()
        site.wait(100)
        site.operator.replace_device(node.name)
        site.wait_until(lambda: site.running(DATABASE))
        assert rows
        assert rows <= site.live_rows()
        (set_aside,) = site.diverged_volumes().values()
        assert old_rows <= {*set_aside}


@pytest.mark.parametrize("is_restored", [False, True])
def test_removing_the_table_is_a_loss_only_before_the_restore(is_restored):
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(20)
        site.backup_server.is_up = is_restored
        site.replace_all_devices()
        site.deploy(1, has_backup=False)
        lost = [each.volume for each in site.simulation.hub.state.losses.volumes]
        assert lost == ([] if is_restored else ["data"])
        if lost:  # the edit asked for this start
            assert site.simulation.oracle.violations.pop().startswith("empty-start")


def test_a_blocked_restore_is_reported_with_the_command_that_ends_it():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(20)
        site.backup_server.repositories.clear()
        assert not site.replace_all_devices()
        assert f"edgectl why {DATABASE}" in site.operator.require("node replace n1 --yes")
        assert "volumes promote shop/data@n1 --empty" in site.operator.require(f"why {DATABASE}")
        site.promote(allow_empty=True)
        site.wait_until(lambda: site.running(WEB))
        site.wait(20)
        assert DATABASE not in site.operator.require("node replace n1 --yes")


def test_staged_files_are_kept_only_while_a_restore_may_continue():
    deleted = []

    async def run_job(folder, job):
        if isinstance(job, jobs.DeleteJob):
            deleted.append(folder)
        return jobs.JobResult()

    async def list_local_copies():
        return set()

    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(20)
        site.backup_server.repositories.clear()
        site.replace_all_devices()
        coordinator = site.nodes["n1"].daemon.driver.coordinator
        site.wait_until(lambda: not coordinator.backups.uses_staging)
        spawn = coordinator.backups.host.spawn
        monitor = PointMonitor(coordinator, run_job, spawn, list_local_copies, has_points=True)
        monitor.check_if_due()
        site.wait(CHECK_INTERVAL)
        assert not deleted
        site.promote(allow_empty=True)
        site.wait_until(lambda: site.running(WEB))
        monitor.check_if_due()
        site.wait(1)
        assert deleted == [jobs.STAGED_FOLDER]


def test_a_promoted_backup_is_uploaded_promptly_even_after_failed_uploads():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(30)
        (chosen,) = site.snapshots()
        coordinator = site.nodes["n1"].daemon.driver.coordinator
        runner = coordinator.backups
        inputs = coordinator.inputs[DATABASE]
        target = BackupTarget(slot=DATABASE, workload=inputs.backup.workload, volumes=("data",))
        for _ in range(10):
            runner.load_manager().record_failure(target, "no room")
        coordinator.reserved.add(DATABASE)
        staging = runner.host.spawn(runner.stage(inputs, chosen.id))
        site.wait_until(staging.done)
        site.promote(staging.result().volumes, source=VolumeVersion(kind="backup", id=chosen.id))
        coordinator.reserved.clear()
        site.wait_until(lambda: len(site.snapshots()) == 2, seconds=100)
        assert site.snapshots()[1].tags.history != chosen.tags.history


def test_the_last_writes_are_uploaded_outside_the_operating_hours():
    hours = 'hours = { opens = "0 0 29 2 *", lasts = "1m" }'
    with backed_up_site() as site:
        manifest = Path("shop.toml")
        text = manifest.read_text().partition("[workload.migrate]")[0]
        text = text.replace("serves = [5432]", hours).replace('"key"', '"key", at = "*/5 * * * *"')
        site.wait_until(site.snapshots)
        manifest.write_text(text)
        site.operator.require("deploy shop.toml --yes")
        site.wait_until(lambda: not site.running(DATABASE))
        rows = site.nodes["n1"].storage.volumes["shop", "data"].files.rows
        stored = site.simulation.oracle.disks[restic.SERVER_DISK].copies
        site.wait_until(lambda: stored[site.snapshots()[-1].id].files["data"].rows == rows, 420)


def test_a_volume_that_was_restored_by_hand_ends_the_wait_for_the_backup():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(20)
        site.backup_server.is_up = False
        saved = site.nodes["n1"].storage.volumes["shop", "data"]
        assert not site.replace_all_devices()
        rows = {*saved.files.rows}
        site.nodes["n1"].storage.volumes["shop", "data"] = saved
        with open_fleet(None) as fleet:
            backups.end_loss_alert(fleet, VolumeRequest(deployment="shop", volume="data"), "n1")
        site.wait_until(lambda: site.running(DATABASE), seconds=20)
        site.backup_server.is_up = True
        site.wait_until(lambda: len(site.snapshots()) == 2)
        assert rows <= site.live_rows()
        assert not site.diverged_volumes()


@pytest.mark.parametrize("has_link", [True, False])
def test_a_device_that_dies_while_it_reconnects_is_offline(has_link):
    with backed_up_site() as site:
        simulation = site.simulation
        links = set() if has_link else network.links_between_groups(["n1"], [network.BROKER])
        simulation.network.cut_links(links)
        simulation.broker.reconnect(site.nodes["n1"].daemon.hub.session)
        site.nodes["n1"].cut_power()
        site.wait(30)
        with open_fleet(None) as fleet:
            assert [row.state for row in fleet.hub.nodes()] == ["offline"]


def test_a_revocation_shows_the_age_of_the_last_backup():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(20)
        site.nodes["n1"].cut_power()
        site.wait(120)
        assert f"{DATABASE}: last backup 2" in site.operator.require("node revoke n1 --yes")


@pytest.mark.parametrize("is_off", [False, True])
def test_a_new_secret_is_used_without_waiting_for_the_schedule(is_off):
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(30)
        site.operator.require("secret set shop/unrelated --from-file key --yes")
        site.nodes["n1"].reboot()
        site.wait(150)
        assert len(site.snapshots()) == 1
        if is_off:
            site.nodes["n1"].cut_power()
            site.wait(30)
        Path("key").write_text("another")
        site.operator.require("secret set shop/key --from-file key --yes")
        if is_off:
            site.nodes["n1"].boot()
        site.wait_until(lambda: len(site.snapshots()) == 2, seconds=150)
        site.wait(150)
        assert len(site.snapshots()) == 2


def test_a_corrected_login_ends_the_error_before_a_slow_upload_does(monkeypatch):
    async def refuse(_):
        raise BackupError("denied", "unexpected HTTP response (401)")

    monkeypatch.setattr(restic, "TRANSFER_SECONDS", (600.0, 600.0))
    with backed_up_site(has_backup=False) as site:
        with monkeypatch.context() as wrong_login:
            wrong_login.setattr(restic.SimRestic, "read_id", refuse)
            site.deploy(1)
            site.wait(600)
        assert "401" in output_of(site.simulation, "status")
        Path("key").write_text("corrected")
        site.operator.require("secret set shop/key --from-file key --yes")
        site.wait(15)
        assert "401" not in output_of(site.simulation, "status")
        assert site.backup_server.transfers == [("upload", "n1")]
