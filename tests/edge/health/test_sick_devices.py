"""What the hub shows and decides about a device that is alive, but cannot do its work."""

import pytest
from msgspec.structs import replace

from edge import health
from edge.documents import schemas
from edge.model import (
    DeviceProblem,
    Failure,
    Neighbour,
    Port,
    Serve,
    VolumeStatus,
    conditions,
    control_labels,
)
from edge.model.conditions import Promotion
from edge.model.encryption import EncryptionStatus
from edge.model.replication import (
    REPLICATION_FEATURE,
    CopyStatus,
    DataStatus,
    Replicate,
    TailStatus,
)
from edge.model.sickness import Cause
from edge.services.floating_address import AddressStatus, encode_status
from edge.tools.ctl.commands import volumes_promote
from edge.tools.ctl.fleet import overview
from edge.tools.ctl.output.exits import CommandExit
from edge.tools.ctl.rollout import all_at_once
from hub.api import rows
from hub.dashboard.model import snapshot
from hub.dashboard.pages import router
from hub.dashboard.parts import attention, headline
from tests.support import builders, rollout_hub
from tests.support.builders import NOW
from tests.support.fleets import received_report
from tests.support.health import (
    api_rows,
    detected,
    disconnect,
    doctor_findings,
    sick_neighbour,
    sick_report,
)
from tests.support.stateful import Fleet, database

DB = "notes/db.1"
WEB = "notes/web.1"
FEATURES = (REPLICATION_FEATURE, conditions.FEATURE)
STORED = (VolumeStatus(deployment="notes", volume="data", slot=DB),)
COPY = DataStatus(slots=(DB,), role="copy", volumes=("data",))
EXITED = {
    "state": "starting",
    "healthy": False,
    "conditions": (conditions.create(conditions.PROCESS_GONE, "exited"),),
}
TUNNEL_TRAFFIC = (DeviceProblem("tunnel-traffic", "no answer"),)


class Site(Fleet):
    """Runs a workload on n1, with devices that report the fields that a test sets."""

    def __init__(self, workload):
        self.reported = {"n1": {}, "n2": {}, "n3": {}}
        super().__init__()
        self.deploy(workload)
        self.slot = f"notes/{workload.name}.1"
        self.run()

    def _report(self):
        capabilities = schemas.encode_capabilities(schemas.newest_schema(), "", FEATURES)
        for name, device in self.devices.items():
            fields = {"volumes": (), "schemas": capabilities, **self.reported[name]}
            self.state.reports[device.id] = received_report(device, **fields)

    def report(self, name, **fields):
        self.reported[name] |= fields
        self.settle()

    def run(self, **status):
        self.report("n1", replicas=(builders.status(self.slot, 1, **status),))

    def accuse_n1(self, *witnesses):
        for name in witnesses:
            self.report(name, neighbours=(sick_neighbour(self.devices["n1"]),))

    def node_row(self, name="n1"):
        return api_rows(self.state).devices[name]

    def row(self):
        return next(e for e in api_rows(self.state).replicas if e.slot == self.slot and e.wanted)

    def alerts(self):
        return {each.kind for each in detected(self.state) if not each.only_sustains}

    def has_problem(self, kind):
        return any(each.kind is kind for each in health.find_problems(api_rows(self.state)))

    def status(self):
        return overview.summarise(api_rows(self.state), ())

    def healthy_count(self):
        return rows.deployment_rows(self.state.view(NOW))[0].healthy


def stateless(**changes):
    return Site(builders.workload(**changes))


def original(*standbys):
    copies = tuple(CopyStatus(node=each, age=5.0) for each in standbys)
    return DataStatus(slots=(DB,), role="primary", volumes=("data",), copies=copies)


def replicated(failover="available"):
    site = Site(database(replicate=Replicate(), failover=failover))
    site.report("n1", data=(original("n2"),), volumes=STORED)
    site.report("n2", data=(COPY,))
    assert site.alerts() == set()
    return site


