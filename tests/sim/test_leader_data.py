"""Backups, restore points and promotions of a workload with ``leader``."""

import json
import re
import tarfile

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.device import restic
from node.backup.snapshots import BackupSnapshot, oldest_first
from tests.sim.leader_site import NODES, LeaderSite, open_site
from tests.sim.shapes.cell import CommandError
from tests.sim.unattended.operator import JOIN_FILE, boot_blank_device

each_size = pytest.mark.parametrize("copies", [pytest.param(3, marks=pytest.mark.long), 2])
MIGRATION = {"image": "registry.example/migrate:1", "every": "site", "run": {}}


def snapshots(site: LeaderSite) -> list[BackupSnapshot]:
    (repository,) = site.world.environment.backup_server.repositories.values() or [{}]
    return oldest_first(repository.values())


def rows_in(site: LeaderSite, snapshot: BackupSnapshot) -> set[int]:
    return set(site.world.oracle.disks[restic.SERVER_DISK].copies[snapshot.id].files["data"].rows)


def listing(site: LeaderSite) -> dict:
    output = site.run("volumes -o json")
    return json.JSONDecoder().raw_decode(output)[0]


def rows_set_aside(site: LeaderSite, node: str) -> set[int]:
    return site.rows_on(node, "data-diverged-1")


def leave_only_an_outdated_copy(site: LeaderSite, fault: str) -> tuple[str, str]:
    """Return the device with the outdated copy, and the failed one with the current copy."""
    current = site.leader
    (outdated,) = site.standbys
    site.inject("kill", outdated)
    site.wait(20)
    site.inject(fault, current)
    site.world.nodes[outdated].boot()
    site.wait(90)
    assert not site.leader
    return outdated, current


@each_size
def test_only_the_leader_backs_up_and_its_successor_continues(copies) -> None:
    with open_site(copies, has_backup=True) as site:
        site.wait(120)
        (first,) = snapshots(site)
        assert [e for e in NODES if site.world.nodes[e].storage.local_copies] == [site.leader]
        site.run(f"volumes backup shop@{site.standbys[0]}", ExitCode.FAILURE)
        site.inject("kill", site.leader, 20)
        site.wait(20)
        site.wait_until_whole()
        site.wait(10)
        written = set(site.acknowledged)
        site.run("volumes backup shop")
        last = snapshots(site)[-1]
        assert last.tags.device != first.tags.device
        assert (last.tags.source, last.tags.history) == (first.tags.source, first.tags.history)
        assert written <= rows_in(site, last)
        site.run("status")


def test_late_upload_of_a_deposed_leader_is_not_the_newest_backup(monkeypatch) -> None:
    """Restic may finish any attempt of the old leader, while that device's daemon is frozen."""
    with open_site(has_backup=True) as site:
        requests = []

        async def fail(_, request):
            requests.append(request)
            raise restic.BackupError("unreachable", "the connection was lost")

        with monkeypatch.context() as patch:
            patch.setattr(restic.SimRestic, "upload", fail)
            site.wait_until(lambda: len(requests) == 3, 300)
        site.inject("pause", site.leader)
        site.wait_until(lambda: snapshots(site), 200)
        assert snapshots(site)[0].tags.counter > max(each.tags.counter for each in requests)


@each_size
def test_one_backup_is_restored_after_the_loss_of_the_site(copies) -> None:
    with open_site(copies, has_backup=True) as site:
        site.wait_until(lambda: snapshots(site), 200)
        site.wait(30)
        saved = rows_in(site, snapshots(site)[-1])
        for name in NODES:
            site.world.nodes[name].destroy()
            site.world.leaders.allow_loss(name)
        site.wait(60)
        for name in NODES:
            old = site.world.nodes[name].spec
            site.run(f"node replace {name} --old-id {old.id} --yes --file {JOIN_FILE} --no-wait")
            new = boot_blank_device(site.world, old)
            site.run(f"node replace {name} --new-id {new.id} --powered-off --no-wait")
        site.wait_until_whole(400)
        assert saved
        assert all(saved <= site.rows_on(each) for each in site.copies)
        promotions = [e.node for e in site.world.trace.lines if "restored its volumes" in e.text]
        assert len(promotions) == 1
        site.wait(20)
        site.run("status")


