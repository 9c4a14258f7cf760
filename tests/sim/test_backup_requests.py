"""A backup on demand has the writes from before the request, or fails with the reason."""

import pytest

from edge.errors import EdgeError
from edge.tools.sim.device import restic
from tests.sim.backup_sites import backed_up_site
from tests.sim.unattended.shops import DATABASE

pytestmark = pytest.mark.long


def start_backup(site):
    """Return a list that gets the snapshot's ID, or the error."""
    coordinator = site.nodes["n1"].daemon.driver.coordinator
    results = []

    async def back_up():
        try:
            results.append(await coordinator.backups.back_up(coordinator.inputs[DATABASE]))
        except EdgeError as error:
            results.append(error)

    coordinator.backups.host.spawn(back_up())
    return results


def request_backup(site):
    """Return the rows of the backup that the device has made."""
    results = start_backup(site)
    site.wait_until(lambda: results, seconds=600)
    if isinstance(results[0], EdgeError):
        raise results[0]
    return {*site.simulation.oracle.disks[restic.SERVER_DISK].copies[results[0]].files["data"].rows}


def test_a_request_during_an_upload_gets_a_newer_backup(monkeypatch):
    monkeypatch.setattr(restic, "TRANSFER_SECONDS", (70, 70))
    with backed_up_site() as site:
        site.wait_until(lambda: site.backup_server.transfers)
        site.wait(40)
        rows = site.live_rows()
        assert rows <= request_backup(site)
        assert len(site.snapshots()) == 2
        site.wait(200)
        assert len(site.snapshots()) == 2


def test_a_request_fails_with_the_cause_and_skips_the_delay_of_the_next_attempt():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(30)
        site.backup_server.is_up = False
        with pytest.raises(EdgeError, match="does not answer"):
            request_backup(site)
        site.backup_server.is_up = True
        assert site.live_rows() <= request_backup(site)


def test_a_request_fails_if_the_local_copy_has_no_room():
    with backed_up_site() as site:
        site.wait_until(site.snapshots)
        site.wait(30)
        site.nodes["n1"].disk.is_full = True
        with pytest.raises(EdgeError, match="local copy"):
            request_backup(site)


def test_a_request_ends_when_its_workload_is_deleted(monkeypatch):
    monkeypatch.setattr(restic, "TRANSFER_SECONDS", (150, 150))
    with backed_up_site() as site:
        results = start_backup(site)
        site.operator.require("delete shop --yes")
        site.wait_until(lambda: results, seconds=100)
        assert isinstance(results[0], EdgeError)
