"""Choosing a version of a volume, and the report of a failed update, against a real hub."""

import json
import time
from functools import partial
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from edge.model import Health, Run, Volume, VolumeStatus, conditions
from edge.model.replication import CopyStatus, Replicate
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.remote import call_client, fanout
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.waiting import data_report
from tests.support import builders, scripted_site
from tests.support.scripted_site import COPY, DB, LISTED, data_status, db

pytestmark = pytest.mark.long
OPEN_CALL = call_client.open_call
POINT = {**LISTED, "id": "p", "reason": "update", "series": 1, "revision": 2, "age": 60}


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    for made in scripted_site.open_site(tmp_path, monkeypatch, capsysbinary):
        made.deploy(db(replicate=Replicate()))
        made.listed = {"n1": [{**LISTED, "used_by": [DB]}], "n2": [{**COPY, "group": "c"}]}
        made.points = {"n2": [POINT]}
        report_primary(made)
        made.report("n2", data=[data_status(role="copy", volumes=("data",))])
        yield made


@pytest.fixture
def empty_site(tmp_path, monkeypatch, capsysbinary):
    yield from scripted_site.open_site(tmp_path, monkeypatch, capsysbinary)


def report_primary(site, data=None, **replica):
    status = data_status(volumes=("data",), copies=(CopyStatus(node="n2", age=1),), **data or {})
    replicas = (builders.status(DB, site.revision.version, **replica),)
    site.report("n1", DB, data=[status], replicas=replicas)


def first_id(site, field="restore_points"):
    assert site.run("volumes -o json") == 0
    return json.loads(site.out)[field][0]["id"]


def update(site, **changes):
    workloads = (db(replicate=Replicate(), **changes),)
    assert not site.hub.submit(
        builders.deployment("shop", site.revision.version + 1, workloads=workloads)
    )


def test_promotion_waits_for_a_lasting_restart_and_signs_nothing(site):
    promote = f"volumes promote shop/data --from {first_id(site)} --yes --timeout 20s"
    assert site.run(promote) == 7
    site.steps += [
        lambda: report_primary(site, since=11),
        lambda: report_primary(site, since=12, healthy=False),
    ]
    assert site.run(promote) == 7
    site.steps += [lambda: report_primary(site, since=13)]
    assert site.run(promote) == 0
    node, _, request, _ = site.calls[-1]
    assert (node, request.source.id, request.slots, site.revision.version) == ("n2", "p", (DB,), 1)


def test_a_copy_moves_to_a_device_that_waits_for_it(site):
    report_primary(site, {"role": "none", "hold": "vanished"}, healthy=False)
    site.steps += [lambda: report_primary(site, since=13)]
    assert (site.run("volumes promote shop/data@n2 --yes"), site.revision.version) == (0, 1)


def test_refused_requests_reach_no_device(site, tmp_path):
    point, current = first_id(site), first_id(site, "volumes")
    for name, content in {
        "good": site.archive,
        "cut": site.archive[:700],
        "zeros": bytes(4096),
    }.items():
        (tmp_path / name).write_bytes(content)
    codes = {
        f"promote shop/data --from {point}": 1,
        f"promote shop/data --from {current} --yes": 1,
        f"promote shop/other --from {point} --yes": 3,
        "promote shop/data@n2 --from= --yes": 3,
        "restore good shop/data --replace": 1,
        "restore good shop/data@n2 --replace --yes": 1,
        "restore good shop/data --replace --merge": 2,
        "restore cut shop/data --replace --yes": 1,
        "restore zeros shop/data --replace --yes": 1,
    }
    assert {words: site.run(f"volumes {words}") for words in codes} == codes
    site.report(
        "n1", DB, data=[data_status(volumes=("data",))], schemas=("11", "feature/replication")
    )
    assert site.run(f"volumes promote shop/data --from {point} --yes") == 1
    assert ("edgectl upgrade" in site.err, site.calls) == (True, [])


def test_an_update_reports_the_age_of_its_restore_point(site):
    update(site)
    for lag in (0, 77):
        report_primary(site, {"marked_revision": 2, "marked_lag": lag})
        assert site.run("rollout watch shop") == 0
        assert ("warning" in site.err, "77 s" in site.err) == (bool(lag), bool(lag))


@pytest.mark.parametrize(
    ("ages", "has_warning"), [(None, True), ((), True), ((None,), True), ((1,), False)]
)
def test_an_update_warns_until_the_first_sync_is_complete(site, ages, has_warning):
    """``ages`` is None if the device has yet to report that it replicates the volume."""
    update(site)
    copies = tuple(CopyStatus(node="n2", age=age) for age in ages or ())
    data = [] if ages is None else [data_status(volumes=("data",), copies=copies)]
    site.report("n1", DB, data=data, replicas=(builders.status(DB, 2),))
    assert site.run("rollout watch shop") == 0
    assert site.err.count("warning") == has_warning


