"""Commands and advice follow the revision that runs, although a newer one has other names."""

import json

import pytest

from edge.model import Volume, VolumeStatus
from edge.model.replication import CopyStatus, Replicate
from edge.rollout.shapes import Rollout, Wave
from edge.tools.ctl import health_rows
from edge.tools.ctl.waiting import watch
from hub.fleet.devices import DevicePresence
from tests.support import builders, scripted_site
from tests.support.health import detected
from tests.support.scripted_site import COPY, DB, DEVICES, LISTED, data_status, db

pytestmark = pytest.mark.long
ROLLING = Rollout(strategy="rolling", waves=(Wave(share=10_000),))
PROMOTE = "volumes promote shop/data@n2 --yes --timeout 20s"
REPLICATE = Replicate()


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: None)  # it long-polls
    for made in scripted_site.open_site(tmp_path, monkeypatch, capsysbinary):
        made.listed = {"n1": [{**LISTED, "used_by": [DB]}], "n2": [{**COPY, "group": "c"}]}
        yield made


def report_primary(site, node="n1", revision=1, **replica):
    status = data_status(
        volumes=("data",), copies=(CopyStatus(node="n2", age=900),), is_behind=True
    )
    site.report(node, DB, data=[status], replicas=(builders.status(DB, revision, **replica),))


def report_copy(site, **more):
    site.report("n2", data=[data_status(role="copy", volumes=("data",))], **more)


def deploy(site, failover="available"):
    site.deploy(db(replicate=REPLICATE, failover=failover))
    report_primary(site)
    report_copy(site)


def rename(site, action, name="pos", volume="sales"):
    (old,) = site.revision.workloads
    mounts = (Volume(source=volume, target="/data"),)
    new = db(name, volumes=mounts, replicate=old.replicate, failover=old.failover)
    staged = {"rollout": ROLLING, "fallback": 1} if action else {}
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=(new,), **staged))
    if action:
        assert site.run(f"rollout {action} shop --yes") == 0


def lose_primary(site):
    presence = DevicePresence(is_online=False, at=site.hub.clock())
    site.hub.writer.state.presence[DEVICES["n1"].id] = presence
    report_copy(site)


def copy_id(site):
    assert site.run("volumes -o json") == 0
    return next(row["id"] for row in json.loads(site.out)["volumes"] if row["node"] == "n2")


@pytest.mark.parametrize(
    ("action", "volume"), [("pause", "sales"), ("abort", "sales"), ("abort", "data")]
)
def test_the_advised_promotion_waits_for_the_running_replica(site, action, volume):
    deploy(site)
    rename(site, action, volume=volume)
    lose_primary(site)
    site.run("ps")
    assert b"promote shop/data@n2" in site.out
    assert b"VOLUME" not in site.out
    assert site.run(PROMOTE) == 7
    site.steps.append(lambda: report_primary(site, "n2", term=5))
    assert site.run(PROMOTE) == 0


@pytest.mark.parametrize("name", ["db", "pos"])
@pytest.mark.parametrize("has_id", [False, True])
def test_a_reassignment_signs_the_rollback_target(site, name, has_id):
    deploy(site, "none")
    rename(site, "abort", name)
    lose_primary(site)
    site.steps.append(lambda: report_primary(site, "n2", 3, term=2))
    assert site.run(PROMOTE + (f" --from {copy_id(site)}" if has_id else "")) == 0
    assert [(e.name, e.volumes) for e in site.revision.workloads] == [("db", scripted_site.DATA)]
    site.run("rollout undo shop --yes")
    assert site.revision.workloads[0].volumes == scripted_site.DATA


def test_a_reassignment_during_a_rollout_names_the_way_out(site):
    deploy(site, "none")
    rename(site, "pause")
    lose_primary(site)
    assert (site.run(PROMOTE), site.calls) == (1, [])
    assert "edgectl rollout abort shop" in site.err
    assert site.run("rollout abort shop --yes") == 0
    site.steps.append(lambda: report_primary(site, "n2", 3, term=2))
    assert site.run(PROMOTE) == 0


