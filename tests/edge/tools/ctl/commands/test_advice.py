"""What commands report about their effects, against a real hub in this process."""

import socket

import pytest

from edge.tools.ctl.waiting import watch
from tests.support import builders, scripted_site
from tests.support.scripted_site import DEVICES, db

pytestmark = pytest.mark.slow


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: None)  # no device runs updates
    yield from scripted_site.open_site(tmp_path, monkeypatch, capsysbinary)


@pytest.mark.parametrize("command", ["node revoke n2", "token create --replaces n2"])
def test_revoking_a_voter_names_its_replacement_and_changes_the_plan(site, command):
    assert not site.hub.submit(builders.voters(*DEVICES.values()))
    site.deploy(db(failover="strict"))
    assert site.run(f"{command} --yes") == 0
    assert f"edgectl site voters home --remove {DEVICES['n2'].id}" in site.err
    assert site.run("rollout undo shop --to 1 --yes -o wide") == 0
    assert "cannot fail over if n1 or n3" in site.err


def test_a_mirror_without_a_login_has_no_password_to_change(site):
    site.deploy(db())
    registry = site.revision.workloads[0].image.reference.partition("/")[0]
    with socket.socket() as offline_mirror:
        offline_mirror.bind(("127.0.0.1", 0))
        port = offline_mirror.getsockname()[1]
        assert site.run(f"registry mirror {registry} 127.0.0.1:{port} --yes") == 0
    assert any(DEVICES["n1"].id in copies for copies in site.ledger.secrets.values())
    assert site.run("node revoke n1 --yes") == 0
    assert "registry login" not in site.err


def test_undo_reports_no_rollback_after_a_move(site):
    site.deploy(db())
    assert site.run("move shop --to n2 --timeout 1s") == 7
    assert site.run("rollout history shop") == 0
    assert b"n2" in site.out
    assert site.run("rollout undo shop --yes") == 1
    assert site.revision.version == 2
    assert site.run("rollout undo shop --to 1 --yes -o wide") == 0
    assert "nothing to roll back" in site.err


def test_a_misspelt_secret_gets_a_suggestion(site, tmp_path):
    (tmp_path / "value").write_text("x")
    site.hub.submit(builders.deployment("shop", workloads=(db(secrets={"passwd": "/pw"}),)))
    assert site.run("secret set shop/paswd --from-file value") == 0
    assert "'passwd'" in site.err


def test_a_new_secret_with_a_related_name_gets_no_suggestion(site):
    site.hub.submit(builders.deployment("shop", workloads=(db(secrets={"db-password": "/pw"}),)))
    assert site.run("secret generate shop/api-password") == 0
    assert "db-password" not in site.err


@pytest.mark.parametrize("has_data", [True, False])
def test_a_revocation_warns_of_a_password_that_restored_data_stores(site, tmp_path, has_data):
    (tmp_path / "value").write_text("x")
    site.deploy((db if has_data else builders.workload)(secrets={"passwd": "/pw"}))
    assert site.run("node approve n3") == 0
    assert site.run("secret set shop/passwd --from-file value --yes") == 0
    assert site.run("node revoke n1 --yes") == 0
    assert "shop/passwd" in site.err
    assert ("database" in site.err) == has_data