@pytest.mark.parametrize("cause", [*Cause, "a-later-cause"])
def test_every_view_names_the_remedy_and_the_alert_has_no_delay(cause):
    site = stateless()
    site.report("n1", **sick_report(cause))
    advice = site.node_row().sickness.advice
    (alert,) = detected(site.state, "device-sick")
    assert (alert.delay, alert.advice, site.alerts()) == (0, advice, {"device-sick"})
    assert advice in site.status().devices[0].detail
    assert advice in [each.advice for each in doctor_findings(api_rows(site.state))]
    taken = snapshot.take_snapshot(site.state, snapshot.DashboardExtras(), NOW)
    assert any(advice[1:] in each.advice for each in attention.list_items(taken))


@pytest.mark.parametrize("cause", sorted(set(Cause) - {Cause.PODMAN}))
def test_a_replica_that_was_healthy_is_unknown_and_not_down(cause):
    site = stateless()
    site.report("n1", **sick_report(cause))
    assert (site.row().state, site.row().healthy, site.healthy_count()) == ("unknown", False, 0)
    assert site.status().deployments[0].displayed_state == "unknown"
    taken = snapshot.take_snapshot(site.state, snapshot.DashboardExtras(), NOW)
    assert taken.replicas[WEB].state == "unknown"
    assert headline.fleet_headline(taken).tab == "unreachable"


def test_a_replica_that_a_sick_device_does_not_report_is_unknown():
    site = stateless()
    site.report("n1", replicas=(), **sick_report(Cause.PODMAN))
    assert (site.row().state, site.alerts()) == ("unknown", {"device-sick"})


def test_a_replica_that_works_without_podman_stays_healthy():
    site = stateless()
    site.report("n1", **sick_report(Cause.PODMAN))
    assert (site.row().healthy, site.healthy_count(), site.status().ok) == (True, 1, False)


@pytest.mark.parametrize("cause", [Cause.READ_ONLY_DISK, Cause.PODMAN])
def test_an_exited_replica_is_down_but_does_not_fail_the_deploy(cause):
    site = stateless()
    site.report("n1", **sick_report(cause))
    site.run(**EXITED)
    assert site.row().state == "failed"
    assert site.alerts() == {"device-sick", "workload-down"}
    assert site.status().deployments[0].displayed_state == "down"
    status = rows.deployment_status(site.state.view(NOW), "notes")
    workloads = site.state.ledger.deployments["notes"].workloads
    assert all_at_once.rollout_from_status(status, workloads).phase == "rolling"


def test_an_exited_replica_that_has_failed_over_is_no_longer_listed():
    site = stateless(failover="available")
    site.report("n1", **sick_report(Cause.READ_ONLY_DISK))
    site.run(**EXITED)
    site.report("n2", replicas=(builders.status(WEB, 1, term=2),))
    assert [each.node for each in api_rows(site.state).replicas] == ["n2"]
    assert site.status().deployments[0].displayed_state == "healthy"


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_blocked_device_is_sick_and_not_cut_from_the_hub(is_connected):
    site = stateless()
    site.set_online("n1", is_online=is_connected)
    site.accuse_n1("n2")
    assert (site.node_row().state, site.row().state) == ("not ready", "unknown")
    assert site.alerts() == {"device-sick"}


@pytest.mark.parametrize(
    ("witnesses", "is_connected", "has_resigned"),
    [(["n2"], True, False), (["n2", "n3"], True, True), (["n2"], False, True)],
)
def test_one_neighbour_alone_changes_no_decision(witnesses, is_connected, has_resigned):
    site = stateless()
    site.set_online("n1", is_online=is_connected)
    site.accuse_n1(*witnesses)
    site.deploy(builders.workload(replicas=3), name="new")
    used = {node for number in (1, 2, 3) for node in site.where(f"new/web.{number}")}
    assert ("n1" not in used, site.node_row().has_resigned) == (has_resigned, has_resigned)
    assert site.where(WEB) == ["n1"]


def test_a_device_refutes_its_neighbours_with_a_later_report():
    site = stateless()
    site.accuse_n1("n2", "n3")
    n1 = site.devices["n1"]
    site.state.reports[n1.id] = received_report(n1, at=NOW + 1)
    assert site.node_row().state == "ready"


@pytest.mark.parametrize("flaw", ["offline", "other site", "revoked"])
def test_only_a_connected_member_of_the_site_is_a_witness(flaw):
    site = stateless()
    if flaw == "offline":
        site.set_online("n2", is_online=False)
    elif flaw == "other site":
        site.node("n2", site="elsewhere")
    else:
        site.revoke("n2")
    site.accuse_n1("n2")
    assert site.node_row().sickness is None


