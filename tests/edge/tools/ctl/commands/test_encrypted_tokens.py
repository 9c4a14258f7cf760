"""Join tokens for encrypted devices, against a real hub in this process."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import joinfile
from edge.documents import schemas
from edge.errors import ConfigError
from edge.install.release_store import ReleaseStore
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.upgrade import downgrades
from tests.support import builders, encrypted_devices, scripted_site

pytestmark = pytest.mark.slow
site = scripted_site.site
CREATE = "token create --site shop --file join.toml"
ENCRYPTED = {"tutti.encrypted": "true"}


def token_labels(file="join.toml"):
    return joinfile.voucher(joinfile.parse(Path(file).read_text())).labels


@pytest.mark.parametrize(
    ("options", "labels"),
    [
        ("", {}),
        ("--no-encrypt", {}),
        ("--encrypt", ENCRYPTED),
        ("--encrypt --boot-offline", ENCRYPTED | {"tutti.unlock-neighbour": "any"}),
        (
            "--encrypt --boot-offline-with pi --unlock-from-anywhere",
            ENCRYPTED | {"tutti.unlock-neighbour": "pi", "tutti.unlock-hub": "anywhere"},
        ),
    ],
)
def test_the_options_become_labels_of_the_token(site, options, labels):
    assert site.run(f"{CREATE} {options}") == ExitCode.OK
    assert token_labels() == labels
    assert ("encrypt = true" in Path("join.toml").read_text()) == bool(labels)


@pytest.mark.parametrize(
    "options",
    [
        "--boot-offline",
        "--no-encrypt --unlock-from-anywhere",
        "--encrypt --boot-offline --boot-offline-with pi",
        "--encrypt --boot-offline-with any",
    ],
)
def test_contradictory_options_create_no_token(site, options):
    assert site.run(f"{CREATE} {options}") == ExitCode.USAGE
    assert not Path("join.toml").exists()


def test_editing_the_join_file_cannot_turn_encryption_off(site):
    site.run(f"{CREATE} --encrypt")
    with pytest.raises(ConfigError, match="encrypt"):
        joinfile.parse(Path("join.toml").read_text().replace("encrypt = true", ""))


def test_a_site_with_an_encrypted_device_needs_an_explicit_choice(site):
    encrypted_devices.add_approved(site, "e1")
    assert site.run("token create --site home") == ExitCode.USAGE
    assert site.run("token create --site home --no-encrypt") == ExitCode.OK
    assert site.run("token create --site other") == ExitCode.OK


def test_a_hub_that_can_still_roll_back_gets_no_encrypted_token(site, monkeypatch):
    monkeypatch.setattr(ReleaseStore, "running", Path("/a-trial"))
    assert site.run(f"{CREATE} --encrypt") != ExitCode.OK
    assert site.run(CREATE) == ExitCode.OK


def test_no_command_sets_or_removes_the_labels(site):
    encrypted_devices.add_approved(site, "e1")
    heads = dict(site.ledger.heads)
    Path("fleet").mkdir()
    Path("fleet/fleet.toml").write_text('[node.n1]\nlabels = { "tutti.encrypted" = "true" }\n')
    Path("fleet/shop.toml").write_text(
        'name = "shop"\n[workload.web]\nimage = "registry.example/web:1"\n'
    )
    for command in (
        f"{CREATE} --label tutti.encrypted=true",
        f"{CREATE} --encrypt --label tutti.unlock-hub=anywhere",
        "node label n1 tutti.encrypted=true",
        "node label e1 tutti.encrypted-",
        "node label e1 tutti.unlock-neighbour=any",
        "apply fleet --yes",
    ):
        assert site.run(command) != ExitCode.OK
        assert "--encrypt" in site.err
    assert site.ledger.heads == heads


def test_signed_settings_must_repeat_the_labels_of_the_token(site):
    device = encrypted_devices.add_approved(site, "e1")
    approval = replace(site.ledger.nodes[device.id], version=2)
    for labels in ({}, ENCRYPTED | {"tutti.unlock-hub": "anywhere"}):
        assert site.hub.submit(replace(approval, labels=labels)) == "out-of-limits"
    forged = builders.node(scripted_site.DEVICES["n1"], 2, labels=ENCRYPTED)
    assert site.hub.submit(forged) == "out-of-limits"
    assert not site.hub.submit(replace(approval, labels=ENCRYPTED | {"role": "till"}))


def test_a_labelled_device_that_reports_no_encryption_gets_nothing(site):
    device = encrypted_devices.enrol(site, "e1")
    encrypted_devices.report(site, device, None, schemas.OLDEST_SCHEMA)
    assert site.run("node approve e1") != ExitCode.OK
    assert site.run("node label e1 role=till") != ExitCode.OK
    assert device.id not in site.ledger.nodes
    site.deploy(builders.workload(every="*"))
    assignment = site.hub.writer.state.assignments.get(device.id)
    assert not (assignment and assignment.replicas)
    site.run("get inventory -o json")
    states = {each["name"]: each["encryption"] for each in json.loads(site.out)}
    assert (states["e1"], states["n1"]) == ("unconfirmed", "no")


def test_the_inventory_lists_the_unlockers(site):
    encrypted_devices.add_approved(site, "e1")
    assert site.run("get inventory --csv") == ExitCode.OK
    assert b"yes,hub operator:operator" in site.out


@pytest.mark.parametrize(
    "command", ["node replace e1 --no-wait", "token create --replaces e1 --label role=till"]
)
def test_a_replacement_inherits_the_choice(site, command):
    labels = ENCRYPTED | {"tutti.unlock-neighbour": "any"}
    encrypted_devices.add_approved(site, "e1", labels)
    assert site.run(f"{command} --yes --file join.toml") == ExitCode.OK
    assert token_labels().items() >= labels.items()


def test_a_repeated_replacement_keeps_or_changes_the_earlier_choice(site):
    command = "node replace n1 --no-wait --yes --file"
    assert site.run(f"{command} join.toml") == ExitCode.OK
    site.hub.clock.now += 1
    assert site.run(f"{command} join.toml --encrypt") == ExitCode.OK
    assert site.run(f"{command} second.toml") == ExitCode.OK
    assert token_labels() == token_labels("second.toml") == ENCRYPTED


def test_a_resumed_replacement_waits_for_the_first_report_of_encryption(site):
    old = builders.Device("old")
    assert not site.hub.submit(builders.voucher("v-old"))
    member = builders.member(old, name="e1", voucher="v-old")
    assert not site.hub.submit(member, builders.signing_key("join v-old"), old.sign)
    assert site.run("node replace e1 --no-wait --yes --file join.toml") == ExitCode.OK
    new = encrypted_devices.enrol(site, "e1", replaces="e1")
    command = f"node replace e1 --new-id {new.id} --yes"
    assert site.run(command) == ExitCode.TIMED_OUT
    assert new.id not in site.ledger.nodes
    site.steps.append(lambda: encrypted_devices.report(site, new))
    site.run(command)
    assert new.id in site.ledger.nodes


def test_a_folder_of_join_files_has_one_choice(site):
    command = "site import sites.csv --join-files join"
    Path("sites.csv").write_text("site\nrome\n")
    assert site.run(f"{command} --encrypt") == ExitCode.OK
    Path("sites.csv").write_text("site\nrome\noslo\n")
    assert site.run(command) != ExitCode.OK
    assert site.run(f"{command} --encrypt") == ExitCode.OK
    assert token_labels("join/oslo.toml") == token_labels("join/rome.toml") == ENCRYPTED


def test_a_fleet_with_encrypted_devices_cannot_go_back_to_the_last_release(site):
    encrypted_devices.add_approved(site, "e1")
    with open_fleet() as fleet:
        nodes = fleet.snapshot.nodes()
    downgrades.check_encrypted_devices(builders.release(schema=schemas.NEWEST_SCHEMA), nodes)
    with pytest.raises(ConfigError, match="e1"):
        downgrades.check_encrypted_devices(builders.release(schema=schemas.OLDEST_SCHEMA), nodes)
