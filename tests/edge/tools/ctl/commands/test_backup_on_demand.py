"""`volumes backup` without a file, `node revoke --backup`, and the test after a deploy."""

import asyncio
import io
import json
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from edge.errors import RuntimeFailure
from edge.model import Volume, VolumeStatus
from edge.model.backup_status import BackupStatus
from edge.remote.bodies import CheckRepositoryRequest
from edge.tools.ctl.deploy import submission
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.output import terminal
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.secrets.distribution import SecretChanges
from edge.tools.ctl.waiting import repository_check, watch
from node.remote.volumes import volume_admin
from tests.support import builders as a
from tests.support import scripted_site
from tests.support.scripted_site import DATA, DB, DEVICES, FakeCall, data_status, db

SNAPSHOT = "ab" * 32
MOUNTS = (*DATA, Volume("clips", "/media"), Volume("/mnt/usb", "/usb"))
EXCLUDED = ("clips", "data/cache", "/mnt/usb")


class FailingCall(FakeCall):
    def read_all(self, *_):
        raise RuntimeFailure(self.chunks[-1])


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    for site in scripted_site.open_site(tmp_path, monkeypatch, capsysbinary):
        site.answer = FakeCall(SNAPSHOT.encode())

        def open_call(_fleet, node, name, body, site=site):
            site.calls.append((node, name))
            site.body = body
            if name == "wipe":
                return FakeCall(json.dumps({"id": body.id, "has_ended": True}).encode())
            return site.answer

        monkeypatch.setattr(call_client, "open_call", open_call)
        site.deploy(db(volumes=MOUNTS))
        workload = db(volumes=MOUNTS, backup=a.backup(exclude=EXCLUDED))
        assert not site.hub.submit(a.deployment("shop", 2, workloads=(workload,)))
        site.report("n1", DB, data=[data_status(volumes=("clips", "data"))])
        yield site


@pytest.mark.parametrize("name", ["shop", "shop@n1", "shop/data", "shop/data@n1"])
def test_a_backup_prints_its_id(site, name):
    assert site.run(f"volumes backup {name} -o json") == 0
    assert site.calls == [("n1", "volume-upload")]
    (result,) = json.loads(site.out)["backups"]
    assert (result["slot"], result["error"]) == (DB, "")
    assert result["id"] == SNAPSHOT[:8]


def add_offline_row(monkeypatch, *, term_change):
    """Let the hub also list the replica on n2, which is offline."""
    fetch_rows = HubClient.replicas

    def replicas(*args):
        (row,) = fetch_rows(*args)
        changes = {"node": "n2", "state": "unknown", "term": row.term + term_change}
        return row, msgspec.structs.replace(row, **changes)

    monkeypatch.setattr(HubClient, "replicas", replicas)


def test_after_a_failover_only_the_backup_on_the_new_device_counts(site, monkeypatch):
    add_offline_row(monkeypatch, term_change=-1)
    assert site.run("volumes backup shop") == 0
    assert site.calls == [("n1", "volume-upload")]
    site.answer = FailingCall("it is full")
    assert site.run("volumes backup shop") == 1


def test_a_backup_on_the_former_device_does_not_excuse_the_new_one(site, monkeypatch):
    add_offline_row(monkeypatch, term_change=1)
    answers = {"n1": site.answer, "n2": FailingCall("not connected")}
    monkeypatch.setattr(call_client, "open_call", lambda _, node, *__: answers[node])
    assert site.run("volumes backup shop") == 1


@pytest.mark.parametrize("name", ["shop/clips", "shop/typo", "shop@n2", "typo", "shop --from 1"])
def test_nothing_to_back_up_is_no_success(site, name):
    assert site.run(f"volumes backup {name}") != 0
    assert not site.calls


@pytest.mark.parametrize(
    ("error", "advice"),
    [("it is full", "it is full"), ("this device's edge-node is too old", "edgectl upgrade")],
)
def test_a_failed_backup_is_reported_and_prevents_a_wipe(site, error, advice):
    site.answer = FailingCall(error)
    assert site.run("volumes backup shop") == 1
    assert advice in site.err
    assert site.run("node revoke n1 --wipe --yes") == 1
    assert ("n1", "wipe") not in site.calls
    assert not site.ledger.is_revoked(DEVICES["n1"].id)


@pytest.mark.parametrize(
    ("options", "is_terminal", "answers", "calls"),
    [
        ("--yes --backup", False, "", ["volume-upload", "wipe"]),
        ("--yes", False, "", ["volume-upload", "wipe"]),
        ("--yes", True, "", ["volume-upload", "wipe"]),
        ("", True, "y\n", ["volume-upload", "wipe"]),
        ("--yes --no-backup", False, "", ["wipe"]),
    ],
)
def test_a_wipe_makes_a_final_backup_by_default(  # noqa: PLR0917
    site, monkeypatch, options, is_terminal, answers, calls
):
    monkeypatch.setattr(terminal, "is_interactive", lambda: is_terminal)
    monkeypatch.setattr("sys.stdin", io.StringIO(answers))
    assert site.run(f"node revoke n1 --wipe {options}") == 0
    assert list(dict.fromkeys(name for _, name in site.calls)) == calls


