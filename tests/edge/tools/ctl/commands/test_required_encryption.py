"""Nothing of a workload that requires encryption is sent to a plain device."""

from pathlib import Path

import pytest

from edge.encryption.labels import is_encrypted
from edge.encryption.workloads import REQUIREMENT
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.call_client import open_call
from tests.support import deploying_site, encrypted_devices
from tests.support.scripted_site import DEVICES

pytestmark = pytest.mark.slow
site = deploying_site.site
DB = """
[workload.db]
image = "registry.example/db:1"
secrets = { password = "/password" }
volumes = ["data:/data"]
"""
WEB = '[workload.web]\nimage = "registry.example/web:1"\nsecrets = { password = "/password" }\n'
COMPOSE = "name: shop\nservices:\n  db:\n    image: registry.example/db:1\n"
CONSTRAINT = "    deploy: { placement: { constraints: ['%s'] } }\n"
EXACT = CONSTRAINT % "node.labels.tutti.encrypted == true"


def deploy(site, text, command="deploy --yes"):
    Path("shop.toml").write_text(f'name = "shop"\n{text}')
    return site.run(f"{command} shop.toml")


def set_password(site):
    Path("value").write_text("hunter2")
    assert site.run("secret set shop/password --from-file value") == 0
    return site.ledger.secrets["shop/password"].keys()


def test_a_secret_is_not_shared_with_a_workload_that_may_run_on_a_plain_device(site):
    encrypted_devices.add_approved(site, "e1")
    set_password(site)
    assert deploy(site, f"{DB}{REQUIREMENT}\n{WEB}") != 0
    assert not site.ledger.deployments
    assert deploy(site, f"{DB}{REQUIREMENT}\n{WEB}{REQUIREMENT}\n") == 0


def test_a_plain_device_gets_no_secret_by_claiming_a_member_of_the_group(site):
    device = encrypted_devices.add_approved(site, "e1")
    set_password(site)
    assert deploy(site, f"together = true\n{DB}{REQUIREMENT}\n{WEB}") == 0
    site.report("n1", "shop/web.1")
    recipients = set_password(site)
    assert device.id in recipients
    assert DEVICES["n1"].id not in recipients


def test_a_volume_is_not_restored_to_a_plain_device(site, monkeypatch):
    encrypted_devices.add_approved(site, "e1")
    set_password(site)
    assert deploy(site, f"{DB}{REQUIREMENT}\n") == 0
    monkeypatch.setattr(call_client, "open_call", open_call)
    Path("files").mkdir()
    Path("files/rows").write_text("marker")
    assert site.run("volumes restore files shop/data@n1") != 0
    assert "requires encryption" in site.err


@pytest.mark.parametrize(
    ("text", "subject"),
    [(DB, "n1"), (DB.replace("data:", "/srv/db:") + REQUIREMENT, "/srv/db")],
)
def test_the_plan_names_the_plain_disks(site, text, subject):
    encrypted_devices.add_approved(site, "e1")
    set_password(site)
    deploy(site, text, "plan")
    lines = (site.out.decode() + site.err).splitlines()
    assert any(subject in each and "encrypted" in each for each in lines)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (EXACT, ""),
        (EXACT, "--on n1"),
        (EXACT + "    x-edge: { require: { role: till } }\n", ""),
        ("    x-edge: { require: { tutti.encrypted: 'true' } }\n", ""),
    ],
)
def test_compose_keeps_the_requirement_even_if_no_device_meets_it(site, text, options):
    Path("compose.yaml").write_text(COMPOSE + text)
    assert site.run(f"deploy compose.yaml --yes --allow-unplaced {options}") == 0
    assert is_encrypted(site.revision.workloads[0].require)


def test_a_misspelt_constraint_is_refused(site):
    Path("compose.yaml").write_text(COMPOSE + CONSTRAINT % "node.labels.tutti.encrypted != false")
    assert site.run("deploy compose.yaml --yes") != 0
    assert not site.ledger.deployments


def test_a_revocation_says_when_the_secrets_of_an_encrypted_device_are_exposed(site):
    encrypted_devices.add_approved(site, "e1")
    set_password(site)
    assert deploy(site, f"{DB}{REQUIREMENT}\n") == 0
    assert site.run("node revoke e1 --yes") == 0
    (advice,) = (each for each in site.err.splitlines() if "shop/password" in each)
    assert "encrypted" in advice


def test_a_revocation_names_the_neighbours_that_it_has_not_reached(site):
    encrypted_devices.add_approved(site, "e1")
    encrypted_devices.add_approved(site, "online")
    encrypted_devices.enrol(site, "absent")
    assert site.run("node revoke e1 --yes") == 0
    (warning,) = (each for each in site.err.splitlines() if "absent" in each)
    assert "online" not in warning
