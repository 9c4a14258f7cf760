"""Sealing more of a Compose file must not stop it on the devices it runs on."""

import pytest
from msgspec.structs import replace

from edge.ctl.deploy.fitting import plaintext
from edge.ctl.deploy.fitting.plaintext import SecretSupport
from edge.ctl.deploy.loading import manifests
from edge.ctl.deploy.loading.request import build_request
from edge.names import NodeName, Slot
from edge.placement import Held
from tests.support import builders as a
from tests.support.deploy_plans import version, view

COMPOSE = """
name: web
services:
  web:
    image: a.b/c
    environment: {ADMIN_PW: "a@{b}", TZ: UTC}
    volumes: ["./.env:/app/.env:ro"]
"""
NODES = (view("n1"), view("n2"))
OBSTACLES = ["outdated", "unapproved"]


@pytest.fixture
def read(tmp_path):
    """Return a function that turns a Compose text into the content of a deploy."""

    def content(text=COMPOSE):
        (tmp_path / ".env").write_text("A=1\n")
        (tmp_path / "compose.yaml").write_text(text)
        written = manifests.load_manifest(tmp_path / "compose.yaml")
        image = a.workload("web").image
        workloads = (replace(each.template, image=image) for each in written.workloads)
        return build_request(written, tuple(workloads), {})

    return content


def running_on(node, content, **obstacles):
    """Return a fleet in which the workload runs on one device."""
    held = Held(node=NodeName(node), workload=content.workloads[0])
    return SecretSupport(nodes=NODES, current={Slot("web/web.1"): held}, **obstacles)


def test_credentials_stay_sealed_where_devices_can_take_them(read):
    content = read()
    assert set(content.workloads[0].secrets.values()) == {"$ADMIN_PW", "/app/.env"}
    assert plaintext.fall_back_to_plaintext_secrets(content, None, SecretSupport(nodes=NODES)) == (
        content,
        (),
    )


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_credentials_fall_back_to_what_earlier_releases_signed(read, obstacle):
    """So a repeated deploy changes nothing; the warning names values and device."""
    content = read()
    targets = running_on("n2", content, **{obstacle: frozenset({"n2"})})
    result, (warning,) = plaintext.fall_back_to_plaintext_secrets(content, None, targets)
    (workload,) = result.workloads
    assert workload.env == {"ADMIN_PW": "a@@{b}", "TZ": "UTC"}
    assert (workload.files, workload.secrets) == ({"/app/.env": "A=1\n"}, {})
    assert workload.values == ("node",)
    assert all(word in warning for word in ("ADMIN_PW", "/app/.env", "n2"))
    assert (
        plaintext.fall_back_to_plaintext_secrets(content, version(1, workload), targets)[0]
        == result
    )


def test_a_password_that_earlier_releases_sealed_never_falls_back(read):
    """It works on an outdated device as it always did."""
    content = read(COMPOSE.replace("TZ:", "DB_PASSWORD:"))
    targets = SecretSupport(nodes=NODES, outdated=frozenset({"n1", "n2"}))
    (workload,) = plaintext.fall_back_to_plaintext_secrets(content, None, targets)[0].workloads
    assert workload.secrets == {"db-password": "$DB_PASSWORD"}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_another_device_matters_only_if_the_workload_fails_over(read, obstacle):
    """One unapproved device in the fleet must not expose all credentials."""
    pinned, moving = read(), read(f"{COMPOSE}    x-edge: {{failover: available}}")
    targets = running_on("n1", pinned, **{obstacle: frozenset({"n2"})})
    assert plaintext.fall_back_to_plaintext_secrets(pinned, None, targets)[0] == pinned
    assert (
        not plaintext.fall_back_to_plaintext_secrets(moving, None, targets)[0].workloads[0].secrets
    )


def test_a_sealed_value_stays_sealed_when_its_device_looks_outdated(read):
    """The hub may be lying. If it is not, the warning explains the failure."""
    content = read()
    targets = running_on("n1", content, outdated=frozenset({"n1"}))
    before = version(1, *content.workloads)
    result, (warning,) = plaintext.fall_back_to_plaintext_secrets(content, before, targets)
    assert result == content
    assert "n1" in warning


def test_sealing_a_value_that_was_signed_before_warns_to_change_it(read):
    """The revision history and the backups still have it."""
    before = version(1, a.workload("web", env={"ADMIN_PW": "old"}))
    _, (warning,) = plaintext.fall_back_to_plaintext_secrets(
        read(), before, SecretSupport(nodes=NODES)
    )
    assert "ADMIN_PW" in warning
    assert "/app/.env" not in warning


def test_sealing_a_backups_login_that_was_signed_before_warns_to_change_it(read):
    backup = "{repository: 's3:a/b', password_secret: key, env: {B2_ACCOUNT_KEY: abc}}"
    text = COMPOSE.replace('"./.env:/app/.env:ro"', "data:/data")
    text += f"    x-edge: {{backup: {backup}}}\n"
    plain = read(f"{text}x-edge: {{public: B2_ACCOUNT_KEY}}").workloads
    sealed = read(text).workloads
    (warning,) = plaintext.exposed_backup_warnings(sealed, version(1, *plain))
    assert "B2_ACCOUNT_KEY" in warning
    assert not [*plaintext.exposed_backup_warnings(sealed, version(1, *sealed))]