@each_size
def test_restore_point_undoes_a_migration_on_every_copy(copies) -> None:
    """With two copies, the migration runs on the witness."""
    with open_site(copies) as site:
        site.wait(30)
        before = set(site.acknowledged)
        site.run(f"node label {site.standbys[0] if copies == 3 else 'n3'} jobs=yes")
        site.deploy(migrate=MIGRATION | {"require": {"jobs": "yes"}})
        (job,) = (each for each in site.world.container_runs if "migrate" in each.slot)
        site.wait(30)
        (point,) = (each for each in listing(site)["restore_points"] if each["revision"] == 2)
        site.inject("kill", site.leader, 10)  # another device leads during the restore
        site.wait(30)
        site.wait_until_whole()
        site.wait(10)
        later = {row for row, at in site.acknowledged.items() if at > job.began_at + 1}
        site.run(f"volumes promote shop/data --from {point['id']} --yes")
        site.wait_until_whole()
        assert site.leader == point["node"]
        for name in site.copies:
            assert before <= site.rows_on(name)
            assert later.isdisjoint(site.rows_on(name))
            assert later <= rows_set_aside(site, name)
        site.run("status")


def test_copy_that_missed_a_restore_never_wins_with_its_newer_data() -> None:
    with open_site(has_backup=True) as site:
        site.wait_until(lambda: snapshots(site), 200)
        site.wait(30)
        absent, other = site.standbys
        restored = site.leader
        newer = site.rows_on(absent) - rows_in(site, snapshots(site)[0])
        site.inject("kill", absent)
        site.wait(30)
        site.run(f"volumes promote shop/data --from {snapshots(site)[0].short_id} --yes")
        site.inject("kill", restored, 60)
        site.world.nodes[absent].boot()
        site.wait(30)
        site.wait_for_write()
        assert site.leader == other
        site.wait_until_whole()
        assert newer.isdisjoint(site.rows_on(absent))
        assert newer <= rows_set_aside(site, absent)


@pytest.mark.parametrize("fault", ["kill", "hung-disk"])
def test_only_promote_continues_without_a_listed_copy_and_reports_the_loss(fault) -> None:
    with open_site(2) as site:
        outdated, current = leave_only_an_outdated_copy(site, fault)
        lost = site.acknowledged.keys() - site.rows_on(outdated)
        name = f"shop/data@{outdated}"
        assert f"edgectl volumes promote {name}" in site.run("doctor", ExitCode.FAILURE)
        assert "data-lost" not in site.alerts()
        site.run(f"volumes promote {name} --yes")
        site.wait_for_write()
        assert "data-lost" in site.alerts()
        site.world.nodes[current].cut_power()
        site.world.nodes[current].boot()
        site.wait_until_whole()
        assert site.leader == outdated
        assert lost
        assert lost <= rows_set_aside(site, current)
        site.run("status", ExitCode.FAILURE)
        site.run(f"volumes accept-loss {name}")
        site.wait(30)
        site.run("status")


def test_promote_is_refused_while_a_copy_has_every_write() -> None:
    with open_site() as site:
        leader = site.program
        site.run(f"volumes promote shop/data@{site.standbys[0]} --yes", ExitCode.FAILURE)
        site.wait(10)
        assert site.program is leader


def test_site_that_has_lost_every_copy_starts_empty_only_on_request() -> None:
    with open_site(2) as site:
        site.wait(10)
        for name in site.copies:
            site.world.nodes[name].destroy()
        site.wait(60)
        for name in site.copies:
            old = site.world.nodes[name].spec
            site.run(f"node replace {name} --old-id {old.id} --yes --file {JOIN_FILE} --no-wait")
            new = boot_blank_device(site.world, old)
            site.run(f"node replace {name} --new-id {new.id} --powered-off --no-wait")
        site.wait(200)
        assert not site.leader
        assert "data-lost" in site.alerts()
        site.run("volumes promote shop/data@n1 --yes", ExitCode.NOT_FOUND)
        site.run("volumes promote shop/data@n1 --empty --yes")
        site.wait_until_whole()