def test_a_failed_update_waits_for_its_restore_point(site):
    command = f"edgectl volumes promote shop/data@n2 --from {first_id(site)}"
    site.points.clear()
    update(site, env={"RELEASE": "2"})
    report_primary(site, {"marked_revision": 2, "marked_lag": 0}, state="failed", healthy=False)
    site.steps += [lambda: site.points.update(n2=[POINT])]
    assert (site.run("rollout watch shop"), site.err.count(command)) == (6, 1)


@pytest.mark.parametrize("data", [[], [data_status(role="copy", volumes=("data",))]])
def test_a_failed_update_finds_its_restore_point_despite_a_revoked_device(site, data):
    command = f"edgectl volumes promote shop/data@n2 --from {first_id(site)}"
    site.report("n3", data=data)
    assert not site.hub.submit(builders.revocation(devices=(scripted_site.DEVICES["n3"].id,)))
    update(site, env={"RELEASE": "2"})
    report_primary(site, {"marked_revision": 2, "marked_lag": 0}, state="failed", healthy=False)
    assert (site.run("rollout watch shop"), site.err.count(command)) == (6, 1)


@pytest.mark.parametrize("is_staged", [True, False])
@pytest.mark.parametrize(("replica", "revision"), [((0, 1), 3), ((4, 1), 2), ((4, 3600), 3)])
def test_the_first_command_goes_back_only_to_the_last_data_that_worked(
    site, monkeypatch, is_staged, replica, revision
):
    site.points["n2"] = [POINT, {**POINT, "id": "q", "revision": 3}]
    assert site.run("volumes -o json") == 0
    ids = {each["revision"]: each["id"] for each in json.loads(site.out)["restore_points"]}
    update(site, env={"RELEASE": "2"})
    restarts, uptime = replica  # a crash loop is healthy at times
    report_primary(site, restarts=restarts, since=site.revision.issued_at - uptime)
    settings = {"rollout": builders.rollout(), "fallback": 2} if is_staged else {}
    workloads = (db(replicate=Replicate(), env={"RELEASE": "3"}),)
    assert not site.hub.submit(builders.deployment("shop", 3, workloads=workloads, **settings))
    fail = partial(report_primary, site, state="failed", healthy=False)
    if is_staged:
        fail()
        assert site.run("rollout abort shop") == 0
        crashed = builders.status(DB, 2, restarts=2)
        site.report("n1", DB, data=[data_status(volumes=("data",))], replicas=(crashed,))
        site.run("rollout status shop")
    else:
        status = HubClient.status

        def fail_after_first_poll(hub, name, etag="", wait=0.0):
            if etag:
                fail()
            return status(hub, name, etag, wait)

        monkeypatch.setattr(HubClient, "status", fail_after_first_poll)
        assert site.run("rollout watch shop") == 6
    output = site.err + site.out.decode()
    assert output.split("--from ")[1].startswith(ids[revision])
    assert all(each in output for each in ids.values())


def test_a_failed_update_offers_only_the_volumes_of_the_changed_workload(site):
    queue = db("queue", volumes=(Volume(source="spool", target="/spool"),), replicate=Replicate())
    for revision in (2, 3):
        workloads = (db(replicate=Replicate(), env={"RELEASE": str(revision)}), queue)
        assert not site.hub.submit(builders.deployment("shop", revision, workloads=workloads))
        site.confirm_switches()
    point = {**POINT, "revision": 3}
    site.points["n2"] = [point, {**point, "id": "q", "volume": "spool"}]
    report_primary(site, state="failed", healthy=False)
    assert site.run("rollout watch shop") == 6
    assert ("promote shop/data" in site.err, "shop/spool" in site.err) == (True, False)


def fail_migration(site, health):
    """Deploy a job that fails; return a function that reports the old database's health."""
    database = db(replicate=Replicate(), health=health)
    job = builders.workload("migrate", run=Run())
    site.deploy(database, job, together=True)
    workloads = (replace(database, env={"A": "2"}), job)
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=workloads, together=True))
    now = site.revision.issued_at

    def report(*, healthy):
        replicas = (
            builders.status(DB, 1, healthy=healthy, since=now - 3600),
            builders.status("shop/migrate.1", 2, state="failed", healthy=False, since=now),
        )
        site.report("n1", DB, data=[data_status(volumes=("data",))], replicas=replicas)

    report(healthy=True)
    return report


def describe_failure(site):
    with open_fleet() as fleet:
        return "\n".join(data_report.describe_failure(fleet, site.revision, may_wait=True))