def test_a_final_backup_does_not_pass_over_a_stopped_workload(site):
    stopped = db(volumes=MOUNTS, backup=a.backup(exclude=EXCLUDED), replicas=0)
    assert not site.hub.submit(a.deployment("shop", 3, workloads=(stopped,)))
    site.report("n1", volumes=(VolumeStatus("shop", "data", DB),))
    assert site.run("volumes backup shop") == 1
    assert site.run("node revoke n1 --wipe --backup --yes") == 1
    assert not site.calls


def test_a_revocation_promises_a_restore_only_of_what_is_backed_up(site):
    stored = tuple(VolumeStatus("shop", each, DB) for each in ("data", "clips", "other"))
    site.report("n1", DB, volumes=stored)
    assert site.run("node revoke n1 --yes") == 0
    (line,) = (each for each in site.err.splitlines() if "restores" in each)
    assert "shop/data" in line


def test_a_revocation_names_the_excluded_paths_and_host_folders(site):
    assert site.run("node revoke n1 --yes") == 0
    assert "data/cache" in site.err
    assert "/mnt/usb" in site.err


def warnings_after_deploy(site, before=None):
    with open_fleet() as fleet:
        rows = fleet.hub.replicas("shop")
        lines = repository_check.check_repositories(fleet, site.revision, before, rows)
        return [each for each in lines if each.startswith("warning:")]


def test_only_a_new_repository_is_tested(site):
    site.answer = FakeCall(b"")
    assert not warnings_after_deploy(site)
    site.answer = FakeCall(b"it is read-only")
    (warning,) = warnings_after_deploy(site)
    assert "it is read-only" in warning
    assert not warnings_after_deploy(site, before=site.revision)
    assert len(site.calls) == 2


def test_a_problem_from_before_the_start_needs_no_second_test(site):
    site.report("n1", DB, backups=(BackupStatus(DB, ("data",), problem="no answer"),))
    (warning,) = warnings_after_deploy(site)
    assert "no answer" in warning
    assert not site.calls


def test_a_new_password_is_tested_once_the_device_has_it(site, tmp_path):
    site.answer = FakeCall(b"wrong password")
    (tmp_path / "value").write_text("invented")
    assert site.run("node approve n3") == 0
    assert site.run("secret set shop/other --from-file value --yes") == 0
    assert not site.calls
    assert site.run("secret set shop/backup-password --from-file value --yes") == 0
    assert "wrong password" in site.err
    assert site.calls == [("n1", "volume-test-backup")]
    sent = site.ledger.secrets["shop/backup-password"][DEVICES["n1"].id]
    assert site.body.secrets == {"shop/backup-password": sent}


@pytest.mark.parametrize(("secret", "is_tested"), [("backup-password", True), ("other", False)])
def test_an_unchanged_revision_tests_a_new_login(site, monkeypatch, secret, is_tested):
    site.answer = FakeCall(b"401 Unauthorized")
    draft = SimpleNamespace(
        deployment=site.revision,
        before=site.revision,
        running=site.revision,
        is_compose=True,
        changed_secrets=(),
        ending_order=None,
        plan=SimpleNamespace(is_new_version=False, switched_workloads=frozenset()),
        secret_changes=SecretChanges(documents=[a.secret(f"shop/{secret}", DEVICES["n1"])]),
    )
    with open_fleet() as fleet:
        status, _ = fleet.hub.status("shop")
        monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: status)
        submission.wait_for_deploy(fleet, draft, None, allow_unplaced=False)
    assert (b"401" in site.capture.readouterr().err) == is_tested


@pytest.mark.parametrize("arrives", [True, False])
def test_a_device_never_tests_the_old_login(monkeypatch, arrives):
    monkeypatch.setattr(volume_admin, "SECRET_POLL_INTERVAL", 0)
    versions = iter([1, 1, 2] if arrives else [])
    device = SimpleNamespace(secret_versions=lambda: {"shop/login": next(versions, 1)})
    copies = SimpleNamespace(check_repository=AsyncMock(return_value=""))
    request = CheckRepositoryRequest(deployment="shop", volume="data", secrets={"shop/login": 2})
    call = SimpleNamespace(
        decode_body=lambda kind: msgspec.json.decode(msgspec.json.encode(request), type=kind),
        context=SimpleNamespace(agent=SimpleNamespace(device=device), copies=lambda: copies),
    )
    with nullcontext() if arrives else pytest.raises(RuntimeFailure):
        asyncio.run(volume_admin.check_repository(call, None))
    assert copies.check_repository.called == arrives


def test_promoting_the_original_announces_no_loss(site):
    site.answer = FakeCall(json.dumps({"volumes": [scripted_site.LISTED]}).encode())
    assert site.run("volumes promote shop/data@n1 --empty") == 1  # not confirmed
    assert "stays as it is" in site.err
    assert "lacks" not in site.err
