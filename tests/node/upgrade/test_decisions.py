"""The next step of a device in an upgrade."""

import pytest
from msgspec.structs import replace

from edge.documents.upgrades import REASON_MAX, ReleaseBlob, UpgradePermit
from edge.rollout.shapes import Window
from edge.upgrades.releases import release_id
from node.upgrade import decisions
from node.upgrade.decisions import UpgradeInput
from node.upgrade.messages import Record
from tests.support import builders as a

NEW, OLD = a.release(), a.release("old")
STAGED = {"target": 2, "phase": "staged"}
COMMITTED = {"target": 2, "phase": "committed", "running": NEW, "attempts": 1}
NIGHTLY = a.rollout(window=Window(opens="0 3 * * *", lasts=3600.0))
AT_NIGHT = a.upgrade(2, rollout=NIGHTLY)
ABORT = {"upgrade": a.upgrade(3, target=2, action="abort")}


def inputs(record: dict, **changes) -> UpgradeInput:
    made = UpgradeInput(
        node="n1",
        version="0.2.1",
        record=Record(**{"system": "package", "architecture": "amd64", **record}),
        upgrade=a.upgrade(2),
        permit=UpgradePermit(target=2, attempt=1),
    )
    return replace(made, **changes)


@pytest.mark.parametrize(
    ("record", "changes", "state", "action"),
    [
        ({}, {}, "downloading", "stage"),
        ({}, {"upgrade": None}, "unaffected", ""),
        ({}, {"permit": None}, "pending", ""),
        ({}, {"permit": UpgradePermit(target=1)}, "pending", ""),
        ({}, {"node": "n2"}, "pending", ""),
        ({}, {"node": "n2", "upgrade": a.upgrade(2, wave=1)}, "downloading", "stage"),
        ({"floor": 2}, {}, "unaffected", ""),
        ({"version": 3}, {}, "unaffected", ""),
        ({"target": 1, "phase": "failed"}, {}, "downloading", "stage"),
        ({"target": 1, "phase": "staged"}, {}, "downloading", "stage"),
        (STAGED, {}, "installing", "activate"),
        (STAGED, {"permit": UpgradePermit(target=2)}, "ready", ""),
        (STAGED | {"attempts": 1}, {}, "ready", ""),
        (STAGED, {"is_connected": False}, "waiting", ""),
        (STAGED, {"upgrade": AT_NIGHT, "at": 5 * 3600.0}, "waiting", ""),
        (STAGED, {"upgrade": AT_NIGHT, "at": 3 * 3600.0}, "installing", "activate"),
        (STAGED, {"blocker": "busy"}, "waiting", ""),
        (STAGED, {"upgrade": a.upgrade(3, target=2, action="pause")}, "pending", ""),
        (STAGED, ABORT, "reverted", ""),
        ({"target": 2, "phase": "failed"}, {}, "failed", ""),
        (COMMITTED | {"phase": "failed", "candidate": release_id(NEW)}, {}, "rolling-back", ""),
        ({"target": 2, "phase": "failed", "candidate": release_id(NEW)}, {}, "failed", ""),
        (COMMITTED, {}, "committed", ""),
        (COMMITTED | {"running": None}, {}, "unaffected", ""),
        (COMMITTED, ABORT, "downloading", "stage"),
        (COMMITTED | {"target": 1}, ABORT, "unaffected", ""),
        ({"running": NEW}, ABORT, "unaffected", ""),
        (COMMITTED, ABORT | {"is_authorised": False}, "blocked", ""),
        (COMMITTED, {"is_authorised": False}, "committed", ""),
        (COMMITTED | {"is_revert": True, "running": OLD}, ABORT, "reverted", ""),
    ],
)
def test_next_step(record: dict, changes: dict, state: str, action: str):
    step = decisions.next_step(inputs(record, **changes))
    assert (step.state, step.action) == (state, action)


@pytest.mark.parametrize(("needed", "state"), [(11, "downloading"), (12, "blocked")])
@pytest.mark.parametrize(("record", "changes"), [({}, {}), (COMMITTED | {"schema": 11}, ABORT)])
def test_no_switch_to_a_release_that_cannot_read_a_replicas_revision(
    record: dict, changes: dict, needed: int, state: str
):
    step = decisions.next_step(inputs(record, schemas={"shop": needed}, **changes))
    assert (step.state, bool(step.action)) == (state, state != "blocked")
    assert step.is_revert == bool(changes)