@pytest.mark.parametrize("is_damaged", [True, False])
def test_a_failed_migration_waits_for_the_health_checks_of_the_old_revision(empty_site, is_damaged):
    site = empty_site
    report = fail_migration(site, Health(tcp=":80", every=15.0))
    site.steps += [lambda: None] * 20 + [partial(report, healthy=not is_damaged)]  # after 40 s
    advice = describe_failure(site)
    assert ("revision 1 is healthy" in advice) != is_damaged
    assert ("revision 1 is not healthy" in advice) == is_damaged


@pytest.mark.parametrize("health", [None, Health(tcp=":80", every=300.0)], ids=["none", "rare"])
def test_a_failed_migration_calls_nothing_healthy_that_was_not_checked(empty_site, health):
    fail_migration(empty_site, health)
    assert "revision 1 is running" in describe_failure(empty_site)


def test_a_failed_update_names_all_volumes_that_its_command_takes_back(site):
    update(site, env={"RELEASE": "2"})
    site.points["n2"] = [POINT, {**POINT, "volume": "xrays"}]
    report_primary(site, state="failed", healthy=False)
    assert site.run("rollout watch shop") == 6
    assert ("promote shop/data" in site.err, "shop/xrays" in site.err) == (True, True)


def test_a_backup_that_lacks_a_volume_is_refused_before_its_download(empty_site):
    site = empty_site
    site.deploy(db(replicate=Replicate(), volumes=(*db().volumes, Volume(source="x", target="/x"))))
    site.listed = {"n1": [{**LISTED, "used_by": [DB]}]}
    report_primary(site)
    site.backups["n1"] = [{"id": "1" * 64, "deployment": "shop", "volumes": ["data"]}]
    promote = "volumes promote shop/data --from 11111111 --yes --timeout 20s"
    assert (site.run(promote), site.calls) == (1, [])
    site.steps += [lambda: report_primary(site, since=13)]
    assert site.run(f"{promote} --empty") == 0


def test_a_failed_update_keeps_its_exit_code_without_a_usable_key(site, monkeypatch):
    update(site, env={"RELEASE": "2"})
    report_primary(site, state="failed", healthy=False)
    monkeypatch.setattr(Fleet, "is_key_unlocked", False)
    assert site.run("rollout watch shop") == 6
    assert ("`edgectl volumes`" in site.err, "shop/data@n2" in site.err) == (True, False)


def test_promotion_on_a_named_standby_lists_every_volume_that_it_replaces(site):
    volumes = (*db().volumes, Volume(source="logs", target="/logs"))
    workload = replace(db(replicate=Replicate()), volumes=volumes)
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=(workload,)))
    site.confirm_switches()
    report_primary(site)
    site.points["n2"].append({**POINT, "volume": "logs"})
    assert site.run(f"volumes promote shop/data@n2 --from {first_id(site)}") != 0
    assert "shop/logs" in site.err


def test_backups_are_listed_by_their_counter_and_can_be_promoted(site):
    fields = {"deployment": "shop", "volumes": ["data"]}
    site.backups["n1"] = [
        {**fields, "id": f"{n}" * 64, "counter": n, "taken_at": 2e9 - n} for n in range(1, 6)
    ]
    assert first_id(site, "backups") == "55555555"
    assert (site.run("volumes"), b"55555555" in site.out, b"11111111" in site.out) == (0, 1, 0)
    assert (site.run("volumes --on n1"), b"11111111" in site.out) == (0, True)
    assert (site.run("volumes backup shop/data a.tar --from 11111111"), site.calls) == (1, [])
    site.steps += [lambda: report_primary(site, since=13)]
    assert site.run("volumes promote shop/data --from 11111111 --yes") == 0
    node, _, request, _ = site.calls[-1]
    assert (node, request.source.kind, request.source.id) == ("n1", "backup", "1" * 64)


def test_a_blocked_restore_offers_a_backup_instead_of_its_empty_volume(site):
    site.backups["n1"] = [{"id": "1" * 64, "deployment": "shop", "volumes": ["data"]}]
    blocked = (conditions.create(conditions.RESTORE, "blocked"),)
    report_primary(site, {"role": "none"}, state="waiting", healthy=False, conditions=blocked)
    site.report("n2", data=[])
    assert (site.run("volumes promote shop/data@n1 --yes"), site.calls) == (3, [])
    assert "--from 11111111" in site.err