def test_a_sick_device_that_is_switched_off_is_dead():
    site = stateless()
    site.report("n1", **sick_report(Cause.READ_ONLY_DISK))
    disconnect(site.state, site.devices["n1"])
    assert [each.only_sustains for each in detected(site.state, "device-sick")] == [True]
    site.report(
        "n2", neighbours=(Neighbour(device=site.devices["n1"].id, name="n1", state="dead"),)
    )
    assert site.alerts() == {"device-gone", "workload-down"}


def test_a_replica_without_an_uplink_is_unknown_and_no_promotion_is_suggested():
    site = replicated()
    site.set_online("n1", is_online=False)
    assert conditions.find_promotion(site.row())
    alive = Neighbour(device=site.devices["n1"].id, name="n1", state="alive")
    site.report("n2", neighbours=(alive,))
    assert conditions.find_promotion(site.row()) is None
    assert site.status().deployments[0].displayed_state == "unknown"


def test_a_deployment_at_a_site_without_an_uplink_is_unknown():
    site = replicated()
    site.report("n2", data=(replace(COPY, generation=1),))
    site.set_online("n1", is_online=False)
    assert site.status().deployments[0].displayed_state == "down"
    site.set_online("n2", is_online=False)
    (deployment,) = site.status().deployments
    assert deployment.displayed_state == "unknown"
    assert (deployment.state, deployment.may_serve) == ("down", True)  # as scripts expect


def test_a_promotion_is_suggested_only_once_the_process_has_exited():
    site = replicated(failover="none")
    site.report("n1", **sick_report(Cause.READ_ONLY_DISK))
    assert conditions.find_promotion(site.row()) is None
    site.run(**EXITED)
    assert conditions.find_promotion(site.row()) == Promotion("notes/data", "n2")


def test_a_tail_is_no_fork_although_podman_cannot_list_its_label():
    site = replicated()
    name = "data-diverged-1"
    site.report("n3", volumes=(VolumeStatus(deployment="notes", volume=name),))
    assert site.has_problem(health.Kind.VOLUME_DIVERGED)
    site.report("n3", tails=(TailStatus(id="1", deployment="notes", volume=name),))
    assert not site.has_problem(health.Kind.VOLUME_DIVERGED)


def test_no_copy_is_promoted_over_a_replica_that_podman_cannot_stop():
    site = replicated()
    site.report("n1", **sick_report(Cause.PODMAN))
    with pytest.raises(CommandExit):
        volumes_promote.refuse_kept_replicas([site.node_row()], [DB], "cannot promote")
    site.run(**EXITED)
    volumes_promote.refuse_kept_replicas([site.node_row()], [DB], "cannot promote")


def test_a_sick_standby_is_no_redundancy_until_it_is_replaced():
    site = replicated()
    site.report("n2", **sick_report(Cause.READ_ONLY_DISK))
    assert site.alerts() == {"device-sick", "redundancy-lost", "replication-lag"}
    site.report("n1", data=(original("n2", "n3"),))
    site.report("n3", data=(COPY,))
    assert site.alerts() == {"device-sick"}


def only_device(**changes):
    """Return a site at which n1 is the only device, and reports no copy."""
    site = Site(database(replicate=Replicate(), failover="available", **changes))
    site.revoke("n2", "n3")
    site.report("n1", data=(original(),), volumes=STORED)
    return site


def test_a_locked_only_device_with_a_backup_lacks_neither_a_copy_nor_redundancy():
    site = only_device(backup=builders.backup())
    site.report("n1", **sick_report(Cause.LOCKED))
    assert site.alerts()
    assert site.alerts().isdisjoint({"redundancy-lost", "replication-lag"})


@pytest.mark.parametrize("backup", [None, builders.backup()])
def test_only_a_workload_without_a_backup_is_advised_to_add_one(backup):
    (problem,) = detected(only_device(backup=backup).state, "replication-lag")
    assert ("`backup`" in problem.advice) == (backup is None)