def test_drained_and_removed_copy_is_no_loss() -> None:
    with open_site() as site:
        name = site.leader
        site.run(f"node drain {name} --wait --timeout 2m")
        site.wait_for_write()
        site.run(f"node revoke {name} --yes")
        site.wait(60)
        site.wait_for_write()
        assert not {"data-lost", "data-left-behind"} & site.alerts()


def test_data_survives_a_stop_and_the_replacement_of_a_device_meanwhile() -> None:
    with open_site() as site:
        site.wait(10)
        site.run("stop shop --yes")
        site.replace_device("n1")
        assert "data-lost" not in site.alerts()
        site.run("start shop --yes")
        site.wait_until_whole()
        site.run("status")


@pytest.mark.parametrize("target", ["shop", "shop --site a"])
def test_restore_point_outlasts_the_handover_of_an_update(target) -> None:
    with open_site() as site:
        site.wait(30)
        before = set(site.acknowledged)
        site.settings["image"] = "registry.example/db:2"
        assert "warning" not in site.deploy()
        site.wait(30)
        (point,) = listing(site)["restore_points"]
        assert point["node"] != site.leader
        updated_at = min(e.began_at for e in site.world.container_runs if e.version == 2)
        later = {row for row, at in site.acknowledged.items() if at > updated_at}
        site.run(f"stop {target} --yes")
        site.run(f"volumes promote shop/data --from {point['id']} --yes")
        site.run(f"start {target} --yes")
        site.wait_until_whole()
        assert before <= site.rows_on(site.leader)
        assert later.isdisjoint(site.rows_on(site.leader))
        assert "data-lost" not in site.alerts()


def test_deleted_deployment_finds_its_data_again() -> None:
    with open_site(has_backup=True) as site:
        site.wait_until(lambda: snapshots(site), 200)
        site.run("delete shop --yes")
        site.wait(200)
        site.run("secret set shop/password --from-file password --yes")
        site.deploy()
        site.wait_until_whole()
        site.run("status")


def test_archive_is_not_merged_into_a_single_copy() -> None:
    with open_site() as site:
        with tarfile.open("data.tar", "w") as archive:
            archive.add("shop.toml")
        with pytest.raises(CommandError) as caught:
            site.run("volumes restore data.tar shop/data@n2 --merge")
        assert "--replace" in caught.value.process.error


@pytest.mark.long
def test_backup_is_restored_without_serving_an_outdated_copy() -> None:
    with open_site(2, has_backup=True) as site:
        site.wait_until(lambda: snapshots(site), 200)
        current = site.leader
        (outdated,) = site.standbys
        site.inject("kill", outdated)
        site.wait(20)
        site.run("volumes backup shop")
        saved = snapshots(site)[-1]
        site.inject("kill", current)
        site.world.nodes[outdated].boot()
        site.wait(90)
        assert not rows_in(site, saved) <= site.rows_on(outdated)
        (newest,) = (e for e in listing(site)["backups"] if saved.id.startswith(e["id"]))
        site.run(f"volumes promote shop/data@{outdated} --from {newest['id']} --yes")
        site.wait_for_write()
        assert rows_in(site, saved) <= site.rows_on(outdated)


@pytest.mark.long
def test_status_names_the_replaced_device_and_the_command_that_continues() -> None:
    with open_site(2) as site:
        outdated, current = leave_only_an_outdated_copy(site, "kill")
        old = site.world.nodes[current].spec
        site.run(f"node replace {current} --old-id {old.id} --yes --file {JOIN_FILE} --no-wait")
        new = boot_blank_device(site.world, old)
        site.run(f"node replace {current} --new-id {new.id} --powered-off --no-wait")
        site.wait(120)
        output = site.run("status", ExitCode.FAILURE)
        assert "(removed)" not in output
        (line,) = (each for each in output.splitlines() if "volumes promote" in each)
        assert current in line
        site.run(re.findall("`edgectl (volumes promote [^`]+)`", line)[0] + " --yes")
        assert site.leader == outdated