def test_a_failed_update_waits_for_the_restore_point_of_a_single_device(site):
    site.points = {"n1": [POINT]}
    command = f"edgectl volumes promote shop/data@n1 --from {first_id(site)}"
    site.points.clear()
    workloads = (db(replicate=Replicate(copies=0), env={"RELEASE": "2"}),)
    assert not site.hub.submit(builders.deployment("shop", 2, workloads=workloads))
    status = data_status(volumes=("data",), has_local_copy=True, marked_revision=2, marked_lag=0)
    failed = builders.status(DB, 2, state="failed", healthy=False)
    site.report("n1", DB, data=[status], replicas=(failed,))
    site.steps += [lambda: site.points.update(n1=[POINT])]
    assert (site.run("rollout watch shop"), site.err.count(command)) == (6, 1)


def test_a_slow_device_does_not_shift_the_times_of_the_others(site, monkeypatch):
    now = time.time()
    delay = []
    monkeypatch.setattr(Fleet, "now", lambda _: now + sum(delay))
    monkeypatch.setattr(fanout, "CONCURRENCY", 1)

    def open_call(fleet, node, *request):
        if node == "n3":
            delay.append(40)
            raise TimeoutError
        return site.open_call(fleet, node, *request)

    monkeypatch.setattr(call_client, "open_call", open_call)
    site.run("volumes -o json")
    assert json.loads(site.out)["restore_points"][0]["time"] == now - POINT["age"]


def test_the_list_names_each_devices_site(site):
    assert site.run("volumes") == 0
    titles, first, *_ = map(str.split, site.out.decode().splitlines())
    assert first[titles.index("SITE")] == site.settings().site


def test_a_restart_goes_on_after_an_offline_device(empty_site):
    site = empty_site
    site.deploy(builders.workload("web", every="*"))
    site.report("n2", "shop/web@n2")
    nodes = HubClient.nodes

    def with_offline_device(hub):
        return tuple(replace(each, reporting=each.name != "n1") for each in nodes(hub))

    with patch.object(HubClient, "nodes", with_offline_device):
        assert site.run("restart shop") == 5
    assert [node for node, *_ in site.calls] == ["n2", "n3"]


def test_a_restart_goes_on_after_a_device_that_has_just_lost_power(empty_site, monkeypatch):
    site = empty_site
    site.deploy(builders.workload("web", every="*"))
    site.report("n2", "shop/web@n2")
    monkeypatch.setattr(call_client, "HANDSHAKE_TIMEOUT", 0.1)

    def open_call(fleet, node, *request):  # the real hub forwards the call, and n1 never answers
        return (OPEN_CALL if node == "n1" else site.open_call)(fleet, node, *request)

    monkeypatch.setattr(call_client, "open_call", open_call)
    assert site.run("restart shop/web@n1") == 5
    assert site.run("restart shop") == 5
    assert [node for node, *_ in site.calls] == ["n2", "n3"]


@pytest.mark.parametrize("options", ["", "--on n1", "--site home", "-o json"])
def test_the_list_fails_only_if_no_device_answers(site, monkeypatch, options):
    silent = {"n2", "n3"}

    def open_call(fleet, node, *request):
        if node in silent:
            raise call_client.DeviceUnreachable(f"cannot connect to {node}")
        return site.open_call(fleet, node, *request)

    monkeypatch.setattr(call_client, "open_call", open_call)
    assert site.run(f"volumes {options}") == 0
    silent.add("n1")
    assert site.run(f"volumes {options}") == 5
    assert bool(site.out) == ("json" in options)


@pytest.mark.parametrize(
    ("step", "effect"),
    [("take", "nothing was changed"), ("read_all", "may still replace"), ("", "has been promoted")],
)
def test_ctrl_c_says_whether_a_promotion_goes_on(site, monkeypatch, step, effect):
    def interrupt(*_):
        raise KeyboardInterrupt

    class Call(scripted_site.FakeCall):
        __exit__ = DeviceStream.__exit__
        if_interrupted = call_client.IF_INTERRUPTED["volume-promote"]

        def close(self):
            pass

    def open_call(fleet, node, name, body):
        if name != "volume-promote":
            return site.open_call(fleet, node, name, body)
        call = Call(b"done")
        setattr(call, step, interrupt)
        return call

    command = f"volumes promote shop/data --from {first_id(site)} --yes"
    monkeypatch.setattr(call_client, "open_call", open_call)
    site.steps += [interrupt]
    assert site.run(command) == 130
    assert effect in site.err.splitlines()[-1]


def test_a_volume_that_is_filled_before_the_first_deploy_is_not_called_deleted(empty_site):
    site = empty_site
    site.listed = {"n1": [LISTED]}
    assert site.run("volumes --on n1") == 0
    assert (b"shop/data" in site.out, b"delet" in site.out) == (True, False)
    assert site.run("volumes --on n1 -o json") == 0
    assert b"delet" not in site.out
    site.report("n1", volumes=(VolumeStatus(**LISTED),))
    site.run("doctor")
    assert b"shop/data" not in site.out