def test_the_copy_of_a_sick_standby_is_never_suggested():
    site = replicated()
    site.report("n2", **sick_report(Cause.READ_ONLY_DISK))
    site.set_online("n1", is_online=False)
    assert conditions.find_promotion(site.row()) is None
    advice = Promotion("notes/data", "n2").to_condition()
    waiting = builders.status(DB, 1, state="waiting", healthy=False, conditions=(advice,))
    site.set_online("n1", is_online=True)
    site.report("n1", replicas=(waiting,), data=())
    assert conditions.find_promotion(site.row()) is None


def test_a_rollout_ignores_the_failure_of_a_sick_device():
    hub = rollout_hub.past_canary()
    slot = "web/web@n3"
    failure = Failure(slot=slot, deployment="web", version=2, reason="it exits")
    status = builders.status(slot, 2, state="failed", healthy=False)
    hub.report(rollout_hub.N3, status, failures=(failure,), **sick_report(Cause.READ_ONLY_DISK))
    hub.prove(2, rollout_hub.N2)
    hub.decide()
    assert (hub.phase, hub.versions()[:2]) == ("done", [2, 2])


@pytest.mark.parametrize("leave_data", [False, True])
def test_a_drain_takes_a_replica_from_its_data_only_on_request(leave_data):
    site = Site(database(failover="available"))
    site.report("n1", volumes=STORED, **sick_report(Cause.READ_ONLY_DISK))
    mode = "" if leave_data else control_labels.MOVE_ALL
    labels = control_labels.with_drain_labels({}, leave_data=leave_data, move_data=mode)
    site.node("n1", scheduling="drained", labels=labels)
    assert (site.where(DB) != ["n1"]) == leave_data


@pytest.mark.parametrize(
    ("publish", "address", "is_healthy"),
    [("site", "standby", False), ("site", "holding", True), ("node", "standby", True)],
)
def test_failed_tunnels_cut_off_a_port_that_the_site_publishes(publish, address, is_healthy):
    site = stateless(ports=(Port(host=80, container=80),), publish=publish)
    feature = encode_status(AddressStatus("192.168.1.250", address))
    capabilities = schemas.encode_capabilities(schemas.newest_schema(), "", [feature])
    site.report("n1", problems=TUNNEL_TRAFFIC, schemas=capabilities)
    assert (site.row().healthy, site.healthy_count()) == (is_healthy, is_healthy)
    assert site.alerts() == {"device-degraded"}


def test_failed_tunnels_cut_off_a_service_only_from_a_caller_on_another_device():
    site = stateless(serves=(Serve(port=80),))
    site.report("n1", problems=TUNNEL_TRAFFIC)
    assert site.row().healthy
    site.deploy(builders.workload(calls=("notes/web",)), name="caller")
    assert site.row().state == "unknown"


def with_only_copy():
    site = Site(database())
    site.report("n1", volumes=STORED)
    return site


def with_waiting_standby():
    site = replicated()
    advice = Promotion("notes/data", "n2", "--empty")
    waiting = builders.status(
        DB, 1, term=2, state="waiting", reason=advice.command, conditions=(advice.to_condition(),)
    )
    site.report("n2", replicas=(replace(waiting, healthy=False),), data=())
    return site


@pytest.mark.parametrize("keeps_reports", [False, True])
@pytest.mark.parametrize(
    "build", [with_only_copy, replicated, lambda: replicated("none"), with_waiting_standby]
)
def test_no_view_suggests_giving_up_the_data_of_a_locked_device(build, keeps_reports):
    site = build()
    status = EncryptionStatus(is_locked=True, hub_problem="other-address", address="192.0.2.9")
    unknown = {} if keeps_reports else {"data": (), "volumes": None}
    site.report("n1", replicas=(), encryption=status, **unknown, **sick_report(Cause.LOCKED))
    fleet = api_rows(site.state)
    taken = snapshot.take_snapshot(site.state, snapshot.DashboardExtras(), NOW)
    views = [
        overview.format_overview(site.status(), 10_000),
        str(doctor_findings(fleet)),
        str(detected(site.state)),
        str(router.render_page("/nodes/n1", "", taken, NOW)),
    ]
    for view in views:
        assert "edgectl node unlock n1" in view
        assert "192.0.2.9" in view
    pages = (str(router.render_page(e, "", taken, NOW)) for e in ("/", "/deployments/notes"))
    for text in (*views, *pages, str(fleet.replicas)):
        for remedy in ("node replace", "accept-loss", "volumes promote", "--leave-data"):
            assert remedy not in text