@pytest.mark.parametrize("action", ["pause", "abort"])
def test_a_backup_replaces_the_running_volume(site, action, tmp_path):
    deploy(site)
    rename(site, action)
    (tmp_path / "backup").write_bytes(site.archive)
    site.steps.append(lambda: report_primary(site, since=13))
    assert site.run("volumes restore backup shop/data@n1 --replace --yes") == 0
    assert (site.calls[-1][2].slots, len(site.steps)) == ((DB,), 0)


def test_reattach_after_a_rollback(site):
    site.deploy(db())
    site.listed["n2"] = [LISTED]
    site.report("n2", volumes=(VolumeStatus(**LISTED, slot=DB),))
    rename(site, "abort")
    site.run("volumes reattach shop/data@n2 --yes --leave-data")
    assert site.hub.writer.state.placement.places == {DB: "n2"}


@pytest.mark.parametrize("action", ["pause", "abort"])
def test_lag_is_reported_for_the_running_replica_only(site, action, monkeypatch):
    monkeypatch.setattr(health_rows, "_broker_problem", lambda _: "")  # this hub has no broker
    deploy(site)
    rename(site, action)
    if action == "abort":
        site.report("n2", data=[data_status(slots=("shop/pos.1",), volumes=("sales",))])
    now = site.hub.clock()
    alerts = detected(site.hub.writer.state, now=now)
    assert [each.subject for each in alerts if each.kind == "replication-lag"] == [DB]
    site.run("doctor -o json")
    (finding,) = (each for each in json.loads(site.out) if each["subject"] == "replication")
    assert DB in str(finding)


def test_deploying_the_running_revision_warns_of_no_loss(site):
    deploy(site)
    rename(site, "abort")
    site.run("rollout undo shop --yes")
    assert site.revision.version == 3
    warnings = [line for line in site.err.splitlines() if "warning" in line]
    assert not [line for line in warnings if "sales" in line or "(pos)" in line]


@pytest.mark.parametrize("is_healthy", [False, True])
def test_advice_does_not_go_back_past_a_healthy_revision(site, is_healthy):
    deploy(site)
    rename(site, "abort", "db", "data")
    report_primary(site, healthy=is_healthy)
    point = {**LISTED, "reason": "update", "series": 1, "age": 60}
    site.points["n2"] = [{**point, "id": f"p{each}", "revision": each} for each in (1, 2)]
    site.run("volumes -o json")
    ids = {each["revision"]: each["id"] for each in json.loads(site.out)["restore_points"]}
    site.run("rollout status shop")
    output = site.err + site.out.decode()
    assert f"shop/data@n2 --from {ids[2 if is_healthy else 1]}" in output
    assert all(f"--from {each}" in output for each in ids.values())


@pytest.mark.parametrize("failover", ["none", "available"])
def test_a_start_warns_that_it_may_use_a_copy(site, failover):
    deploy(site, failover)
    without_replica = db(replicate=REPLICATE, failover=failover, replicas=0)
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=(without_replica,)))
    site.report(
        "n1", data=[data_status(volumes=("data",))], volumes=(VolumeStatus(**LISTED, slot=DB),)
    )
    lose_primary(site)
    site.run("rollout undo shop --yes")
    assert ("lacks the latest writes" in site.err) == (failover == "available")


def test_the_restore_point_of_a_former_standby_is_found(site):
    deploy(site)
    rename(site, "abort", "db", "data")
    report_primary(site)
    site.report("n2")
    point = {**LISTED, "id": "p", "reason": "update", "series": 1, "revision": 2, "age": 60}
    site.points["n2"] = [point]
    site.run("rollout status shop")
    assert "shop/data@n2 --from" in site.err + site.out.decode()