@pytest.mark.parametrize(("needed", "state"), [(0, "downloading"), (14, "blocked")])
@pytest.mark.parametrize(("record", "changes"), [({}, {}), (COMMITTED | {"schema": 11}, ABORT)])
def test_no_switch_to_a_release_that_cannot_use_the_proxy(
    record: dict, changes: dict, needed: int, state: str
):
    step = decisions.next_step(inputs(record, proxy_schema=needed, **changes))
    assert (step.state, bool(step.action)) == (state, state != "blocked")


def test_a_revert_ignores_the_window():
    permit = UpgradePermit(target=2, is_revert=True, attempt=1)
    record = STAGED | {"is_revert": True, "running": NEW}
    abort = a.upgrade(3, target=2, action="abort", rollout=NIGHTLY)
    step = decisions.next_step(inputs(record, permit=permit, upgrade=abort))
    assert (step.action, step.is_revert) == ("activate", True)


@pytest.mark.parametrize(
    ("version", "running", "action"),
    [("0.10.0", None, ""), ("0.3.1", None, ""), ("0.3.0rc1", None, "stage"), ("1.0", OLD, "stage")],
)
def test_a_newly_installed_package_takes_no_older_tutti(version: str, running, action: str):
    assert decisions.next_step(inputs({"running": running}, version=version)).action == action


def test_another_architecture_is_reported_without_a_download():
    step = decisions.next_step(inputs({"architecture": "arm64"}))
    assert (step.state, step.action) == ("unaffected", "")
    assert "arm64" in step.reason


@pytest.mark.parametrize(("capacity", "state"), [(999, "blocked"), (1000, "downloading")])
def test_a_system_too_large_for_the_slot_is_not_downloaded(capacity: int, state: str):
    root = ReleaseBlob(name="root", digest=NEW.blobs[0].digest, size=1000)
    upgrade = a.upgrade(2, releases=(a.release(system="shop", blobs=(root,)),))
    record = {"system": "shop", "capacity": capacity, "running": OLD}
    step = decisions.next_step(inputs(record, upgrade=upgrade))
    assert (step.state, bool(step.action)) == (state, state != "blocked")


@pytest.mark.parametrize(("phase", "expected"), [("trial", (1, 2)), ("failed", (2, 0))])
def test_a_second_upgrade_is_reported_only_after_the_trial_of_the_first(phase: str, expected):
    given = inputs({"target": 1, "phase": phase, "attempts": 2})
    status = decisions.build_status(given, decisions.next_step(given))
    assert (status.target, status.attempts) == expected


def test_a_long_reason_fits_into_the_report():
    given = inputs({"target": 2, "phase": "failed", "reason": "x" * 9000})
    assert len(decisions.build_status(given, decisions.next_step(given)).reason) == REASON_MAX


def test_a_release_that_has_just_failed_is_no_proof_for_a_retry():
    record = {"target": 1, "phase": "failed", "running": NEW, "candidate": release_id(NEW)}
    assert decisions.next_step(inputs(record)).state == "pending"


def test_a_device_from_another_fleet_explains_why_it_ignores_the_upgrade():
    assert decisions.next_step(inputs({"version": 40})).reason


@pytest.mark.parametrize(
    ("running", "offered", "state"),
    [
        ({"debian": "13"}, {"debian": "12"}, "blocked"),
        ({"debian": "13"}, {"boot": "systemd-boot"}, "blocked"),  # as Tutti 0.5.0 built it
        ({"debian": "13"}, {"boot": "tryboot"}, "downloading"),
        ({"debian": "13"}, {"debian": "13"}, "downloading"),
        ({"debian": "13"}, {"debian": "0"}, "downloading"),
        ({"boot": "systemd-boot"}, {"debian": "13"}, "downloading"),
    ],
)
def test_no_download_of_a_lower_debian_release(running: dict, offered: dict, state: str):
    upgrade = a.upgrade(2, releases=(a.release(options=offered),))
    record = {"running": a.release("old", options=running)}
    assert decisions.next_step(inputs(record, upgrade=upgrade)).state == state
